/** The members of the open chat, and who of them is online. It reads only what the header or the open list shows. */
import { PERSON } from "../../client/channel.js";
import { isRefusal } from "../../client/errors.js";
import type { Chat, Presence } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { hasPeerWritten, offersMembers, offersPresence } from "./features.js";
import { PagedList } from "./paged-list.js";
import { Poller } from "./poller.js";

/** One call answers for this many users. The header counts who is online only in chats that need no second one. */
const PRESENCE_LIMIT_COUNT = 100;
/** Only the app knows the names, so only a whole list can be sorted by them. A larger group has the server's pages. */
const WHOLE_LIMIT_COUNT = 1_000;
const POLL = { pauseMs: 2_500, limitMs: 10_000 };
/** A longer list needs more calls, so it is read less often. */
const LONG_LIST = { count: 400, limitMs: 30_000 };

export interface Member {
  readonly uid: string;
  readonly isModerator: boolean;
}

export class Roster {
  readonly list: PagedList<Member>;
  #context: Context;
  #chat: Chat;
  #poller: Poller;
  #needs = { members: false, presence: false };
  /** Describes all that decides the answers. When it changes, they are read at once, also after a refusal. */
  #situation = "";
  /** The count of the last page, which is newer than that of the chat's entry until that changes. */
  #counts: { ofPage: number; ofEntry: number } | undefined;
  #presence = new Map<string, Presence>();
  #isPresenceRefused = false;

  constructor(context: Context, chat: Chat, isVisible: () => boolean) {
    this.#context = context;
    this.#chat = chat;
    this.list = new PagedList({
      readPage: (cursor) => this.#readPage(cursor),
      toKey: (member) => member.uid,
      pagesLimitCount: 1,
      onChange: context.redraw,
    });
    const canRead = () => context.client.state === "connected" && (this.#readsMembers || this.#readsPresence);
    const { list } = this;
    this.#poller = new Poller({
      read: () => this.#read(),
      canRead: () => canRead() && isVisible(),
      pauseMs: POLL.pauseMs,
      get limitMs() {
        return (list.items.length > LONG_LIST.count ? LONG_LIST : POLL).limitMs;
      },
    });
  }

  get count(): number {
    const { memberCount } = this.#chat;
    return this.#counts?.ofEntry === memberCount ? this.#counts.ofPage : memberCount;
  }

  /** Undefined unless the presence of all members is known. */
  get onlineCount(): number | undefined {
    const { items, hasEarlier, hasMore } = this.list;
    const known = items.flatMap((member) => this.findPresence(member.uid) ?? []);
    const isComplete = known.length > 0 && known.length === items.length && !hasEarlier && !hasMore;
    return isComplete && this.count <= PRESENCE_LIMIT_COUNT ? known.filter((each) => each.isOnline).length : undefined;
  }

  findPresence(uid: string): Presence | undefined {
    return this.#needs.presence ? this.#presence.get(uid) : undefined;
  }

  /** Follows the app's features, the user's grants and the connection. Call it before each drawing. */
  update(isListOpen: boolean): void {
    const [context, chat] = [this.#context, this.#chat];
    const isConnected = context.client.state === "connected";
    const hasList = isListOpen && offersMembers(context, chat);
    const isSmall = this.count > 0 && this.count <= PRESENCE_LIMIT_COUNT;
    const presence = isConnected && (chat.type === PERSON || hasList || isSmall) && offersPresence(context, chat);
    this.#needs = { members: hasList || (presence && chat.type !== PERSON), presence };
    const situation = [hasList, presence, isConnected, chat.memberCount, presence && hasPeerWritten(chat)].join();
    if (!presence) {
      this.#presence.clear();
    }
    if (situation !== this.#situation) {
      this.#situation = situation;
      this.refresh();
    }
  }

  refresh(): void {
    if (this.#needs.members || this.#needs.presence) {
      this.list.error = undefined;
      this.#isPresenceRefused = false;
      this.#poller.refresh();
    }
  }

  close(): void {
    this.#needs = { members: false, presence: false };
    this.#poller.close();
    this.list.close();
  }

  get #readsMembers(): boolean {
    return this.#needs.members && !isRefusal(this.list.error);
  }

  get #readsPresence(): boolean {
    return this.#needs.presence && !this.#isPresenceRefused;
  }

  async #readPage(cursor: string) {
    const items: Member[] = [];
    for (let after = cursor; ;) {
      const { uids, moderators = [], count, next } = await this.#chat.members(after);
      this.#counts = { ofPage: count, ofEntry: this.#chat.memberCount };
      items.push(...uids.map((uid) => ({ uid, isModerator: moderators.includes(uid) })));
      if (!next || count > WHOLE_LIMIT_COUNT || items.length >= WHOLE_LIMIT_COUNT || !this.#needs.members) {
        return { items, next };
      }
      after = next;
    }
  }

  async #read(): Promise<void> {
    if (this.#readsMembers) {
      await this.list.reload();
    }
    const chat = this.#chat;
    const uids = chat.type === PERSON ? [chat.id] : this.list.items.map((member) => member.uid);
    const presence = new Map<string, Presence>();
    try {
      for (let start = 0; start < uids.length && this.#readsPresence; start += PRESENCE_LIMIT_COUNT) {
        const batch = uids.slice(start, start + PRESENCE_LIMIT_COUNT);
        const found = await chat.presence(batch);
        for (const uid of batch) {
          // The answer leaves out those who have blocked the user. A row without a state would reveal that.
          presence.set(uid, found.find((each) => each.uid === uid) ?? { uid, isOnline: false, lastSeen: 0 });
        }
      }
    } catch (error) {
      this.#isPresenceRefused = isRefusal(error);
    }
    // After a failure, no presence is better than an old one.
    this.#presence = presence;
    this.#context.redraw();
  }
}
