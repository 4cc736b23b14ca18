/**
 * The messages that replies quote.
 *
 * The sender of a reply can write any copy into it, and a copy outlives edits and erasures. So a quote shows only the
 * original. Originals outside the chat's messages are kept here, and the chat's changes reach them too.
 */
import { isOfBot, type Reply } from "../content.js";
import type { Message } from "../message.js";

/** null: the user cannot see such a message. undefined: it has not been read. */
export type Original = Message | null | undefined;

/** Returns the seq of the message that this one quotes; 0 if there can be none. */
export function findQuotedSeq({ reply, messageSeq }: Message): number {
  return reply && reply.messageSeq < (messageSeq || Infinity) ? reply.messageSeq : 0;
}

/** Returns the message with its quote taken from the original. */
export function withOriginal(message: Message, original: Original): Message {
  const { reply } = message;
  if (!reply || original === undefined || !(reply.state || original)) {
    return message;
  }
  // The id differs if the reply was forwarded from another chat, or a backup was restored.
  if (!original || original.isCommand || (reply.messageId && reply.messageId !== original.messageId)) {
    return { ...message, reply: { ...reply, state: "missing" } };
  }
  const { messageId, messageSeq, fromUid, text, image, file, isRemoved, isCut } = original;
  const quote: Reply = { messageId, messageSeq, fromUid, text, image, file, state: isRemoved ? "removed" : "found" };
  return { ...message, reply: { ...quote, ...(isOfBot(original) && { isBot: true }), ...(isCut && { isCut }) } };
}

export class Originals {
  #bySeq = new Map<number, Message | null>();

  find(seq: number): Original {
    return this.#bySeq.get(seq);
  }

  /** Takes what a read of these seqs has returned. */
  add(seqs: readonly number[], messages: readonly Message[]): void {
    for (const seq of seqs) {
      this.#bySeq.set(seq, messages.find((each) => each.messageSeq === seq) ?? null);
    }
  }

  /** Takes a new state of a message. Returns whether it is one of the originals. */
  update(message: Message): boolean {
    const old = this.#bySeq.get(message.messageSeq);
    // A preview replaces a whole message only if that is outdated.
    const neededVersion = old ? old.version + Number(Boolean(message.isCut && !old.isCut)) : 0;
    const isNewer = old !== undefined && message.version >= neededVersion;
    if (isNewer) {
      this.#bySeq.set(message.messageSeq, message);
    }
    return isNewer;
  }

  /** Notes that messages no longer exist. Returns whether it had any of them. */
  remove(isRemoved: (seq: number) => boolean): boolean {
    const seqs = [...this.#bySeq].flatMap(([seq, message]) => (message && isRemoved(seq) ? seq : []));
    this.add(seqs, []);
    return seqs.length > 0;
  }

  /** Drops originals, which are read again if a reply needs them. Returns whether it had any of them. */
  forget(isDropped: (seq: number, message: Message | null) => boolean): boolean {
    const count = this.#bySeq.size;
    this.#bySeq = new Map([...this.#bySeq].filter(([seq, message]) => !isDropped(seq, message)));
    return this.#bySeq.size < count;
  }
}
