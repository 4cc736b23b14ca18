/** The rules for where search, members and presence are offered. Each needs the app's attribute and the user's grant. */
import { AGENT, GROUP, LIVE_TYPES, PERSON } from "../../client/channel.js";
import type { Chat } from "../../wukong-client.js";
import { type Context, hasFeature } from "../context.js";

function mayCall({ client, notices }: Context, call: string, chat?: Chat): boolean {
  return client.supports(call) && client.state !== "stopped" && !notices.isBanned && !chat?.error;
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
