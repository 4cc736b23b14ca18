/**
 * A thread as a chat without an entry. Its summary stands for the entry, and its chat has the members and the rules.
 *
 * It has messages only while it is open, and emits no event "message", which the chat's ReplyLog does for all threads.
 * So a thread that the program has merely heard costs no memory, no position and no call.
 */
import type { ChatFields } from "../answers.js";
import { Chat, type ChatContext } from "../chats/chat.js";
import { ChatEntry } from "../chats/chat-entry.js";
import type { Certainty } from "../chats/message-store.js";
import { type Message, withStoredTime } from "../message.js";
import type { Change } from "../outbox/action.js";
import { findReadSeq, type ThreadSummary } from "./summaries.js";
import { THREAD, toThreadId } from "./thread-ids.js";

/** The replies to one message of a chat. It has the properties and methods of a chat, except those for the list. */
export class Thread extends Chat {
  /** The chat that contains the root. */
  declare readonly parent: Chat;
  /** The `messageId` of the message that the thread answers. */
  readonly rootId: string;

  /** @internal */
  constructor(context: ChatContext, parent: Chat, rootId: string) {
    super({ ...context, hasListeners: () => false }, toThreadId(parent, rootId), THREAD, parent);
    this.rootId = rootId;
  }

  /** The message that the thread answers. Undefined while it loads, and if it is deleted or hidden. */
  get root(): Message | undefined {
    return this.parent.threads.findRoot(this.rootId);
  }

  /** Undefined until the first reply. It is up to date while the thread is open, or its chat shows the root. */
  get summary(): ThreadSummary | undefined {
    return this.parent.threads.findSummary(this.rootId);
  }

  override get unread(): number {
    return this.entry.unread;
  }

  override get isMentioned(): boolean {
    return Boolean(this.summary?.isMentioned);
  }

  /** Makes the user a follower, for whom later replies are unread. Replying and being mentioned do that too. */
  follow(): Promise<void> {
    return this.change({ name: "follow", body: {} });
  }

  unfollow(): Promise<void> {
    return this.change({ name: "unfollow", body: {} });
  }

  /** Does nothing, because threads have no command messages. */
  override sendTyping(): void {}

  // -- for the other modules

  /** @internal */
  override get fields(): ChatFields {
    return { ...this.parent.fields, thread_root_message_id: this.rootId };
  }

  /** @internal */
  override get isListed(): boolean {
    return false;
  }

  /** @internal */
  override get lacksEntry(): boolean {
    return !this.parent.threads.isCurrent(this.rootId);
  }

  /** @internal */
  override createEntry(): ChatEntry {
    return new ThreadEntry(this);
  }

  /** @internal */
  override onRendered(): void {
    this.parent.threads.track(this);
  }

  /** @internal */
  override async sync(): Promise<void> {
    await this.syncEntry();
    await this.reader.sync();
  }

  /** @internal */
  override async syncEntry(): Promise<void> {
    await this.parent.threads.syncSummaries();
  }

  /** @internal */
  override async readResult(change: Change): Promise<void> {
    if (!change.body.message_id) {
      this.parent.threads.summaries.markStale(this.rootId);
    }
    await (change.body.message_id ? super.readResult(change) : this.parent.threads.sync());
  }

  /** @internal Notes what may have changed without a hint. */
  markStale(): void {
    const { doubted } = this.store.checkpoint;
    this.keys.refresh();
    this.plan.markStale();
    this.plan.note("unlisted");
    if (doubted && this.isOpen) {
      this.plan.add({ reread: [doubted.seq, doubted.seq] });
    }
  }

  /** @internal The summary is current, so it has the user's changes and says where the thread begins and ends. */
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

  /** @internal */
  override onClosed(): void {
    this.store.forgetAhead();
    this.plan.reset(0);
    this.store.forgetPosition();
    this.streams.clear();
    super.onClosed();
  }

  /** @internal */
  override onMessage(message: Message, certainty: Certainty): void {
    if (this.isOpen && message.messageSeq > 0) {
      super.onMessage(message, certainty);
    }
  }

  /** @internal */
  override onAcknowledged(own: Message, isConfirmed: boolean | undefined): void {
    const { threads } = this.parent;
    if (!own.isOfOtherTab) {
      threads.log.noteOwn(own);
      threads.log.onPush(own);
      threads.count(this.rootId, withStoredTime(own));
    }
    if (this.isOpen) {
      super.onAcknowledged(own, isConfirmed);
    } else {
      this.store.hideOutgoing(own.clientMsgNo);
    }
  }

  /** @internal */
  override emit(name: "message" | "update", message: Message): void {
    if (name === "update") {
      this.parent.threads.updates.report(this.view.show(message));
    }
  }
}

function findShape({ parent, rootId }: Thread) {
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
