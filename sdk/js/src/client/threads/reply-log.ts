/**
 * Delivers the replies in all threads of one chat as the event "message", once and in order.
 *
 * The chat has one *position* for them: the id of the last delivered reply. Pushes and acknowledgements come in the order
 * of their ids, so they move it while nothing is missing. Otherwise they are held until the call `replies` has filled
 * the gap. Ids are not reused, so a rollback needs no rule.
 */
import type { Entry } from "../answers.js";
import { writeReplyPosition } from "../chats/positions.js";
import { BackendError, isNotAccessible } from "../errors.js";
import { isLaterId, type Message, pickLaterId } from "../message.js";
import { coalesce, dropOldest } from "../util.js";
import type { ReplyUpdates } from "./reply-updates.js";
import type { ParentChat, ThreadsContext } from "./thread-context.js";
import { THREAD, toMessage, toThreadId } from "./thread-ids.js";

const PAGE_COUNT = 100;
/** Beyond this limit, the call fetches the replies. */
const HELD_LIMIT_COUNT = 1_000;
const OWN_LIMIT_COUNT = 10_000;
const LACKS_REPLIES =
  "missed replies in threads are skipped, because the backend does not forward the call replies: " +
  "forward it to POST /user/call, and list it in the calls of the response to session";

export class ReplyLog {
  #chat: ParentChat;
  #context: ThreadsContext;
  #updates: ReplyUpdates;
  /** Undefined until a reply has moved it from the program's start. */
  #position: string | undefined;
  /** The newest reply that is known to exist, and is not held. */
  #lastId = "0";
  #held = new Map<string, Message>();
  /** The replies after the position that this client has sent. */
  #ownIds = new Set<string>();
  /** By the id of a root, the seq after which the program wants that thread's replies up to the position. */
  #backlog = new Map<string, number>();
  /** The backlog still lacks the unread replies of the option `start`. */
  #lacksUnread = false;

  constructor(chat: ParentChat, context: ThreadsContext, updates: ReplyUpdates) {
    this.#chat = chat;
    this.#context = context;
    this.#updates = updates;
  }

  /** The keys and values for `positions`. */
  get positions(): [string, number][] {
    const { id, type } = this.#chat;
    const ofThreads = [...this.#backlog].map(([rootId, seq]): [string, number] => [
      `${THREAD}:${toThreadId(this.#chat, rootId)}`,
      seq,
    ]);
    return [...ofThreads, ...(this.#position ? writeReplyPosition(`${type}:${id}`, this.#position) : [])];
  }

  resume(position: string): void {
    this.#position = position;
  }

  /** The program has saved a position for this thread, because it has not finished with a reply. */
  resumeThread(rootId: string, seq: number): void {
    this.#backlog.set(rootId, seq);
  }

  /** Undefined until the first sync. */
  get #afterId(): string | undefined {
    return this.#position ?? this.#context.list.entries.start.id;
  }

  get #lacksKnown(): boolean {
    return isLaterId(this.#lastId, this.#afterId ?? "0");
  }

  /** Whether the server may have replies that come before the next push. */
  get #mayLack(): boolean {
    return this.#lacksKnown || !this.#chat.hasMissedNoReplies;
  }

  get #hasWork(): boolean {
    return this.#lacksUnread || this.#backlog.size > 0 || this.#held.size > 0 || this.#lacksKnown;
  }

  onEntry({ last_reply_id: lastId = "0", unread_replies: mayHaveUnread }: Entry): void {
    this.#lastId = pickLaterId(this.#lastId, lastId);
    this.#lacksUnread ||= this.#context.list.entries.start.startsUnread && !this.#position && Boolean(mayHaveUnread);
  }

  /** The user has logged out, or the server was installed anew. */
  forget(isNewInstallation: boolean): void {
    this.#held.clear();
    this.#lastId = "0";
    this.#lacksUnread = false;
    if (isNewInstallation) {
      this.#position = undefined;
      this.#backlog.clear();
    }
  }

  noteOwn({ messageId }: Message): void {
    if (this.#isNew(messageId)) {
      dropOldest(this.#ownIds.add(messageId), OWN_LIMIT_COUNT);
    }
  }

  /** Unlike a push, an own reply may be from before the start, because a new page sends it again. */
  onAcknowledged(own: Message): void {
    const afterId = this.#afterId;
    this.noteOwn(own);
    if (afterId && isLaterId(own.messageId, afterId)) {
      this.onPush(own);
    }
  }

  /** Takes a reply that the server has pushed or acknowledged. */
  onPush(reply: Message): void {
    if (reply.messageSeq === 0) {
      // It is not stored, so it never repeats.
      this.#emit(reply);
    } else if (!this.#context.hasListeners() || !(this.#hasWork || this.#mayLack || reply.reply)) {
      this.#deliver(reply);
    } else if (this.#isNew(reply.messageId)) {
      if (this.#held.size < HELD_LIMIT_COUNT) {
        this.#held.set(reply.messageId, reply);
      } else {
        this.#lastId = pickLaterId(this.#lastId, reply.messageId);
      }
      void this.sync();
    }
  }

  /** A push is new even if its id is from before the start, because the ids of chats come from different clocks. */
  #isNew(id: string): boolean {
    return isLaterId(id, this.#position ?? "0");
  }

  #deliver(reply: Message): void {
    const { clientMsgNo, messageId, fromUid } = reply;
    this.#held.delete(messageId);
    if (!this.#isNew(messageId)) {
      return;
    }
    const outgoing = this.#context.list.find(reply.channelId, THREAD)?.store.outgoing ?? [];
    const isSending = outgoing.some(
      (own) => own.clientMsgNo === clientMsgNo && own.fromUid === fromUid && !own.isOfOtherTab,
    );
    this.#position = messageId;
    this.#updates.onDelivered(reply);
    if (!this.#ownIds.delete(messageId) && !isSending) {
      this.#emit(reply);
    }
  }

  #emit(reply: Message): void {
    const { view, keyed } = this.#chat;
    if (view.isShown(reply)) {
      this.#context.emit("message", keyed.show(reply));
    }
  }

  // -- reads

  /** Reads what the program has missed. Resolves to false if it has to try again. */
  readonly sync = coalesce(async (): Promise<boolean> => {
    const { background, hasListeners } = this.#context;
    try {
      for (let afterId = this.#afterId; afterId && this.#hasWork; afterId = this.#afterId) {
        if (!background.isRunning) {
          return false;
        }
        await (hasListeners() ? this.#readNext(afterId).catch((error) => this.#onFailure(error)) : this.#skip());
      }
      await this.#updates.read();
      return true;
    } catch (error) {
      background.retry(error);
      return false;
    }
  });

  async #readNext(afterId: string): Promise<void> {
    const { calls, list } = this.#context;
    const [thread] = this.#backlog;
    if (list.entries.start.startsUnread && !this.#position && this.#chat.lacksEntry) {
      await this.#chat.syncEntry();
    }
    if (this.#lacksUnread) {
      await this.#findUnread(afterId);
    } else if (thread) {
      await this.#readBacklog(...thread, afterId);
    } else if (this.#mayLack && !calls.lacks("replies")) {
      await this.#readMissed(afterId);
    } else if (this.#lacksKnown) {
      throw new BackendError(LACKS_REPLIES, 400, "unknown_call");
    } else {
      await this.#deliverAll([...this.#held.values()]);
    }
  }

  /** Skips what the user may not read, so that later replies do not wait for it. */
  #onFailure(error: unknown): void {
    const { background } = this.#context;
    const [rootId] = this.#backlog.keys();
    if (!background.isFinal(error)) {
      throw error;
    }
    if (this.#lacksUnread) {
      this.#lacksUnread = false;
      this.#position ??= this.#afterId;
    } else if (rootId) {
      this.#backlog.delete(rootId);
    } else {
      if (this.#lacksKnown && !isNotAccessible(error)) {
        background.report(error);
      }
      this.#skip();
    }
  }

  #skip(): void {
    this.#lacksUnread = false;
    this.#backlog.clear();
    for (const reply of sortById([...this.#held.values()])) {
      this.#deliver(reply);
    }
    if (this.#lacksKnown) {
      this.#position = this.#lastId;
    }
  }

  async #readMissed(afterId: string): Promise<void> {
    // After a rollback, the server no longer has these.
    const knownId = [...this.#held.keys()].reduce(pickLaterId, this.#lastId);
    const page = await this.#context.background.read(
      "replies",
      this.#chat.toBody<"replies">({ after: afterId, limit: PAGE_COUNT }),
    );
    const endId = page.more ? page.after : pickLaterId(page.after, knownId);
    const fetched = page.messages.map((row) => toMessage(row, this.#chat));
    // A fetched reply comes first, because it has the later edits.
    await this.#deliverAll([
      ...fetched,
      ...[...this.#held.values()].filter((each) => !isLaterId(each.messageId, endId)),
    ]);
    this.#position = pickLaterId(this.#afterId ?? endId, endId);
  }

  async #deliverAll(replies: Message[]): Promise<void> {
    for (const reply of await this.#addOriginals(sortById(replies))) {
      this.#deliver(reply);
    }
  }

  /** The event reports each reply only once, so it waits for its quote. */
  async #addOriginals(replies: Message[]): Promise<Message[]> {
    const completed = new Map<Message, Message>();
    const quoting = replies.filter((each) => each.reply && !this.#ownIds.has(each.messageId));
    for (const id of new Set(quoting.map((each) => each.channelId))) {
      const some = quoting.filter((each) => each.channelId === id);
      const withOriginals = await this.#context.list.peek(id, THREAD).reader.addOriginals(some);
      for (const [index, reply] of some.entries()) {
        completed.set(reply, withOriginals[index] ?? reply);
      }
    }
    // The program may have saved its positions meanwhile.
    this.#context.background.requireRunning();
    return replies.map((each) => completed.get(each) ?? each);
  }

  async #findUnread(afterId: string): Promise<void> {
    for (let cursor: string | undefined; cursor !== "";) {
      const body = this.#chat.toBody<"threads">({ unread: true, cursor, limit: PAGE_COUNT, preview_bytes: 0 });
      const page = await this.#context.background.read("threads", body);
      for (const { root_message_id: rootId, read_seq: readSeq } of page.threads) {
        this.#backlog.set(rootId, this.#backlog.get(rootId) ?? readSeq);
      }
      cursor = page.next;
    }
    this.#position = afterId;
    this.#lacksUnread = false;
  }

  /** Reads one page of a thread. The replies after the position are left to the call `replies`. */
  async #readBacklog(rootId: string, above: number, untilId: string): Promise<void> {
    const fields = { thread_root_message_id: rootId, above, as_member: 1, counts: 0, limit: PAGE_COUNT } as const;
    // It overtakes the search for unread threads in other chats, which may take a minute.
    const page = await this.#context.background.read("history", this.#chat.toBody<"history">(fields), true);
    const rows = page.messages.filter((row) => !isLaterId(row.message_idstr, untilId));
    for (const reply of await this.#addOriginals(rows.map((row) => toMessage(row, this.#chat)))) {
      this.#backlog.set(rootId, reply.messageSeq);
      this.#updates.onDelivered(reply);
      this.#emit(reply);
    }
    if (!page.more || rows.length === 0 || rows.length < page.messages.length) {
      this.#backlog.delete(rootId);
    }
  }
}

function sortById(replies: Message[]): Message[] {
  return replies.sort(
    (a, b) => Number(isLaterId(a.messageId, b.messageId)) - Number(isLaterId(b.messageId, a.messageId)),
  );
}
