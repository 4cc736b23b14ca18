/** The actions that wait or have failed. Each change of one reaches its chat, the storage and the other tabs from here. */
import { toChatId } from "../channel.js";
import type { Chat } from "../chats/chat.js";
import type { ChatList } from "../chats/chat-list.js";
import type { Commands } from "../commands.js";
import type { Context } from "../context.js";
import { errorCode, withCode } from "../error-code.js";
import { ActionFailed, BackendError, Refused } from "../errors.js";
import type { Options } from "../options.js";
import { decode, encode } from "../payload.js";
import { createLeaveQuestion } from "../platform/web-extras.js";
import type { Action, Change, Failure, Origin, Sending } from "./action.js";
import { type ChangeItem, Item, type MessageItem } from "./item.js";
import { SavedActions } from "./outbox-storage.js";
import { Queue } from "./queue.js";
import type { Sent } from "./sending.js";

/** Pages mark a chat whenever it has unread messages, so without a pause a refused call would repeat at full speed. */
const REFUSED_PAUSE_MS = 1_000;

export interface OutboxContext extends Context {
  options: Options<Chat>;
  list: ChatList;
  commands: Commands;
}

/** How an action has ended. A change without any of these fields has taken effect. */
export interface Outcome {
  sent?: Sent | undefined;
  /** With `sent`: the checksum of the payload as stored. Missing if the acknowledgement has none. */
  payloadCrc32?: number | undefined;
  error?: Error | undefined;
  /** The change was not made, because a later one has replaced it or nothing was left to do. */
  isNeedless?: boolean | undefined;
}

export class ActionRegistry {
  /** The actions that the storage has refused. They are written again when it accepts another one of their chat. */
  #unsaved = new WeakSet<Item>();
  messagesCount = 0;
  #context: OutboxContext;
  #advance: (queue: Queue) => void;
  #byId = new Map<string, Item>();
  #queues = new Map<string, Queue>();
  #createdCount = 0;
  #saved: SavedActions | undefined;
  #setLeaveQuestion = createLeaveQuestion(() => this.all.some((item) => this.#isLostWithTab(item)));

  /** advance: begins the actions whose turn it is. */
  constructor(context: OutboxContext, advance: (queue: Queue) => void) {
    this.#context = context;
    this.#advance = advance;
  }

  /** Undefined without a storage or without chats, and until the user is known. */
  get saved(): SavedActions | undefined {
    const { storage, list, connection } = this.#context;
    if (storage.isEnabled && list.isEnabled && connection.uid) {
      this.#saved ??= new SavedActions(storage, connection.uid);
    }
    return this.#saved;
  }

  get all(): Item[] {
    return [...this.#byId.values()];
  }

  get changesCount(): number {
    return this.#byId.size - this.messagesCount;
  }

  find(id: string): Item | undefined {
    return this.#byId.get(id);
  }

  has(item: Item): boolean {
    return this.#byId.get(item.action.id) === item;
  }

  /** Whether this tab is the one that sends the action. */
  isMine(item: Item): boolean {
    return item.action.tab === this.#context.tabs.id;
  }

  findChat(channelId: string, channelType: number): Chat | undefined {
    const { list } = this.#context;
    return list.isEnabled ? list.chat(channelId, channelType) : undefined;
  }

  /** An empty queue is a new one, which is kept once it has an item. */
  findQueue({ channelId, channelType }: Pick<Action, "channelId" | "channelType">): Queue {
    const key = `${channelType}:${this.findChat(channelId, channelType)?.id ?? toChatId(channelId, channelType, "")}`;
    return this.#queues.get(key) ?? new Queue(key);
  }

  /** Returns an item for what the user does now. */
  create(channelId: string, channelType: number, fields: Change | Sending): Item {
    const { tabs, connection } = this.#context;
    const isShown = fields.name !== "send" || !(fields.noPersist || fields.syncOnce);
    const chat = isShown ? this.findChat(channelId, channelType) : undefined;
    const id = `${tabs.id}-${++this.#createdCount}`;
    const origin = this.createOrigin(this.findQueue({ channelId, channelType }), chat);
    // Nothing waits in a stopped client: a change goes to the back end at once, and a message fails.
    const hasWaited = !connection.isLoggedIn && (connection.state !== "stopped" || fields.name === "send");
    return new Item({ id, channelId, channelType, ...origin, ...fields }, chat, { hasWaited });
  }

  createOrigin(queue: Queue, chat: Chat | undefined): Origin {
    const { tabs, connection } = this.#context;
    return {
      createdAtMs: queue.nextCreatedAtMs,
      seenSeq: chat?.store.position,
      seen: chat?.seen,
      tab: tabs.id,
      installation: connection.installation.id,
    };
  }

  /** Adds the item, or takes its new state. Only this tab learns of that. */
  put(item: Item): void {
    const queue = this.findQueue(item.action);
    this.messagesCount += item.isMessage() && !this.has(item) ? 1 : 0;
    this.#byId.set(item.action.id, item);
    this.#setLeaveQuestion?.(true);
    this.#queues.set(queue.key, queue);
    queue.put(item);
    this.show(item);
    // A chat shows its outgoing messages in the order in which it gets them.
    for (const later of item.isMessage() ? queue.items.slice(queue.items.lastIndexOf(item) + 1) : []) {
      if (later.isMessage()) {
        later.chat?.store.hideOutgoing(later.action.clientMsgNo);
        this.show(later);
      }
    }
  }

  show(item: Item): void {
    if (item.isChange()) {
      item.chat.showChanges(this.findQueue(item.action).shownChanges);
    } else if (item.isMessage() && !item.found) {
      item.chat?.store.showOutgoing(item.toMessage(this.#context.connection));
    }
  }

  /** Whether closing the tab would lose what the user has done. Marks and signs of typing are not worth a question. */
  #isLostWithTab(item: Item): boolean {
    const { action } = item;
    const isMinor = action.name === "send" ? action.noPersist : action.name === "read" || action.name === "unread";
    const isKept = this.#context.storage.isShared && item.saving && !this.#unsaved.has(item) && !item.hasUnsavedFile;
    return !(isMinor || isKept || item.error || item.found);
  }

  /** Writes the action to the storage, and tells the other tabs that can read it there. */
  save(item: Item): void {
    if (this.saved && item.chat) {
      item.saving = this.#write(this.saved, item);
      if (this.#context.storage.isShared) {
        this.#context.tabs.post("saved", { action: item.action });
      }
    }
  }

  /** In a full storage, the action takes the room of the stored chats, which the server can send again. */
  async #write(saved: SavedActions, item: Item): Promise<boolean> {
    const isSaved =
      (await saved.save(item.action)) ||
      ((await this.#context.list.cache.makeRoom()) && this.has(item) && (await saved.save(item.action)));
    if (!isSaved) {
      this.#unsaved.add(item);
      return false;
    }
    this.#unsaved.delete(item);
    // Otherwise a reload would send this action without the earlier ones.
    for (const earlier of this.findQueue(item.action).items.filter((each) => this.#unsaved.delete(each))) {
      this.save(earlier);
    }
    return true;
  }

  advance(item: Item): void {
    this.#advanceQueue(this.findQueue(item.action));
  }

  advanceAll(): void {
    for (const queue of [...this.#queues.values()]) {
      this.#advanceQueue(queue);
    }
  }

  #advanceQueue(queue: Queue): void {
    this.#advance(queue);
    for (const item of queue.markWaiting()) {
      this.show(item);
    }
    if (queue.items.length === 0 && !queue.pause.isRunning && this.#queues.get(queue.key) === queue) {
      this.#queues.delete(queue.key);
    }
  }

  // -- endings

  /** Gives an action up, so that no tab and no later start sends it. */
  fail(item: Item, error: Error): void {
    const isUnobserved = this.#isUnobserved(item);
    if (this.#keepsFailed(item)) {
      this.#updateLater(item, { error });
      item.action.failure = toFailure(error);
      this.save(item);
      this.failHere(item, error);
    } else {
      this.end(item, { error });
    }
    if (isUnobserved) {
      this.#context.emit("error", new ActionFailed(describe(item.action), error));
    }
  }

  /** Gives up an action that is gone from the storage. Nothing is written, because a logout may have removed it. */
  failLost(item: Item, error: Error): void {
    const isUnobserved = this.#isUnobserved(item);
    this.failHere(item, error);
    if (isUnobserved) {
      this.#context.emit("error", new ActionFailed(describe(item.action), error));
    }
  }

  /** Whether only the event "error" can tell the user of a failure. The client's own marks are not worth one. */
  #isUnobserved(item: Item): boolean {
    const isOwnMark = item.isChange() && item.action.belowSeq !== undefined;
    // A closed chat shows its failed message in the list, where threads don't appear.
    const isInClosedThread = item.chat?.parent && !item.chat.isOpen;
    return item.waiters.length === 0 && (!this.#keepsFailed(item) || Boolean(isInClosedThread)) && !isOwnMark;
  }

  /** Shows an action as failed in this tab. */
  failHere(item: Item, error: Error): void {
    if (!this.#keepsFailed(item)) {
      this.endHere(item, { error });
      return;
    }
    item.fail(error);
    this.put(item);
    settle(item, { error });
    this.advance(item);
  }

  /** Removes an action from all tabs and from the storage. */
  end(item: Item, outcome: Outcome): void {
    const { error, sent, payloadCrc32, isNeedless } = outcome;
    // What follows from the action is stored first, in case the page is closed between the two.
    if (sent && item.isMessage()) {
      this.#keepOthersUnread(item, sent);
    }
    this.#updateLater(item, outcome);
    if (this.saved && item.chat) {
      this.saved.remove(item.action);
      this.#context.tabs.post("ended", {
        id: item.action.id,
        sent,
        payloadCrc32,
        isNeedless,
        failure: error && toFailure(error),
      });
    }
    this.#remove(item, outcome);
  }

  /** Removes an action from this tab. */
  endHere(item: Item, outcome: Outcome): void {
    this.#updateLater(item, outcome);
    this.#remove(item, outcome);
  }

  #keepsFailed(item: Item): boolean {
    return Boolean(item.isMessage() && item.chat && this.#context.options.keepFailed);
  }

  #remove(item: Item, outcome: Outcome): void {
    const queue = this.findQueue(item.action);
    this.messagesCount -= item.isMessage() && this.has(item) ? 1 : 0;
    this.#byId.delete(item.action.id);
    this.#setLeaveQuestion?.(this.#byId.size > 0);
    queue.remove(item);
    const { sent } = outcome;
    const stored = sent && item.localUrl && item.isMessage() && item.toMessage(this.#context.connection, sent);
    const keyArrival = stored ? item.chat?.keyed.bridge(stored, item.localUrl as string) : undefined;
    const cover = stored && item.takeCover();
    if (stored && cover) {
      this.#context.covers.keep(stored, cover);
    }
    item.release(keyArrival);
    if (item.isChange()) {
      if (outcome.error && this.#context.connection.state !== "stopped") {
        queue.pause.start(REFUSED_PAUSE_MS, () => this.#advanceQueue(queue));
      }
      void this.#endChange(item, outcome);
    } else if (item.isMessage()) {
      this.#endMessage(item, outcome, keyArrival);
    }
    this.#advanceQueue(queue);
  }

  /** keyArrival: of a private file. The program may read the message's URL as soon as its promise resolves. */
  #endMessage(item: MessageItem, outcome: Outcome, keyArrival: Promise<void> | undefined): void {
    const { connection, commands } = this.#context;
    const { sent } = outcome;
    if (sent && item.action.syncOnce) {
      commands.remember(sent);
    }
    if (sent && !item.found) {
      item.chat?.onAcknowledged(item.toMessage(connection, sent), item.isConfirmedBy(outcome.payloadCrc32));
    } else if (!sent) {
      item.chat?.store.hideOutgoing(item.action.clientMsgNo);
    }
    if (keyArrival) {
      void keyArrival.then(() => settle(item, outcome));
    } else {
      settle(item, outcome);
    }
  }

  async #endChange(item: ChangeItem, outcome: Outcome): Promise<void> {
    const { chat, action } = item;
    const isMade = !outcome.error && !outcome.isNeedless;
    chat.showChanges(this.findQueue(action).shownChanges, isMade ? action : undefined);
    if (!outcome.isNeedless || item.waiters.length > 0) {
      await chat.readResult(action);
    }
    settle(item, outcome);
  }

  /** Sending moves the read position, also past the messages that came while this one waited. */
  #keepOthersUnread(item: MessageItem, { messageSeq }: Sent): void {
    if (!item.chat || item.chat.isLive || !item.isLate || item.error) {
      return;
    }
    const { channelId, channelType, seenSeq, seen } = item.action;
    const queue = this.findQueue(item.action);
    const { changes } = queue;
    const readSeq = Math.max(seenSeq ?? 0, ...changes.map(({ action }) => action.body.seq ?? 0));
    // The acknowledgement may come before the sync that names the new epoch.
    const isRestored = seen && (messageSeq <= (seenSeq ?? 0) || seen.epoch !== item.chat.seen?.epoch);
    if (!isRestored && messageSeq <= queue.skipOwn(readSeq) + 1) {
      return;
    }
    const earlier = changes.find((each) => each.action.belowSeq && this.isMine(each) && !each.attempt);
    const unseen = earlier || item.chat.isMarkedUnread ? item.chat.skipped : undefined;
    const firstSeq = unseen?.firstSeq ?? queue.skipOwn(readSeq) + 1;
    item.chat.onSkipped(isRestored || seenSeq === undefined ? undefined : { firstSeq, lastSeq: messageSeq - 1 });
    const mark = earlier ?? this.create(channelId, channelType, { name: "unread", body: {} });
    const since = { seenSeq: readSeq || seenSeq, seen, unseenSinceMs: item.action.createdAtMs };
    Object.assign(mark.action, { belowSeq: messageSeq }, !earlier && since);
    this.put(mark);
    this.save(mark);
  }

  /** Adapts this tab's later actions that depend on the outcome. */
  #updateLater(item: Item, { sent, payloadCrc32, error }: Outcome): void {
    const queue = this.findQueue(item.action);
    if (sent) {
      queue.onStored(sent.messageSeq);
    }
    const hasFailed = error && this.#context.connection.state !== "stopped";
    if (item.isMessage() && (sent || hasFailed)) {
      for (const reply of queue.findReplies(item).filter((each) => this.isMine(each))) {
        this.completeQuote(reply, sent, item.isConfirmedBy(payloadCrc32) === false);
      }
    } else if (hasFailed) {
      // The next edit's version would otherwise fit a competing edit, and replace that unseen.
      const next = queue.changes.find((each) => this.isMine(each) && isNextEdit(item.action, each.action));
      if (next) {
        this.fail(next, error);
      }
    }
  }

  /** Gives a reply the seq of its original. A text that was discarded, or that a hook has rewritten, must not go out as a copy. */
  completeQuote(item: MessageItem, sent: Sent | undefined, isRewritten: boolean): void {
    const content = decode(item.action.payload);
    const reply = sent && { ...content.reply, message_id: sent.messageId, message_seq: sent.messageSeq };
    if (reply && isRewritten) {
      reply.payload = undefined;
    }
    item.action.payload = encode({ ...content, reply });
    item.action.quotedNo = undefined;
    this.save(item);
    // The reply goes out next. If its write waited and the page crashed, the next page would send another payload.
    this.#context.storage.flush();
    this.show(item);
  }
}

/** Resolves or rejects the promises of the program. */
export function settle(item: Item, { sent, error }: Outcome): void {
  for (const { resolve, reject } of item.waiters.splice(0)) {
    if (error) {
      reject(error);
    } else {
      resolve(sent);
    }
  }
}

export function fromFailure(failure: Failure): Error {
  const { code, status, text, sizes, reason } = failure;
  const error = typeof code === "number" ? new Refused(code, text) : new BackendError(text, status, code);
  return withCode(
    Object.assign(error, sizes && { sizes }, reason && { reason }),
    failure.errorCode ?? errorCode(error),
  );
}

function toFailure(error: Error): Failure {
  const common = { text: error.message, errorCode: errorCode(error) };
  if (error instanceof BackendError) {
    return { code: error.code, status: error.status, reason: error.reason, ...common };
  }
  return error instanceof Refused ? { code: error.code, sizes: error.sizes, ...common } : { code: 0, ...common };
}

function isNextEdit(first: Action, next: Action): boolean {
  if (first.name !== "edit" || next.name !== "edit") {
    return false;
  }
  return first.body.message_id === next.body.message_id && Number(next.body.version) > Number(first.body.version);
}

function describe(action: Action): ActionFailed["action"] {
  const { name, channelId, channelType } = action;
  const { payload, message_id: messageId } = action.name === "send" ? { payload: action.payload } : action.body;
  return { name, channelId, channelType, messageId, content: payload && decode(payload) };
}
