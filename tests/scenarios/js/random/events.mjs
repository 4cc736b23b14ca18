/** The comparison of a program's events "message", "update" and "command" with the messages that were sent to its user. */
import { ledger, readStoredMs } from "./ledger.mjs";
import { members } from "./members.mjs";
import { homeOf, isInGroup, LIVE_ROOM, rootIdOf, toChat, withThreads } from "./world.mjs";

/** The events of a page, or of all clients of the bot. Ids order them, because seqs repeat after a restore. */
export class Events {
  #name;
  #uid;
  #oldIds;
  /** The program has made its first sync by this time. */
  #startedMs = Infinity;
  /** By id, each message that has come, with its last event from the present client. */
  #delivered = new Map();
  /** By chat, the ids of its last message, command and reply, and by thread that of its last reply. */
  #lastIds = new Map();

  /** oldIds: the result of the ledger's `readLastIds` before the start. Empty if the program may get older messages. */
  constructor(name, uid, oldIds = new Map()) {
    this.#name = name;
    this.#uid = uid;
    this.#oldIds = oldIds;
  }

  get hasStarted() {
    return this.#startedMs < Infinity;
  }

  onStarted() {
    this.#startedMs = Math.min(this.#startedMs, Date.now());
  }

  /** Takes an event from `listen` in screen.mjs, and notes a fault if it must not come. */
  add(event) {
    if (event.name !== "update") {
      this.#addMessage(event);
    } else if (this.#delivered.has(event.messageId)) {
      this.#delivered.set(event.messageId, event);
    }
  }

  #addMessage(event) {
    const { name, channelId, channelType, messageSeq, messageId } = event;
    const chat = toChat(channelId, channelType);
    const source = name === "command" ? `${chat} commands` : chat;
    // The unread replies from before the start come thread by thread.
    const isNewReply = rootIdOf(chat) && readStoredMs(messageId) > this.#startedMs;
    const orders = isNewReply ? [source, `${homeOf(chat)} replies`] : [source];
    const id = BigInt(messageId);
    const fail = (text) => ledger.faults.add(`${this.#name}: ${source} has delivered ${messageSeq} (${id}) ${text}`);
    if (orders.some((each) => id <= this.#lastIds.get(each))) {
      fail(this.#delivered.has(messageId) ? "twice" : "after a later one");
    }
    if (id <= this.#oldIds.get(source)) {
      fail("from before the start");
    }
    if (members.isMemberAt(this.#uid, homeOf(chat), readStoredMs(messageId)) === false) {
      fail("from an absence");
    }
    this.#delivered.set(messageId, event);
    for (const each of orders) {
      this.#lastIds.set(each, id);
    }
  }

  /** The next client reports no changes of the replies that this one has delivered. */
  onStopped() {
    this.#delivered = new Map([...this.#delivered.keys()].map((id) => [id, undefined]));
  }

  /** The program has not finished with the last reply that it has got, so that one is due again. */
  takeBack({ channelId, channelType, messageId }) {
    const chat = toChat(channelId, channelType);
    this.#delivered.delete(messageId);
    for (const each of [chat, `${homeOf(chat)} replies`].filter(
      (order) => this.#lastIds.get(order) === BigInt(messageId),
    )) {
      this.#lastIds.set(each, BigInt(messageId) - 1n);
    }
  }

  /** Yields a problem for each message that is due and has not come. findFirstSeq: of a chat's entry or a thread's summary. */
  *findMissed(chats, findFirstSeq = () => undefined) {
    for (const chat of withThreads(this.#uid, chats)) {
      const isDeleted = ledger.deletedChats.has(`${this.#uid} ${homeOf(chat)}`);
      const firstSeq = isDeleted ? (findFirstSeq(chat) ?? Infinity) : 0;
      for (const row of ledger.listMessages(chat, this.#uid)) {
        const isOthers = ledger.findSender(row)?.name !== this.#name;
        const isBlocked = isInGroup(chat) && ledger.blocks.has(`${this.#uid} ${row.from_uid}`);
        const isDue = row.message_seq >= firstSeq && isOthers && !isBlocked;
        if (isDue && this.#lacks(chat, row.message_idstr)) {
          yield `${chat} has not delivered ${row.message_seq} (${row.message_idstr})`;
        } else if (isDue && rootIdOf(chat) && this.#lacksUpdate(chat, row)) {
          yield `${chat} has not reported the last change of ${row.message_seq} (${row.message_idstr})`;
        }
      }
      for (const id of ledger.listCommands(chat, this.#uid).filter((each) => this.#lacks(chat, each))) {
        yield `${chat} has not delivered the command ${id}`;
      }
    }
  }

  #lacks(chat, messageId) {
    const storedMs = readStoredMs(messageId);
    const isNew = storedMs > this.#startedMs && ledger.isOfPresentData(messageId);
    const home = homeOf(chat);
    const endsWithMembership = chat === LIVE_ROOM || ledger.groupsWithHiddenHistory.has(home);
    // A thread exists for a user if its root does.
    const sinceMs = readStoredMs(rootIdOf(chat) ?? messageId);
    const isOutOfReach = endsWithMembership && members.mayHaveLeftSince(this.#uid, home, sinceMs);
    return isNew && members.isMemberAt(this.#uid, home, storedMs) && !isOutOfReach && !this.#delivered.has(messageId);
  }

  /** A former member gets no changes. */
  #lacksUpdate(thread, row) {
    const event = this.#delivered.get(row.message_idstr);
    const isBehind = event && (event.version < Number(row.version ?? 0) || (event.isStreaming && row.end));
    const hasStayed = !members.mayHaveLeftSince(this.#uid, homeOf(thread), readStoredMs(rootIdOf(thread)));
    return isBehind && hasStayed && ledger.isOfPresentData(row.message_idstr);
  }
}
