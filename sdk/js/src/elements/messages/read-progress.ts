/**
 * The user's progress through a chat: where it opens, where the line "New messages" is, and what is marked as read.
 *
 * All of it follows from seqs. The unread count is no distance between them: it leaves out recalled messages and the
 * user's absences, and includes commands and the messages of blocked users.
 */
import { LIVE_TYPES } from "../../client/channel.js";
import type { Chat, Message, WukongClient } from "../../wukong-client.js";
import { findCurrent, findIndexFrom, findLastStored } from "./positions.js";

export class ReadProgress {
  #client: WukongClient;
  #chat: Chat;
  /** The user has seen or skipped the messages up to this seq. */
  #passedSeq = 0;
  /** Describes the last mark, so that one that fails is repeated only after a change. */
  #lastMark = "";

  constructor(client: WukongClient, chat: Chat) {
    this.#client = client;
    this.#chat = chat;
  }

  /** The unread messages that the user has not passed begin at this seq; 0 if there are none, and in a live room. */
  get unseenSeq(): number {
    const { unread, readSeq, skipped, isLoaded, type } = this.#chat;
    if (!isLoaded || LIVE_TYPES.includes(type)) {
      return 0;
    }
    if (skipped && this.#passedSeq < skipped.lastSeq) {
      return Math.max(this.#passedSeq + 1, skipped.firstSeq);
    }
    return unread > 0 ? Math.max(this.#passedSeq, readSeq) + 1 : 0;
  }

  /** The first of those messages that is loaded. The list must not scroll past it by itself. */
  get firstUnseen(): Message | undefined {
    return this.#findNews(this.unseenSeq);
  }

  /** Whether the unseen messages begin before the loaded ones. */
  get lacksUnseen(): boolean {
    return this.#isBeforeLoaded(this.unseenSeq);
  }

  /** The seq of the message below the line "New messages"; 0 if there is none. */
  get lineSeq(): number {
    const { skipped, firstUnreadSeq } = this.#chat;
    const findSeq = (seq: number) => (this.#isBeforeLoaded(seq) ? 0 : (this.#findNews(seq)?.messageSeq ?? 0));
    const skippedSeq = findSeq(skipped?.firstSeq ?? 0);
    return skippedSeq > 0 && skippedSeq <= (skipped?.lastSeq ?? 0) ? skippedSeq : findSeq(firstUnreadSeq);
  }

  /** Notes that the user has gone past the messages up to this seq. */
  pass(seq: number): void {
    this.#passedSeq = Math.max(this.#passedSeq, seq);
  }

  /** Notes that the user has gone to the end of the chat. */
  passAll(): void {
    this.pass(this.#newestSeq);
  }

  /** Forgets the seqs that no longer exist, as after the restore of a backup. */
  forgetLost(): void {
    this.#passedSeq = Math.min(this.#passedSeq, this.#newestSeq);
  }

  /**
   * Marks the chat as read up to the last message that the user sees.
   *
   * message: undefined if they see none. An empty chat is marked too, because its badge may count hidden messages.
   */
  onSeen(message: Message | undefined): void {
    const { state } = this.#client;
    const chat = this.#chat;
    // The chat may have dropped the message since the last drawing.
    const isCurrent = message ? findCurrent(chat.messages, message) : chat.messages.length === 0;
    if (!isCurrent || this.lacksUnseen) {
      return;
    }
    const seq = message?.messageSeq ?? 0;
    const isLast = !chat.hasNewer && message?.key === findLastStored(chat.messages)?.key;
    const isUnread = isLast ? chat.unread > 0 || chat.isMarkedUnread : chat.unread > 0 && seq > chat.readSeq;
    const mark = [message?.key, state === "connected", isLast && [chat.unread, chat.isMarkedUnread]].join();
    this.pass(seq);
    if (isUnread && mark !== this.#lastMark && state !== "stopped") {
      this.#lastMark = mark;
      const onMarked = () => {
        this.#lastMark = chat.unread === 0 && !chat.isMarkedUnread ? "" : this.#lastMark;
      };
      // Without a message, the mark also covers hidden ones after the last.
      chat.markRead(isLast ? undefined : message).then(onMarked, () => {});
    }
  }

  get #newestSeq(): number {
    const { lastMessage, messages } = this.#chat;
    return Math.max(lastMessage?.messageSeq ?? 0, findLastStored(messages)?.messageSeq ?? 0);
  }

  #isBeforeLoaded(seq: number): boolean {
    const { messages, hasOlder } = this.#chat;
    return seq > 0 && hasOlder && seq < (messages[0]?.messageSeq ?? 0);
  }

  /** Returns the first message from this seq on that another user has sent, and that still has its content. */
  #findNews(seq: number): Message | undefined {
    const { messages } = this.#chat;
    for (let index = seq > 0 ? findIndexFrom(messages, seq) : Infinity; index < messages.length; index++) {
      const message = messages[index] as Message;
      if (message.fromUid !== this.#client.uid && !message.isRemoved) {
        return message;
      }
    }
    return undefined;
  }
}
