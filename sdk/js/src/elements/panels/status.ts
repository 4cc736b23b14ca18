/** The texts that describe presence, a chat's members and the state of a search. */
import { PERSON } from "../../client/channel.js";
import type { Chat, Presence } from "../../wukong-client.js";
import type { Context } from "../context.js";
import type { Words } from "../texts/words.js";
import type { PagedList } from "./paged-list.js";
import type { Roster } from "./roster.js";

export function describePresence(words: Words, presence: Presence | undefined): string {
  if (!presence || presence.isOnline) {
    return presence ? words.get("userOnline") : "";
  }
  const { lastSeen } = presence;
  return lastSeen ? words.get("lastSeen", { time: words.formatMoment(lastSeen) }) : words.get("userOffline");
}

/** Returns the line below a chat's name. */
export function describeChat(words: Words, chat: Chat, roster: Roster): string {
  if (chat.type === PERSON) {
    return describePresence(words, roster.findPresence(chat.id));
  }
  const { count, onlineCount: online } = roster;
  if (online === undefined) {
    return count > 1 ? words.get("memberCount", { count }) : "";
  }
  return count > 1 ? words.get("onlineCount", { count, online }) : words.get("onlyYou");
}

/** Returns why a list is missing or may be old; "" if it is current. waiting: the text until the first answer. */
export function describeLoading<Item>({ client, words }: Context, list: PagedList<Item>, waiting: string): string {
  if (client.state !== "connected" && !list.isLoaded) {
    return words.get("error.offline");
  }
  if (list.error !== undefined) {
    // A server that is busy, or still opens its index, is asked again.
    return Object(list.error).status === 503 && !list.isLoaded ? waiting : words.describeError(list.error);
  }
  return list.isLoaded ? "" : waiting;
}

/** Returns how many chats and people a search has found. */
export function describeNames(words: Words, count: number, isLoading: boolean): string {
  return count > 0 ? words.get("nameCount", { count }) : words.get(isLoading ? "searching" : "noNames");
}

/** count: of the hits that are shown. */
export function describeHits<Item>(context: Context, list: PagedList<Item>, count: number): string {
  const { words } = context;
  const isPart = list.hasMore || list.hasEarlier;
  const found = count > 0 || isPart ? words.get("hitCount", { count: isPart ? `${count}+` : count }) : "";
  const lines = [found, list.isIncomplete && words.get("searchIncomplete")].filter(Boolean);
  return describeLoading(context, list, words.get("searching")) || lines.join("\n") || words.get("noHits");
}
