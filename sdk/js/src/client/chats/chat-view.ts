/** The messages of a chat as programs get them: with the user's own changes, and with the originals of their quotes. */
import type { Message } from "../message.js";
import type { MessageStore } from "./message-store.js";
import { type Original, withOriginal } from "./originals.js";
import type { OwnChanges } from "./own-changes.js";

export class ChatView {
  #store: MessageStore;
  #changes: OwnChanges;
  #user: { readonly uid: string };
  /** A reply stays the same object while its original does, so that pages need not draw it again. */
  #replies = new WeakMap<Message, { original: Original; shown: Message }>();

  constructor(store: MessageStore, changes: OwnChanges, user: { readonly uid: string }) {
    this.#store = store;
    this.#changes = changes;
    this.#user = user;
  }

  get messages(): Message[] {
    const { excerpt, newest, outgoing } = this.#store;
    return (excerpt?.messages ?? [...newest.messages, ...outgoing]).map(this.show);
  }

  get pins(): Message[] {
    const { pins, shown } = this.#store;
    const others = this.#changes.hasMessageChanges ? shown.filter((each) => !pins.find(each.messageSeq)) : [];
    return [...pins.messages, ...others]
      .map(this.show)
      .filter((each) => each.isPinned)
      .sort((a, b) => a.messageSeq - b.messageSeq);
  }

  readonly show = (stored: Message): Message => {
    const message = this.#changes.applyTo(stored, this.#user.uid);
    if (!message.reply) {
      return message;
    }
    const found = this.#store.findOriginal(message);
    const original = found && this.#changes.applyTo(found, this.#user.uid);
    let cached = this.#replies.get(message);
    if (!cached || cached.original !== original) {
      cached = { original, shown: withOriginal(message, original) };
      this.#replies.set(message, cached);
    }
    return cached.shown;
  };
}
