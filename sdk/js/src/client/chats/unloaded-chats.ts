/**
 * The user's chats whose entries the client does not have, and the number of their unread messages.
 *
 * A full sync answers with one page of entries. Each other chat is then in one of three groups:
 *
 * - *pending*: within the limit of the list. The answer has its id, and the client reads its entry in the background.
 * - *reserve*: beyond the limit, with an id from an answer to `loadMore`. A later `loadMore` makes it pending.
 * - *unlisted*: beyond the limit. The server has only counted it.
 *
 * Invariant: `unread`, plus the unread messages of the chats that have an entry, is the user's total as of the last
 * full sync, corrected by the entries that have come since.
 *
 * This class makes no call and has no timer.
 */
import type { SyncAnswer } from "../answers.js";

/** A chat as the field `rest` of `sync` lists it: channel id, channel type and last seq. */
export type ChatId = NonNullable<SyncAnswer["rest"]>[number];

/** Keeps the ids of a page within the server's limit for a body. */
const PAGE_LIMIT_CHARS = 50_000;

/** Returns the first of these chats, as many as one sync by id may name. */
export function takeIds<Chat>(chats: Chat[], limitCount: number, readId: (chat: Chat) => string): Chat[] {
  let charsCount = 0;
  return chats.slice(0, limitCount).filter((chat, index) => {
    charsCount += readId(chat).length;
    return index === 0 || charsCount < PAGE_LIMIT_CHARS;
  });
}

export class UnloadedChats<Chat> {
  readonly pending = new Set<Chat>();
  #reserve: ChatId[] = [];
  #lacksIds = false;
  #hasUnlisted = false;
  #isTotalUsable = true;
  #unreadWithId = 0;
  #unreadUnlisted = 0;

  /** The ids of the pending chats did not all fit into the answer, so another full sync has to follow. */
  get lacksIds(): boolean {
    return this.#lacksIds;
  }

  get hasReserve(): boolean {
    return this.#reserve.length > 0;
  }

  get hasUnlisted(): boolean {
    return this.#hasUnlisted;
  }

  /** The unread messages of all three groups, without muted chats. */
  get unread(): number {
    if (!this.#isTotalUsable) {
      return 0;
    }
    const hasIds = this.pending.size > 0 || this.hasReserve;
    return Math.max(this.#unreadUnlisted + (hasIds ? this.#unreadWithId : 0), 0);
  }

  /** Unlike `unread`, this also holds while the outdated entries of pending chats count more than the server does. */
  get hasUnread(): boolean {
    return this.unread > 0 || (this.#isTotalUsable && this.#unreadUnlisted > 0);
  }

  /** Takes the count that an earlier start has stored. */
  restore(unread: number): void {
    this.#unreadUnlisted = unread;
  }

  /**
   * Starts anew from the answer of a full sync. The caller then adds the pending chats.
   *
   * reserve: set only if the sync was for `loadMore`, which asks for the longest list that the server allows.
   */
  reset({ more = false, beyond, unread_beyond }: Partial<SyncAnswer>, reserve?: ChatId[]): void {
    this.pending.clear();
    this.#reserve = reserve ?? [];
    this.#lacksIds = more && !reserve;
    this.#hasUnlisted = Boolean(beyond) || (more && reserve !== undefined);
    this.#unreadUnlisted = unread_beyond ?? 0;
  }

  /** total: the server's count over all chats, if it has sent one. loaded: the count of the chats with an entry. */
  setUnreadTotal(total: number | undefined, loaded: number): void {
    this.#unreadWithId = total === undefined ? 0 : total - this.#unreadUnlisted - loaded;
  }

  /** The server's total includes the chats that the back end hides, so it is not shown once there is such a chat. */
  onHiddenChat(): void {
    this.#isTotalUsable = false;
  }

  /** Removes the first chats from the reserve, and returns them. */
  takeReserve(count: number): ChatId[] {
    return this.#reserve.splice(0, count);
  }

  /** A chat has dropped out of the list, but keeps its entry. Otherwise its messages would count twice. */
  onKeptOutside(unread: number): void {
    this.#unreadUnlisted -= unread;
  }

  /** A chat's entry has come, and shows `unread` more messages than the chat did before. */
  onLoaded(chat: Chat, unread: number): void {
    if (this.pending.delete(chat) || this.hasReserve) {
      this.#unreadWithId -= unread;
    } else {
      this.#unreadUnlisted -= unread;
    }
  }
}
