/**
 * The messages of a chat as programs get them: with the user's own changes, the growing texts of streams and the
 * originals of their quotes, with the present URLs of their files, and without expired ones and those of blocked users.
 */

import { findLast } from "../arrays.js";
import type { Context } from "../context.js";
import type { KeyedMessages } from "../files/keyed-messages.js";
import type { Message } from "../message.js";
import { countLargeBytes } from "../payload.js";
import type { ChatEntry } from "./chat-entry.js";
import type { Expiries } from "./expiries.js";
import type { MessageStore } from "./message-store.js";
import { type Original, withOriginal } from "./originals.js";
import type { OwnChanges } from "./own-changes.js";
import type { StreamTexts } from "./stream-texts.js";

/**
 * A chat looks for messages to show among this many of its newest ones. The limit is in seqs, so that all devices find
 * the same last message, however much of the history each of them has.
 */
const LOOK_BACK_COUNT = 500;
/** It also ends its search when hidden messages have this size, or a blocked member could make it read 300 MiB. */
const LOOK_BACK_BYTES = 2 * 1024 * 1024;
/** The client estimates the time of a message that is not stored. */
const CLOCK_ERROR_S = 1;

/** What a view needs of its chat. */
interface ViewedChat {
  readonly store: MessageStore;
  readonly entry: ChatEntry;
  readonly changes: OwnChanges;
  readonly streams: StreamTexts;
  readonly keyed: KeyedMessages;
  readonly expiries: Expiries;
}

type ViewContext = Pick<Context, "connection" | "covers">;

export class ChatView {
  #store: MessageStore;
  #changes: OwnChanges;
  #entry: ChatEntry;
  #streams: StreamTexts;
  #keyed: KeyedMessages;
  #expiries: Expiries;
  #context: ViewContext;
  #isHidden: (uid: string) => boolean;
  #withoutHiddenReactions = new WeakMap<Message, Message>();
  /** A reply stays the same object while its original does, so that pages need not draw it again. */
  #replies = new WeakMap<Message, { original: Original; shown: Message }>();

  constructor(
    { store, entry, changes, streams, keyed, expiries }: ViewedChat,
    context: ViewContext,
    isHidden: (uid: string) => boolean,
  ) {
    this.#store = store;
    this.#changes = changes;
    this.#entry = entry;
    this.#streams = streams;
    this.#keyed = keyed;
    this.#expiries = expiries;
    this.#context = context;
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

  get lastMessage(): Message | undefined {
    const oldestSeq = this.#lookBackSeq;
    const stored = this.#findLast((each) => each.messageSeq >= oldestSeq && this.isShown(each));
    const last = findLast(this.#store.outgoing, (own) => !(stored && hasOvertaken(stored, own))) ?? stored;
    return last && this.show(last);
  }

  /** The time of the newest message on the server, even if that is hidden. */
  get newestTimestamp(): number | undefined {
    return this.#findLast(() => true)?.timestamp;
  }

  get #lookBackSeq(): number {
    return (this.#store.position ?? 0) - LOOK_BACK_COUNT + 1;
  }

  #findLast(isWanted: (message: Message) => boolean): Message | undefined {
    const { preview } = this.#entry;
    const stored = findLast(this.#store.newest.messages, isWanted);
    return preview && isWanted(preview) && preview.messageSeq > (stored?.messageSeq ?? 0) ? preview : stored;
  }

  /**
   * Whether hidden messages leave fewer than `count` to show, while the server has older ones within the limit.
   *
   * preview: also counts, for a chat that shows only its last message.
   */
  needsOlder(count: number, preview?: Message): boolean {
    const { messages, firstSeq, hasOlder } = this.#store.newest;
    const { server } = this.#entry;
    const known = preview?.messageSeq === firstSeq - 1 ? [preview, ...messages] : messages;
    const isShort = known.filter(this.isShown).length < Math.min(count, known.length);
    const isWithinSeqs = isShort && hasOlder && firstSeq > Math.max(server?.first_seq ?? 1, this.#lookBackSeq);
    return isWithinSeqs && countLargeBytes(messages.filter((each) => !this.isShown(each))) < LOOK_BACK_BYTES;
  }

  /** Whether all of the newest messages are hidden, while older ones that the chat has not read are unread. */
  get hidesUnread(): boolean {
    const { excerpt, newest } = this.#store;
    const isBlank = this.#findLast(() => true) !== undefined && !this.#findLast(this.isShown);
    return isBlank && !excerpt && newest.hasOlder && newest.firstSeq > this.#entry.readSeq + 1;
  }

  readonly isShown = (message: Message): boolean =>
    !this.#isHidden(message.fromUid) && !this.#expiries.hasExpired(message);

  /** Returns the first seq from this one on that is not that of a hidden message. */
  skipHidden(firstSeq: number): number {
    for (let seq = firstSeq; ; seq++) {
      const message = this.#store.find(seq);
      if (!message || this.isShown(message)) {
        return seq;
      }
    }
  }

  readonly show = (stored: Message): Message =>
    this.#keyed.show(this.#withQuote(this.hideReactions(this.#withLocalCover(this.#withGuesses(stored)))));

  #withQuote(message: Message): Message {
    if (!message.reply) {
      return message;
    }
    const found = this.#store.findOriginal(message);
    const original = found && (this.isShown(found) ? this.#withGuesses(found) : null);
    let cached = this.#replies.get(message);
    if (!cached || cached.original !== original) {
      cached = { original, shown: withOriginal(message, original) };
      this.#replies.set(message, cached);
    }
    return cached.shown;
  }

  #withLocalCover(message: Message): Message {
    return this.#context.covers.show(message, this.#context.connection.uid);
  }

  #withGuesses(message: Message): Message {
    return this.#changes.applyTo(this.#streams.applyTo(message), this.#context.connection.uid);
  }

  /** Removes the reactions of blocked users, because a reaction may be a short text. */
  hideReactions(message: Message): Message {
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

/** Whether a stored message was written after an own one that waits or has failed. */
function hasOvertaken(stored: Message, own: Message): boolean {
  // The user's messages keep their order, so those that are stored while this one waits were written before it.
  if (!own.seen || (own.isSending && stored.fromUid === own.fromUid)) {
    return false;
  }
  const { seq = Infinity, timestamp = own.timestamp } = own.seen;
  // After a restore, a new message may have a seq that the user has seen.
  const isUnseen = stored.messageSeq > seq || stored.timestamp > timestamp;
  return isUnseen && stored.timestamp >= own.timestamp - CLOCK_ERROR_S;
}
