/**
 * The user's changes that a chat shows before the server's answers contain them.
 *
 * Entries and stored messages stay as the server has sent them, so a change that fails leaves no trace.
 */
import type { Entry } from "../answers.js";
import { createMessage, type Message } from "../message.js";
import { type Change, findSubject } from "../outbox/action.js";
import { decode } from "../payload.js";

/** An entry with the user's changes. Only a thread has `following`. */
export type ChangedEntry = Partial<Entry> & { deleted?: boolean; following?: boolean };

interface Confirmed {
  change: Change;
  /** The number of the last sync that began before the server confirmed the change. */
  afterSync: number;
}

export class OwnChanges {
  /** The call for a change of the entry is under way. The chat syncs when it ends. */
  isCalling = false;
  #waiting: readonly Change[] = [];
  /** By subject, oldest first. */
  #confirmed = new Map<string, Confirmed>();
  #ofEntry: ChangedEntry | undefined;
  #byMessageId = new Map<string, Change[]>();
  #shown = new WeakMap<Message, Message>();

  /** The fields of the entry that the changes set; undefined if there are none. */
  get ofEntry(): ChangedEntry | undefined {
    return this.#ofEntry;
  }

  get hasMessageChanges(): boolean {
    return this.#byMessageId.size > 0;
  }

  /** The confirmed changes of messages. A read of the chat that begins now contains them. */
  get confirmedInMessages(): Change[] {
    return [...this.#confirmed.values()].map(({ change }) => change).filter(({ body }) => body.message_id);
  }

  /** Takes the chat's changes that are in the outbox, in their order. */
  setWaiting(changes: readonly Change[]): void {
    this.#waiting = changes;
    this.#update();
  }

  confirm(change: Change, afterSync: number): void {
    this.#confirmed.delete(findSubject(change));
    this.#confirmed.set(findSubject(change), { change, afterSync });
    this.#update();
  }

  /** Forgets the confirmed changes that the chat has read from the server. Returns whether there were any. */
  forget(isRead: (change: Change, afterSync: number) => boolean): boolean {
    const read = [...this.#confirmed].filter(([, { change, afterSync }]) => isRead(change, afterSync));
    for (const [subject] of read) {
      this.#confirmed.delete(subject);
    }
    if (read.length > 0) {
      this.#update();
    }
    return read.length > 0;
  }

  /** Returns the message as it will be after the changes. uid: the user. */
  applyTo(message: Message, uid: string): Message {
    const changes = this.#byMessageId.get(message.messageId);
    if (!changes) {
      return message;
    }
    const changed = { ...message };
    for (const change of changes) {
      Object.assign(changed, findNewFields(changed, change, uid));
    }
    const isChanging = changes.some((change) => this.#waiting.includes(change));
    const shown = this.#shown.get(message) ?? createMessage({ ...changed, ...(isChanging && { isChanging }) });
    this.#shown.set(message, shown);
    return shown;
  }

  #update(): void {
    this.#ofEntry = undefined;
    this.#byMessageId = new Map();
    this.#shown = new WeakMap();
    for (const change of [...[...this.#confirmed.values()].map((each) => each.change), ...this.#waiting]) {
      const id = change.body.message_id;
      if (id) {
        this.#byMessageId.set(id, [...(this.#byMessageId.get(id) ?? []), change]);
      } else {
        this.#ofEntry = Object.assign(this.#ofEntry ?? {}, findEntryFields(change));
      }
    }
  }
}

function findEntryFields({ name, body }: Change): ChangedEntry {
  if (name === "read") {
    return { read_seq: body.seq ?? 0, marked_unread: false };
  }
  if (name === "follow" || name === "unfollow") {
    return { following: name === "follow" };
  }
  return name === "unread" ? { marked_unread: true } : body;
}

function findNewFields(message: Message, { name, body }: Change, uid: string): Partial<Message> {
  const { reactions, version, isRemoved } = message;
  const { emoji, payload = "" } = body;
  if (isRemoved) {
    return {};
  }
  switch (name) {
    case "edit":
      // A later version is the result of this edit, or makes it fail.
      return version > Number(body.version) ? {} : { content: decode(payload), version: Number(body.version) + 1 };
    case "recall":
      return { content: { type: 0 }, streamed: undefined, version: version + 1, isRemoved: true, revoker: uid };
    case "react":
      return reactions.some((each) => each.uid === uid && each.emoji === emoji)
        ? {}
        : { reactions: [...reactions.filter((each) => each.uid !== uid), ...(emoji ? [{ uid, emoji }] : [])] };
    case "pin":
    case "unpin":
      return { isPinned: name === "pin" };
    default:
      // A tab of a later version may announce other changes.
      return {};
  }
}
