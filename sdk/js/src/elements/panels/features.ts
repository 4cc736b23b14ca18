/** The rules for where search, members and presence are offered. Each needs the app's attribute, and its calls a grant. */
import { AGENT, GROUP, LIVE_TYPES, PERSON } from "../../client/channel.js";
import type { Chat } from "../../wukong-client.js";
import { type Context, hasFeature } from "../context.js";

function isActive({ client, notices }: Context): boolean {
  return client.state !== "stopped" && !notices.isBanned;
}

function mayCall(context: Context, call: string, chat?: Chat): boolean {
  return context.client.supports(call) && isActive(context) && !chat?.error;
}

/** The search of chats and people runs in the page, so it needs no grant. */
export function offersNameSearch(context: Context): boolean {
  return hasFeature(context, "search") && isActive(context);
}

/** chat: the one to search, instead of all. */
export function offersSearch(context: Context, chat?: Chat): boolean {
  return hasFeature(context, "search") && mayCall(context, "search", chat);
}

/** Whether the server lists this chat's members. The visitor of a support desk gets no count, and no list either. */
export function mayListMembers(context: Context, chat: Chat): boolean {
  const hasList = chat.type === GROUP || (chat.memberCount > 0 && ![PERSON, AGENT, ...LIVE_TYPES].includes(chat.type));
  return hasList && mayCall(context, "members", chat);
}

export function offersMembers(context: Context, chat: Chat): boolean {
  return hasFeature(context, "members") && mayListMembers(context, chat);
}

export function offersPresence(context: Context, chat: Chat): boolean {
  if (!hasFeature(context, "online") || !mayCall(context, "presence", chat)) {
    return false;
  }
  return chat.type === PERSON ? chat.hasOlder || hasPeerWritten(chat) : mayListMembers(context, chat);
}

/** In a chat of two, the server refuses to show the other user's presence until they have written. */
export function hasPeerWritten({ type, id, messages }: Chat): boolean {
  return type === PERSON && id !== "" && messages.some((each) => each.fromUid === id);
}
