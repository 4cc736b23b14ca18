/** The comparison of a program's events "message" and "command" with the messages that were sent to its user. */
import { ledger, readStoredMs } from "./ledger.mjs";
import { members } from "./members.mjs";
import { GROUPS, LIVE_ROOM } from "./world.mjs";

/** The events of a page, or of all clients of the bot. Ids order them, because seqs repeat after a restore. */
export class Events {
  #name;
  #uid;
  #oldIds;
  /** The program has made its first sync by this time. */
  #startedMs = Infinity;
  #ids = new Set();
  /** By chat, the id of its last message and that of its last command. */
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
  add({ chat, isCommand, messageSeq, messageId }) {
    const source = isCommand ? `${chat} commands` : chat;
    const id = BigInt(messageId);
    const fail = (text) => ledger.faults.add(`${this.#name}: ${source} has delivered ${messageSeq} (${id}) ${text}`);
    if (id <= this.#lastIds.get(source)) {
      fail(this.#ids.has(messageId) ? "twice" : "after a later one");
    }
    if (id <= this.#oldIds.get(source)) {
      fail("from before the start");
    }
    if (members.isMemberAt(this.#uid, chat, readStoredMs(messageId)) === false) {
      fail("from an absence");
    }
    this.#ids.add(messageId);
    this.#lastIds.set(source, id);
  }

  /** Yields a problem for each message that is due and has not come. findFirstSeq: of a chat's entry in the list. */
  *findMissed(chats, findFirstSeq = () => undefined) {
    for (const chat of chats) {
      const isDeleted = ledger.deletedChats.has(`${this.#uid} ${chat}`);
      const firstSeq = isDeleted ? (findFirstSeq(chat) ?? Infinity) : 0;
      for (const row of ledger.listMessages(chat, this.#uid)) {
        const isOthers = ledger.findSender(row)?.name !== this.#name;
        const isBlocked = GROUPS.includes(chat) && ledger.blocks.has(`${this.#uid} ${row.from_uid}`);
        if (row.message_seq >= firstSeq && isOthers && !isBlocked && this.#lacks(chat, row.message_idstr)) {
          yield `${chat} has not delivered ${row.message_seq} (${row.message_idstr})`;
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
    const endsWithMembership = chat === LIVE_ROOM || ledger.groupsWithHiddenHistory.has(chat);
    const isOutOfReach = endsWithMembership && members.mayHaveLeftSince(this.#uid, chat, storedMs);
    return isNew && members.isMemberAt(this.#uid, chat, storedMs) && !isOutOfReach && !this.#ids.has(messageId);
  }
}
