/**
 * The threads of one chat: their summaries, the calls that keep those current, and the threads that are in use.
 *
 * The chat reads only the summaries that the program needs: those of its messages while it is open, those of its open
 * threads, and the unread ones once the program has asked for them.
 */
import type { Entry, HistoryAnswer, MessageShape, ThreadShape } from "../answers.js";
import type { BodyInChat } from "../calls.js";
import type { ChatReader } from "../chats/chat-reader.js";
import type { ChangedEntry, OwnChanges } from "../chats/own-changes.js";
import type { ReadPlan } from "../chats/read-plan.js";
import type { Hint } from "../chats/reads.js";
import { mayMention } from "../content.js";
import { isLaterId, type Message, type ThreadSummary } from "../message.js";
import { coalesce, tick } from "../util.js";
import { ReplyLog } from "./reply-log.js";
import { ReplyUpdates } from "./reply-updates.js";
import { type Known, Summaries, toSummary } from "./summaries.js";
import type { ParentChat, ThreadsContext } from "./thread-context.js";
import { THREAD, toMessage, toThreadId } from "./thread-ids.js";

const PAGE_COUNT = 100;
/** Of one chat, the threads with the latest replies. */
const UNREAD_LIMIT_COUNT = 100;
/** As for pins and the originals of quotes. */
const ROOT_BYTES = 8 * 1024;

/** What the threads of a chat need of one that is in use. */
interface ActiveThread {
  readonly rootId: string;
  readonly changes: OwnChanges;
  readonly plan: ReadPlan;
  readonly reader: ChatReader;
  readonly isOpen: boolean;
  onMessage(message: Message, certainty: "fact"): void;
  onHint(hint: Hint, seq: number): Promise<void>;
  onSummaryRead(): void;
  markStale(): void;
  dropMessages(): void;
}

type IsChanged = (root: Message) => boolean;
type Row<Thread> = ThreadSummary & { thread: Thread; root: Message | undefined };

export class ChatThreads<Thread extends ActiveThread> {
  readonly summaries = new Summaries();
  readonly log: ReplyLog;
  readonly updates: ReplyUpdates;
  #chat: ParentChat;
  #context: ThreadsContext;
  /** By the id of its root, each thread that is open, has messages, or shows changes of the user. */
  #active = new Map<string, Thread>();
  #changes = new Map<string, ChangedEntry | undefined>();
  /** The last entry of the list. */
  #entry: Entry | undefined;
  /** When the last complete read of the unread threads began. */
  #unreadAt = 0;
  /** The last reply that came while the program had not asked for the unread threads. */
  #untrackedId = "0";
  /** An own reply makes the user a follower without a hint, so the entry may lack their marks. */
  #hasReplied = false;
  /** While summaries are read: the changes of messages that the roots in the answer may lack. */
  #lateChanges: IsChanged[] | undefined;
  #shown = new WeakMap<ThreadShape, { changes: ChangedEntry | undefined; summary: ThreadSummary }>();
  #roots = new WeakMap<object, Message>();
  #withSummaries = new WeakMap<Message, Message>();

  constructor(chat: ParentChat, context: ThreadsContext) {
    this.#chat = chat;
    this.#context = context;
    this.updates = new ReplyUpdates(chat, context);
    this.log = new ReplyLog(chat, context, this.updates);
    const { server, unlisted } = chat.entry;
    const entry = server ?? unlisted;
    if (entry) {
      this.onEntry(entry);
    }
    if (!server) {
      this.summaries.markAllStale(Infinity);
    }
  }

  get active(): Thread[] {
    return [...this.#active.values()];
  }

  thread(rootId: string): Thread {
    return this.#context.list.peek(toThreadId(this.#chat, rootId), THREAD) as unknown as Thread;
  }

  // -- the screen

  /** The same object until the summary changes. */
  findSummary(rootId: string): ThreadSummary | undefined {
    const shape = this.summaries.find(rootId)?.shape;
    if (!shape) {
      return undefined;
    }
    const changes = this.#changes.get(rootId);
    let shown = this.#shown.get(shape);
    if (!shown || shown.changes !== changes) {
      shown = { changes, summary: toSummary(shape, changes) };
      this.#shown.set(shape, shown);
    }
    return shown.summary;
  }

  /** Returns a message of the chat with the summary of its thread. */
  readonly addSummary = (message: Message): Message => {
    const thread = this.findSummary(message.messageId);
    if (!thread) {
      return message;
    }
    let shown = this.#withSummaries.get(message);
    if (shown?.thread !== thread) {
      shown = { ...message, thread };
      this.#withSummaries.set(message, shown);
    }
    return shown;
  };

  /** Prefers the chat's own copy, which is whole and has its reactions. */
  findRoot(rootId: string, row = this.summaries.find(rootId)?.shape?.root): Message | undefined {
    const { store, view } = this.#chat;
    const root = store.shown.find((each) => each.messageId === rootId) ?? (row && this.#toRoot(row));
    return root && view.isShown(root) ? view.show(root) : undefined;
  }

  #toRoot(row: MessageShape): Message {
    const root = this.#roots.get(row) ?? toMessage(row, this.#chat);
    this.#roots.set(row, root);
    return root;
  }

  /** Pushes may have brought more than a new device loads, which shows only the latest ones. */
  get unread(): Row<Thread>[] {
    const shapes = this.#entry && this.#chat.isListed ? this.summaries.all.flatMap(([, { shape }]) => shape ?? []) : [];
    return shapes
      .filter((shape) => this.findSummary(shape.root_message_id)?.unread)
      .sort((a, b) => (isLaterId(a.last_reply_id, b.last_reply_id) ? -1 : 1))
      .slice(0, UNREAD_LIMIT_COUNT)
      .map(this.#toRow);
  }

  readonly #toRow = (shape: ThreadShape): Row<Thread> => {
    const rootId = shape.root_message_id;
    const summary = toSummary(shape, this.#changes.get(rootId));
    return { ...summary, thread: this.thread(rootId), root: this.findRoot(rootId, shape.root) };
  };

  async list({ following, unread, cursor }: BodyInChat<"threads">): Promise<{ threads: Row<Thread>[]; next: string }> {
    const body = this.#chat.toBody<"threads">({ following, unread, cursor, preview_bytes: ROOT_BYTES });
    const { threads, next } = await this.#context.calls.call("threads", body);
    await this.#chat.keyed.load(threads.flatMap(({ root }) => (root ? this.#toRoot(root) : [])));
    return { threads: threads.map(this.#toRow), next };
  }

  /** Resolves to a thread's summary, if it has replies. Without a connection, a stale one will do. */
  async readShape(rootId: string): Promise<ThreadShape | undefined> {
    const known = this.summaries.find(rootId)?.shape;
    // A summary that was made from pushes lacks the seq of its root.
    if (known && (!this.#context.background.isRunning || (known.root_message_seq && this.isCurrent(rootId)))) {
      return known;
    }
    const body = this.#chat.toBody<"threads">({ roots: [rootId], preview_bytes: 0 });
    return (await this.#context.calls.call("threads", body)).threads[0];
  }

  // -- events

  /** Call it after each change of a thread. */
  track(thread: Thread): void {
    const { rootId, changes, isOpen, plan } = thread;
    const isChanged = changes.ofEntry !== this.#changes.get(rootId);
    if (isOpen || plan.isLoaded || changes.ofEntry) {
      this.#active.set(rootId, thread);
      this.#changes.set(rootId, changes.ofEntry);
    } else {
      this.#active.delete(rootId);
      this.#changes.delete(rootId);
    }
    if (isChanged) {
      this.#chat.render();
    } else {
      this.#context.list.render(this.#chat);
    }
  }

  /** Takes an entry of the list, or an unlisted one. */
  onEntry(entry: Entry): void {
    const previous = this.#entry;
    this.onEntryBeyond(entry);
    this.#entry = entry.unlisted ? undefined : entry;
    if (!entry.unlisted && describeThreads(entry) !== (previous && describeThreads(previous))) {
      this.summaries.markAllStale(entry.reply_changes === undefined ? 0 : entry.last_seq);
    }
    // The user may be back, or a rule may hide a root or reveal it.
    const isAccessChanged = !previous || previous.cursor !== entry.cursor || previous.begin_seq !== entry.begin_seq;
    for (const thread of isAccessChanged ? this.active : []) {
      thread.markStale();
    }
  }

  /** Takes the entry of a chat that stays beyond the limit of the list, which matters only for events. */
  onEntryBeyond(entry: Entry): void {
    this.log.onEntry(entry);
    this.updates.onEntry(entry);
  }

  markStale(): void {
    this.summaries.markAllStale(this.#chat.store.lastSeq);
  }

  /** The chat has lost its entry. */
  forget(): void {
    this.#entry = undefined;
    this.summaries.clear();
  }

  /** The server has lost messages of the chat, so it may have lost replies and their changes too. */
  onLoss(): void {
    this.summaries.clear();
    this.updates.onLoss();
    for (const thread of this.active) {
      thread.dropMessages();
    }
  }

  /** Takes a page of the chat's history, and the time of its request. */
  onPage({ messages, threads = [] }: HistoryAnswer, requestedAt: number): void {
    const rootIds = messages.map((row) => row.message_idstr);
    if (this.summaries.take(rootIds, threads, requestedAt, false)) {
      this.#chat.render();
    }
    void this.syncSummaries();
  }

  onPush(rootId: string, reply: Message): void {
    this.log.onPush(reply);
    if (reply.messageSeq > 0) {
      this.count(rootId, reply);
    }
    this.#active.get(rootId)?.onMessage(reply, "fact");
  }

  /** Adds a reply that was pushed or acknowledged to its summary. */
  count(rootId: string, reply: Message): void {
    const { connection, list } = this.#context;
    const entry = this.#entry;
    if (!isLaterId(reply.messageId, entry?.last_reply_id ?? "0")) {
      // The entry has made the summary stale.
      return;
    }
    const isOwn = reply.fromUid === connection.uid;
    this.#hasReplied ||= isOwn;
    this.#untrackedId = list.tracksUnreadThreads ? this.#untrackedId : reply.messageId;
    if (!(this.#chat.isOpen || this.#active.size > 0 || list.tracksUnreadThreads)) {
      this.markStale();
      return;
    }
    // No summary shows whether the user has followed a thread before its first reply.
    const mayFollow = reply.messageSeq === 1 && !isOwn && (!entry || Boolean(entry.thread_marks));
    if (this.#chat.view.isShown(reply)) {
      this.summaries.onReply(rootId, reply, isOwn, !mayFollow && !mayMention(reply.content, connection.uid));
    } else {
      this.summaries.markStale(rootId);
    }
    this.#chat.render();
    if (this.#findStale().length > 0) {
      void this.#chat.waitForTurn().then(this.syncSummaries);
    }
  }

  async onHint(rootId: string, hint: Hint, seq: number): Promise<void> {
    void this.#active.get(rootId)?.onHint(hint, seq);
    if (hint === "message_updated") {
      this.summaries.markStale(rootId);
      this.updates.onHint();
      await this.#chat.waitForTurn();
      await this.sync();
    }
  }

  /** The stream is a reply or a message of the chat. No entry and no hint reports its end. */
  onStreamEnded(clientMsgNo: string): void {
    this.updates.onStreamEnded();
    this.onRootChanged((root) => root.clientMsgNo === clientMsgNo);
    void this.sync();
  }

  /** Notes what may have changed without a hint. The entry says that for the summaries and the closed threads. */
  onRefresh(): void {
    this.updates.markStale();
    this.onRootChanged((root) => root.isStreaming);
    for (const thread of this.active) {
      thread.markStale();
    }
  }

  /** Takes a change of messages in the chat, of which summaries may have copies. */
  onRootChanged(isChanged: IsChanged): void {
    this.#lateChanges?.push(isChanged);
    for (const [rootId, { shape }] of this.summaries.all) {
      if (shape?.root && isChanged(this.#toRoot(shape.root))) {
        this.summaries.markStale(rootId);
      }
    }
  }

  // -- reads

  /** Reads all that the threads need. Resolves to false if it has to try again. */
  async sync(): Promise<boolean> {
    const ofThreads = this.active.map((each) => each.reader.sync());
    return (await Promise.all([this.syncSummaries(), this.log.sync(), ...ofThreads])).every(Boolean);
  }

  isCurrent(rootId: string): boolean {
    const root = this.#chat.store.shown.find((each) => each.messageId === rootId);
    return this.summaries.isCurrent(rootId, root?.messageSeq);
  }

  readonly syncSummaries = coalesce(async (): Promise<boolean> => {
    const { background } = this.#context;
    try {
      while (background.isRunning && (this.#lacksUnread || this.#findStale().length > 0)) {
        await this.#read(this.#lacksUnread ? undefined : this.#findStale().slice(0, PAGE_COUNT));
      }
    } catch (error) {
      background.retry(error);
      return false;
    }
    this.summaries.keepOnly(new Set(this.#findNeeded().keys()), this.#chat.store.lastSeq);
    for (const thread of this.active.filter((each) => this.isCurrent(each.rootId))) {
      thread.onSummaryRead();
    }
    return background.isRunning;
  });

  get #tracksUnread(): boolean {
    const mayFollow = this.#entry !== undefined && (Boolean(this.#entry.thread_marks) || this.#hasReplied);
    return this.#context.list.tracksUnreadThreads && mayFollow;
  }

  get #lacksUnread(): boolean {
    const { unread_replies: mayHaveSome, last_reply_id: lastId = "0" } = this.#entry ?? {};
    const isStale = this.#tracksUnread && this.#unreadAt < this.summaries.staleAt;
    return isStale && (mayHaveSome || isLaterId(this.#untrackedId, lastId));
  }

  /** Returns the roots whose summaries the program needs, each with its seq, or with "root" if it needs the root too. */
  #findNeeded(): Map<string, number | "root"> {
    const { isOpen, store } = this.#chat;
    const needed = new Map<string, number | "root">(
      isOpen ? store.shown.map((each) => [each.messageId, each.messageSeq]) : [],
    );
    const mayBeUnread = (rootId: string, { shape, touchedAt }: Known) =>
      shape?.unread || (touchedAt > this.#unreadAt && !this.summaries.isCurrent(rootId));
    const unread = this.#tracksUnread ? this.summaries.all.filter((each) => mayBeUnread(...each)) : [];
    for (const rootId of [...unread.map(([id]) => id), ...this.#active.keys()]) {
      // The chat may drop its own copy of the root at any time.
      needed.set(rootId, "root");
    }
    return needed;
  }

  #findStale(): string[] {
    const { summaries } = this;
    return [...this.#findNeeded()].flatMap(([rootId, seq]) => {
      const { shape, hasRoot } = summaries.find(rootId) ?? {};
      const isCurrent =
        seq === "root" ? summaries.isCurrent(rootId) && (hasRoot || !shape) : summaries.isCurrent(rootId, seq);
      return isCurrent ? [] : rootId;
    });
  }

  /** Reads the summaries of these roots, or else those of the unread threads. */
  async #read(roots: string[] | undefined): Promise<void> {
    const requestedAt = tick();
    const lateChanges: IsChanged[] = [];
    this.#lateChanges = lateChanges;
    const request = roots
      ? this.#readPages({ roots }, Infinity)
      : this.#readPages({ unread: true }, UNREAD_LIMIT_COUNT);
    const threads = await request.finally(() => {
      this.#lateChanges = undefined;
    });
    if (this.summaries.take(roots ?? threads.map((each) => each.root_message_id), threads, requestedAt, true)) {
      this.#chat.render();
    }
    this.#unreadAt = roots ? this.#unreadAt : requestedAt;
    this.onRootChanged((root) => lateChanges.some((isChanged) => isChanged(root)));
  }

  /** A user who may not read the threads sees none. */
  async #readPages(filter: BodyInChat<"threads">, limitCount: number): Promise<ThreadShape[]> {
    const { background, calls } = this.#context;
    const threads: ThreadShape[] = [];
    try {
      for (let cursor: string | undefined; cursor !== "" && threads.length < limitCount && !calls.lacks("threads");) {
        const body = this.#chat.toBody<"threads">({ ...filter, cursor, limit: PAGE_COUNT, preview_bytes: ROOT_BYTES });
        const page = await background.read("threads", body, this.#chat.isOpen);
        threads.push(...page.threads);
        cursor = page.next;
      }
    } catch (error) {
      if (!background.isFinal(error)) {
        throw error;
      }
    }
    return threads;
  }
}

/** Returns a text that changes whenever a summary may have changed. The chat's changes and deletions reach the roots. */
function describeThreads(entry: Entry): string {
  const { last_reply_id, absent_reply_id, thread_marks, reply_changes, cursor, first_seq, begin_seq } = entry;
  return reply_changes === undefined
    ? ""
    : [last_reply_id, absent_reply_id, thread_marks, reply_changes, cursor, first_seq, begin_seq].join();
}
