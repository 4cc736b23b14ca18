/**
 * A thread as a chat without an entry. Its summary stands for the entry, and its chat has the members and the rules.
 *
 * It has messages only while it is open, and emits no event "message", which the chat's ReplyLog does for all threads.
 * So a thread that the program has merely heard costs no memory, no position and no call.
 */
import type { ChatFields, ThreadShape } from "../answers.js";
import { Chat, type ChatContext, type Thread } from "../chats/chat.js";
import { ChatEntry } from "../chats/chat-entry.js";
import type { Certainty } from "../chats/message-store.js";
import { type Message, type ThreadSummary, withStoredTime } from "../message.js";
import type { Change } from "../outbox/action.js";
import { ignore } from "../util.js";
import { findReadSeq } from "./summaries.js";
import { THREAD, toThreadId } from "./thread-ids.js";

export class ThreadChat extends Chat implements Thread {
  declare readonly parent: Chat;
  readonly rootId: string;
  #closeParent: (() => void) | undefined;

  constructor(context: ChatContext, parent: Chat, rootId: string) {
    super({ ...context, hasListeners: () => false }, toThreadId(parent, rootId), THREAD, parent);
    this.rootId = rootId;
  }

  get root(): Message | undefined {
    return this.parent.threads.findRoot(this.rootId);
  }

  get summary(): ThreadSummary | undefined {
    return this.parent.threads.findSummary(this.rootId);
  }

  override get unread(): number {
    return this.entry.unread;
  }

  override get isMentioned(): boolean {
    return Boolean(this.summary?.isMentioned);
  }

  follow(): Promise<void> {
    return this.change({ name: "follow", body: {} });
  }

  unfollow(): Promise<void> {
    return this.change({ name: "unfollow", body: {} });
  }

  /** A closed thread has no messages, so its summary names the last reply. */
  override async markRead(message?: Pick<Message, "messageSeq">): Promise<void> {
    const isKnown = message || this.isOpen;
    const lastSeq = isKnown ? 0 : ((await this.parent.threads.readShape(this.rootId))?.last_reply_seq ?? 0);
    await super.markRead(lastSeq ? { messageSeq: lastSeq } : message);
  }

  /** Does nothing, because threads have no command messages. */
  override sendTyping(): void {}

  // -- for the other modules

  override get fields(): ChatFields {
    return { ...this.parent.fields, thread_root_message_id: this.rootId };
  }

  override change(change: Change): Promise<void> {
    return change.name === "set_chat" || change.name === "unread"
      ? Promise.reject(new TypeError("a thread is not in the chat list: change its parent, or unfollow it"))
      : super.change(change);
  }

  override get isListed(): boolean {
    return false;
  }

  override get lacksEntry(): boolean {
    return !this.parent.threads.isCurrent(this.rootId);
  }

  override createEntry(): ChatEntry {
    return new ThreadEntry(this);
  }

  override onRendered(): void {
    this.parent.threads.track(this);
  }

  override async sync(): Promise<void> {
    await this.syncEntry();
    await this.reader.sync();
  }

  override async syncEntry(): Promise<void> {
    await this.parent.threads.syncSummaries();
  }

  override async readResult(change: Change): Promise<void> {
    if (!change.body.message_id) {
      this.parent.threads.summaries.markStale(this.rootId);
    }
    await (change.body.message_id ? super.readResult(change) : this.parent.threads.sync());
  }

  markStale(): void {
    const { doubted } = this.store.checkpoint;
    this.keys.refresh();
    this.plan.markStale();
    this.plan.note("unlisted");
    if (doubted && this.isOpen) {
      this.plan.add({ reread: [doubted.seq, doubted.seq] });
    }
  }

  onSummaryRead(): void {
    const { plan, store } = this;
    const { last_reply_seq: lastSeq = 0, reply_count: count = 0 } = findShape(this) ?? {};
    this.onSynced(Infinity, false);
    // Neither retention nor the end of an absence causes a hint.
    const hasDeleted = store.shown.some((each) => each.messageSeq <= lastSeq - count || count === 0);
    if (this.isOpen && plan.isLoaded && (lastSeq > store.lastSeq || hasDeleted)) {
      plan.markStale();
      void this.reader.sync();
    }
  }

  dropMessages(): void {
    this.store.forgetAhead();
    this.plan.reset(0);
    this.store.forgetPosition();
    this.streams.clear();
    this.keys.clear();
    // A refused thread would count as loaded.
    this.forgetRefusal();
  }

  /** Only an open chat is sure to have its entry, from which the thread takes its rules and learns of changes. */
  override onOpened(): void {
    this.#closeParent ??= this.parent.subscribe(ignore);
    super.onOpened();
    // A summary from a page lacks the root.
    void this.syncEntry();
  }

  override onClosed(): void {
    this.#closeParent?.();
    this.#closeParent = undefined;
    this.dropMessages();
    super.onClosed();
  }

  override onMessage(message: Message, certainty: Certainty): void {
    if (this.isOpen && message.messageSeq > 0) {
      super.onMessage(message, certainty);
    }
  }

  override onAcknowledged(own: Message, isConfirmed: boolean | undefined): void {
    const { threads } = this.parent;
    if (!own.isOfOtherTab) {
      threads.log.onAcknowledged(own);
      threads.count(this.rootId, withStoredTime(own));
    }
    if (this.isOpen) {
      super.onAcknowledged(own, isConfirmed);
    } else {
      this.store.hideOutgoing(own.clientMsgNo);
    }
  }

  override emit(name: "message" | "update", message: Message): void {
    if (name === "update") {
      this.parent.threads.updates.report(this.view.show(message));
    }
  }
}

function findShape({ parent, rootId }: Thread): ThreadShape | undefined {
  return parent.threads.summaries.find(rootId)?.shape;
}

/** The unread count and the read position, which a thread has in its summary. */
class ThreadEntry extends ChatEntry {
  #thread: Thread;

  constructor(thread: Thread) {
    super(thread.store, thread.changes);
    this.#thread = thread;
  }

  override get readSeq(): number {
    const shape = findShape(this.#thread);
    return shape ? findReadSeq(shape, this.#thread.changes.ofEntry) : 0;
  }

  override get unread(): number {
    return this.#thread.summary?.unread ?? 0;
  }
}
