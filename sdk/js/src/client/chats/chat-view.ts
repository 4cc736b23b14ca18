/**
 * The messages of a chat as programs get them: with the user's own changes and the originals of their quotes, and
 * without what blocked users have written.
 */
import type { Message } from "../message.js";
import type { MessageStore } from "./message-store.js";
import { type Original, withOriginal } from "./originals.js";
import type { OwnChanges } from "./own-changes.js";

export class ChatView {
  #store: MessageStore;
  #changes: OwnChanges;
  #user: { readonly uid: string };
  #isHidden: (uid: string) => boolean;
  #withoutHiddenReactions = new WeakMap<Message, Message>();
  /** A reply stays the same object while its original does, so that pages need not draw it again. */
  #replies = new WeakMap<Message, { original: Original; shown: Message }>();

  constructor(
    store: MessageStore,
    changes: OwnChanges,
    user: { readonly uid: string },
    isHidden: (uid: string) => boolean,
  ) {
    this.#store = store;
    this.#changes = changes;
    this.#user = user;
    this.#isHidden = isHidden;
  }

  get messages(): Message[] {
    const { excerpt, newest, outgoing } = this.#store;
    return (excerpt?.messages ?? [...newest.messages, ...outgoing]).filter(this.isShown).map(this.show);
  }

  get pins(): Message[] {
    const { pins, shown } = this.#store;
    const others = this.#changes.hasMessageChanges ? shown.filter((each) => !pins.find(each.messageSeq)) : [];
    return [...pins.messages, ...others]
      .filter(this.isShown)
      .map(this.show)
      .filter((each) => each.isPinned)
      .sort((a, b) => a.messageSeq - b.messageSeq);
  }

  readonly isShown = ({ fromUid }: Message): boolean => !this.#isHidden(fromUid);

  /** Returns the first seq from this one on that is not that of a hidden message. */
  skipHidden(firstSeq: number): number {
    for (let seq = firstSeq; ; seq++) {
      const message = this.#store.find(seq);
      if (!message || this.isShown(message)) {
        return seq;
      }
    }
  }

  readonly show = (stored: Message): Message => {
    const message = this.#hideReactions(this.#changes.applyTo(stored, this.#user.uid));
    if (!message.reply) {
      return message;
    }
    const found = this.#store.findOriginal(message);
    const original = found && (this.isShown(found) ? this.#changes.applyTo(found, this.#user.uid) : null);
    let cached = this.#replies.get(message);
    if (!cached || cached.original !== original) {
      cached = { original, shown: withOriginal(message, original) };
      this.#replies.set(message, cached);
    }
    return cached.shown;
  };

  /** A reaction may be a short text. */
  #hideReactions(message: Message): Message {
    if (!message.reactions.some(({ uid }) => this.#isHidden(uid))) {
      return message;
    }
    const reactions = message.reactions.filter(({ uid }) => !this.#isHidden(uid));
    let shown = this.#withoutHiddenReactions.get(message);
    if (shown?.reactions.length !== reactions.length || shown.reactions.some((each, at) => each !== reactions[at])) {
      shown = { ...message, reactions };
      this.#withoutHiddenReactions.set(message, shown);
    }
    return shown;
  }
}
