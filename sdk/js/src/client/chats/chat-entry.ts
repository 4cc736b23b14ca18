/**
 * A chat's entry in the list, and what has happened since the server made it.
 *
 * The entry itself never changes, because its tag must describe it. Later messages and the user's own changes are kept
 * beside it until a newer entry contains them.
 */
import type { ChatSwitches, Entry } from "../answers.js";
import type { Bodies, BodyInChat, CallName } from "../calls.js";
import type { Context } from "../context.js";
import type { Message } from "../message.js";
import { sleep, TaskQueue } from "../util.js";
import type { MessageStore } from "./message-store.js";

/** Pages mark a chat whenever it has unread messages, so without a pause a failing call would repeat at full speed. */
const FAILED_CHANGE_PAUSE_MS = 1_000;

/** The fields that the user can change. */
type Change = Partial<Pick<Entry, "read_seq" | "marked_unread" | keyof ChatSwitches>>;

/** What an entry needs of its chat. */
export interface EntryChat {
  readonly store: MessageStore;
  toBody<Name extends CallName>(fields: BodyInChat<Name>): Bodies[Name];
  render(): void;
  /** Reads the entry, and then what the chat needs. */
  sync(): Promise<void>;
}

export class ChatEntry {
  /** Undefined while the chat is not in the user's list. */
  server: Entry | undefined;
  /** The last message of the entry if the server has cut it short. The store has only whole messages. */
  preview: Message | undefined;
  /** Also set for an entry that the back end hides. Empty if the next sync must replace or drop the entry. */
  tag: string | undefined;
  /** The seq before the first message that this client has delivered: the read position of a chat without an entry. */
  beginSeq: number | undefined;
  /** Changes that wait for the server's answer. */
  pending: Set<Change> = new Set();
  #chat: EntryChat;
  #context: Context;
  #queue = new TaskQueue();
  /** A change whose call has not started, so that later changes of its kind can share it. */
  #waiting: { name: CallName; body: object; change: Change; done: Promise<void> } | undefined;
  #confirmed: Change | undefined;
  /** The number of the last sync that began before a change was confirmed. */
  #confirmedAfterSync = 0;
  #ownSeq = 0;

  constructor(chat: EntryChat, context: Context) {
    this.#chat = chat;
    this.#context = context;
  }

  /** The entry with the user's changes. */
  get current(): Partial<Entry> {
    const isChanged = this.#confirmed || this.pending.size > 0;
    return isChanged ? Object.assign({}, this.server, this.#confirmed, ...this.pending) : (this.server ?? {});
  }

  get readSeq(): number {
    const { read_seq: serverSeq = this.beginSeq ?? 0, last_seq: lastSeq = 0 } = this.server ?? {};
    // Sending moves the read position.
    return Math.max(serverSeq, this.current.read_seq ?? 0, this.#ownSeq > lastSeq ? this.#ownSeq : 0);
  }

  get unread(): number {
    const { position = 0 } = this.#chat.store;
    const { unread = 0, last_seq: lastSeq = this.beginSeq ?? position } = this.server ?? {};
    // The difference alone would also count the messages from while the user was no member.
    const unreadInEntry = Math.min(unread, Math.max(lastSeq - this.readSeq, 0));
    return unreadInEntry + Math.max(position - Math.max(lastSeq, this.readSeq), 0);
  }

  onMessage(seq: number, isOwn: boolean): void {
    this.beginSeq ??= seq - 1;
    if (isOwn) {
      this.#ownSeq = seq;
    }
  }

  /** Forgets the changes that this sync has seen. */
  onSynced(syncNumber: number): void {
    if (this.#confirmed && syncNumber > this.#confirmedAfterSync) {
      this.#confirmed = undefined;
      this.#chat.render();
    }
  }

  clear(): void {
    this.server = undefined;
    this.preview = undefined;
    this.tag = undefined;
    this.beginSeq = undefined;
    this.#confirmed = undefined;
    this.#ownSeq = 0;
  }

  /** Shows a change at once, and takes it back if its call fails. The calls keep their order. */
  change<Name extends CallName>(name: Name, body: BodyInChat<Name>, change: Change): Promise<void> {
    const before = JSON.stringify(this.current);
    if (this.#waiting?.name === name) {
      Object.assign(this.#waiting.body, body);
      Object.assign(this.#waiting.change, change);
    } else {
      this.#waiting = { name, body, change, done: this.#queue.run(() => this.#send(name, body, change)) };
      this.pending.add(change);
    }
    // Pages mark a chat while they draw it, so a mark without an effect must not cause another drawing.
    if (JSON.stringify(this.current) !== before) {
      this.#chat.render();
    }
    return this.#waiting.done;
  }

  async #send<Name extends CallName>(name: Name, body: BodyInChat<Name>, change: Change): Promise<void> {
    const { calls, background } = this.#context;
    if (this.#waiting?.change === change) {
      this.#waiting = undefined;
    }
    try {
      await calls.call(name, this.#chat.toBody(body));
      this.#confirmed = { ...this.#confirmed, ...change };
      this.#confirmedAfterSync = background.syncsCount;
    } catch (error) {
      void this.#queue.run(() => sleep(FAILED_CHANGE_PAUSE_MS));
      this.#chat.render();
      throw error;
    } finally {
      this.pending.delete(change);
      // An entry without a cursor comes from `conversations`, which would read the whole list.
      if (this.server?.cursor) {
        void this.#chat.sync();
      }
    }
  }
}
