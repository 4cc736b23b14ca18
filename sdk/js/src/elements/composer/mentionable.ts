/** The users whom a writer can mention in a chat: its recent senders, and its members as far as they are loaded. */
import { PERSON } from "../../client/channel.js";
import type { Chat } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { PagedList } from "../panels/paged-list.js";
import { EVERYBODY } from "../text-model/mentions.js";
import { createMentionRanker } from "../text-model/name-ranks.js";

const RECENT_MESSAGES_COUNT = 200;
const PAGE_COUNT = 200;
/** Only the app knows the names, so each member needs a profile. These fill half of the client's cache. */
const PAGES_LIMIT_COUNT = 25;
/** For each page, so that a longer list is read less often. */
const LIFETIME_MS = 10_000;

export class Mentionable {
  #context: Context;
  #chat: Chat;
  #members: PagedList<string>;
  #loadedAtMs = -Infinity;
  #isLoading = false;

  constructor(context: Context, chat: Chat) {
    this.#context = context;
    this.#chat = chat;
    this.#members = new PagedList({
      readPage: (cursor) => this.#readPage(cursor),
      toKey: (uid) => uid,
      pagesLimitCount: PAGES_LIMIT_COUNT,
      onChange: () => context.redraw(),
    });
  }

  get uids(): string[] {
    return this.#addOthers(this.#members.items);
  }

  /** Returns the best matches first. Of equal ones, recent senders come first, and then the others by their names. */
  find(typed: string): string[] {
    const { words } = this.#context;
    const rankUser = createMentionRanker(typed);
    const ranks = new Map(this.uids.map((uid) => [uid, rankUser(words.nameMentioned(uid), uid)]));
    const rank = (uid: string) => ranks.get(uid) ?? 0;
    const members = words.sortUsers(this.#members.items.filter((uid) => rank(uid) > 0));
    return this.#addOthers(members)
      .filter((uid) => rank(uid) > 0)
      .sort((a, b) => rank(b) - rank(a));
  }

  /** Reads the first page of the members, and further ones while the writer searches. A failure leaves the senders. */
  async load(isSearching: () => boolean): Promise<void> {
    const { client } = this.#context;
    const members = this.#members;
    if (
      this.#isLoading ||
      this.#chat.home.type === PERSON ||
      client.state !== "connected" ||
      !client.supports("members")
    ) {
      return;
    }
    this.#isLoading = true;
    let pagesCount = Math.max(Math.ceil(members.items.length / PAGE_COUNT), 1);
    if (performance.now() - this.#loadedAtMs > pagesCount * LIFETIME_MS) {
      this.#loadedAtMs = performance.now();
      await members.reload();
    }
    while (pagesCount < PAGES_LIMIT_COUNT && members.hasMore && isSearching() && (await members.loadMore())) {
      pagesCount++;
    }
    this.#isLoading = false;
  }

  async #readPage(cursor: string) {
    const { uids, next } = await this.#chat.members(cursor);
    for (const uid of uids) {
      // A pasted name opens no list, but must be known when the user sends it.
      this.#context.client.profile(uid);
    }
    return { items: uids, next };
  }

  #addOthers(members: readonly string[]): string[] {
    const { client } = this.#context;
    const chat = this.#chat;
    if (chat.home.type === PERSON) {
      return [chat.home.id];
    }
    const senders = chat.messages.slice(-RECENT_MESSAGES_COUNT).map((each) => each.fromUid);
    const uids = [...new Set([...senders.reverse(), ...members])].filter((uid) => uid && uid !== client.uid);
    return chat.isModerator || chat.rules.mentionAll === "members" ? [...uids, EVERYBODY] : uids;
  }
}
