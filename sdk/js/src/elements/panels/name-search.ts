/**
 * The search of chats and people by their shown names.
 *
 * Only the app knows the names, so the search runs in the page. Its people are those whom the user's groups show anyway.
 */
import { GROUP, PERSON } from "../../client/channel.js";
import { isRefusal } from "../../client/errors.js";
import type { Chat } from "../../wukong-client.js";
import { listMemberActions } from "../action-rules.js";
import type { Context } from "../context.js";
import { rankName, splitQuery } from "../text-model/name-ranks.js";
import { mayListMembers, offersMembers } from "./features.js";
import { Poller } from "./poller.js";

/** Each chat needs an entry and a profile, so the search takes this many at first, and as many more on request. */
const CHATS_STEP_COUNT = 5_000;
/** People come from the loaded messages and the first page of members of this many recent groups. */
const GROUPS_LIMIT_COUNT = 20;
const PEOPLE_LIMIT_COUNT = 1_000;
const MEMBERS_LIFETIME_MS = 300_000;
/** Longer than the pause of the search for messages, which thus goes first on a slow network. */
const START_DELAY_MS = 400;
const POLL = { pauseMs: 2_000, limitMs: 30_000 };

/** A chat of the list, or a person without one. */
export interface NameMatch {
  readonly id: string;
  readonly type: number;
  readonly name: string;
}

export class NameSearch {
  #context: Context;
  #limitCount = CHATS_STEP_COUNT;
  #members = new WeakMap<Chat, { uids: readonly string[]; readAtMs: number }>();
  /** Set while the user searches. */
  #poller: Poller | undefined;
  /** The rank of each name for one query, because each drawing searches again. */
  #ranks = { query: "", byName: new Map<string, number>() };

  constructor(context: Context) {
    this.#context = context;
  }

  /** Chats that the search covers are still missing. */
  get isLoading(): boolean {
    const { client } = this.#context;
    return client.hasMoreChats && client.chats.length < this.#limitCount;
  }

  /** The user has chats beyond those that the search covers. */
  get hasOlderChats(): boolean {
    const { client } = this.#context;
    return !this.isLoading && (client.hasMoreChats || client.chats.length > this.#limitCount);
  }

  /** Begins to read the chats and members that the client lacks. */
  start(isVisible: () => boolean): void {
    if (!this.#poller) {
      const canRead = () => this.#poller === poller && this.#context.client.state === "connected" && isVisible();
      const poller: Poller = new Poller({ ...POLL, read: () => this.#read(canRead), canRead });
      this.#poller = poller;
      poller.refresh(START_DELAY_MS);
    }
  }

  stop(): void {
    this.#poller?.close();
    this.#poller = undefined;
  }

  includeOlderChats(): void {
    this.#limitCount += CHATS_STEP_COUNT;
    this.#poller?.refresh();
    this.#context.redraw();
  }

  /** Returns the best matches first. Of equal ones, chats come in the order of the list, and then people by name. */
  find(query: string): NameMatch[] {
    const context = this.#context;
    const { client, words } = context;
    const chats = client.chats.slice(0, this.#limitCount);
    const rank = this.#createRanker(query);
    const people = [...this.#listPeople(chats)]
      .filter(([uid]) => rank(words.nameUser(uid)) > 0)
      .filter(([uid, group]) => listMemberActions(context, group, uid).includes("openChat"))
      .map(([uid]) => uid);
    return [
      ...chats.map((chat) => ({ id: chat.id, type: chat.type, name: words.nameChat(chat) })),
      ...words.sortUsers(people).map((uid) => ({ id: uid, type: PERSON, name: words.nameUser(uid) })),
    ]
      .filter((each) => rank(each.name) > 0)
      .sort((a, b) => rank(b.name) - rank(a.name));
  }

  #createRanker(query: string): (name: string) => number {
    if (query !== this.#ranks.query) {
      this.#ranks = { query, byName: new Map() };
    }
    const { byName } = this.#ranks;
    const wanted = splitQuery(query);
    return (name) => {
      const rank = byName.get(name) ?? rankName(name, wanted);
      byName.set(name, rank);
      return rank;
    };
  }

  #listGroups(): Chat[] {
    const isGroup = (chat: Chat) => chat.type === GROUP || mayListMembers(this.#context, chat);
    return this.#context.client.chats.filter(isGroup).slice(0, GROUPS_LIMIT_COUNT);
  }

  /** Returns the users who have none of these chats and are not blocked, each with a group that shows them. */
  #listPeople(chats: readonly Chat[]): Map<string, Chat> {
    const groups = this.#listGroups();
    const listSenders = (group: Chat) => group.messages.concat(group.lastMessage ?? []).map((each) => each.fromUid);
    const listMembers = (group: Chat) => (offersMembers(this.#context, group) && this.#members.get(group)?.uids) || [];
    const peers = chats.filter((chat) => chat.type === PERSON).map((chat) => chat.id);
    const skipped = new Set([...peers, ...this.#context.client.blocked]);
    const people = new Map<string, Chat>();
    for (const listUids of [listSenders, listMembers]) {
      for (const group of groups) {
        for (const uid of listUids(group)) {
          if (people.size < PEOPLE_LIMIT_COUNT && !skipped.has(uid) && !people.has(uid)) {
            people.set(uid, group);
          }
        }
      }
    }
    return people;
  }

  /** Makes one call at a time, and stops with the search. The poller repeats what has failed. */
  async #read(canRead: () => boolean): Promise<void> {
    const { client, redraw } = this.#context;
    for (let count = -1; canRead() && this.isLoading && client.chats.length > count;) {
      count = client.chats.length;
      await client.loadMoreChats().catch(() => undefined);
    }
    for (const group of this.#listGroups()) {
      const isOld = performance.now() - (this.#members.get(group)?.readAtMs ?? -Infinity) > MEMBERS_LIFETIME_MS;
      if (isOld && canRead() && offersMembers(this.#context, group)) {
        const page = await group.members().catch((error) => isRefusal(error) && { uids: [] });
        if (!page) {
          return;
        }
        this.#members.set(group, { uids: page.uids, readAtMs: performance.now() });
        redraw();
      }
    }
  }
}
