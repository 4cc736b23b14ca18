/**
 * A chat's entry in the list, and what has happened since the server made it.
 *
 * The entry itself never changes, because its tag must describe it. Later messages are counted beside it until a newer
 * entry contains them.
 */
import type { Entry } from "../answers.js";
import type { Message } from "../message.js";
import type { MessageStore } from "./message-store.js";
import type { ChangedEntry, OwnChanges } from "./own-changes.js";

/** As the server, the count leaves out only this many messages of blocked users. */
const HIDDEN_LIMIT_COUNT = 1_000;

export class ChatEntry {
  /** Undefined while the chat is not in the user's list. */
  server: Entry | undefined;
  /** Instead of `server`: the entry of a chat that has messages for the user, but is not in their list. */
  unlisted: Entry | undefined;
  /** The last message of the entry if the server has cut it short. The store has only whole messages. */
  preview: Message | undefined;
  /** Also set for an entry that the back end hides. Empty if the next sync must replace or drop the entry. */
  tag: string | undefined;
  /** The seq before the first message that this client has delivered: the read position of a chat without an entry. */
  beginSeq: number | undefined;
  #store: MessageStore;
  #changes: OwnChanges;
  /** The user has sent this message, or has read a live room up to it. */
  #ownSeq = 0;
  /** The messages of blocked users that are newer than the entry. */
  #hiddenSeqs: number[] = [];

  constructor(store: MessageStore, changes: OwnChanges) {
    this.#store = store;
    this.#changes = changes;
  }

  /** The user is a former member, who can only fetch the last messages that were sent to them. */
  get hasLeft(): boolean {
    return this.unlisted !== undefined && isLeft(this.unlisted);
  }

  /** The entry with the user's changes. */
  get current(): ChangedEntry {
    const { ofEntry } = this.#changes;
    return ofEntry ? { ...this.server, ...ofEntry } : (this.server ?? {});
  }

  get readSeq(): number {
    // A chat without an entry does not count deleted messages either.
    const firstReadSeq = Math.max(this.beginSeq ?? 0, this.#store.stamp.firstSeq - 1);
    const { read_seq: serverSeq = firstReadSeq, last_seq: lastSeq = 0 } = this.server ?? {};
    // Sending moves the read position.
    return Math.max(serverSeq, this.current.read_seq ?? 0, this.#ownSeq > lastSeq ? this.#ownSeq : 0);
  }

  get unread(): number {
    const { position = 0 } = this.#store;
    const { unread = 0, last_seq: lastSeq = this.beginSeq ?? position } = this.server ?? {};
    // The difference alone would also count the messages from while the user was no member.
    const unreadInEntry = Math.min(unread, Math.max(lastSeq - this.readSeq, 0));
    const countedSeq = Math.max(lastSeq, this.readSeq);
    const hiddenCount = this.#hiddenSeqs.filter((seq) => seq > countedSeq).length;
    return unreadInEntry + Math.max(position - countedSeq - hiddenCount, 0);
  }

  onMessage(seq: number, isOwn: boolean, isHidden: boolean): void {
    this.beginSeq ??= seq - 1;
    if (isOwn) {
      this.#ownSeq = seq;
    } else if (isHidden) {
      const later = this.#hiddenSeqs.filter((each) => each > (this.server?.last_seq ?? 0) && each !== seq);
      this.#hiddenSeqs = [...later, seq].slice(-HIDDEN_LIMIT_COUNT);
    }
  }

  /** No later entry will have this read position. */
  onReadWithoutEntry(seq: number): void {
    this.#ownSeq = Math.max(this.#ownSeq, seq);
  }

  clear(): void {
    this.server = this.unlisted = undefined;
    this.preview = undefined;
    this.tag = undefined;
    this.forgetLaterEvents();
  }

  forgetLaterEvents(): void {
    this.beginSeq = undefined;
    this.#changes.forget(() => true);
    this.#ownSeq = 0;
    this.#hiddenSeqs = [];
  }
}

/** Only the entry of a chat that the user has left has no cursor. */
export function isLeft({ unlisted, cursor }: Entry): boolean {
  return Boolean(unlisted) && !cursor;
}
