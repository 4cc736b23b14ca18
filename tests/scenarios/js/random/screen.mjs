/** What a client shows, as JSON. This runs in the page. */
import { getSwitches } from "wukong-im-client";

export const toChatKey = ({ type, id }) => `${type}:${id}`;

/** Calls the listener with each event "message", and each command of the test's back end. */
export function listen(client, listener) {
  const report = ({ channelType, channelId, messageSeq, messageId }, isCommand) =>
    listener({ chat: `${channelType}:${channelId}`, isCommand, messageSeq, messageId });
  client.on("message", (message) => report(message, false));
  client.on("command", (command) => command.content.cmd === "ping" && report(command, true));
}

const select = (object, names) => Object.fromEntries(names.map((name) => [name, object[name]]));

function describeMessage(message, uid) {
  const { reply, fromUid, isRemoved } = message;
  return {
    ...select(message, ["messageSeq", "messageId", "fromUid", "text", "state", "version", "isRemoved"]),
    ...select(message, ["isStreaming", "streamError", "isCut", "reactions", "isPinned"]),
    isChanging: Boolean(message.isChanging),
    readCount: fromUid === uid && !isRemoved ? message.readCount : undefined,
    reply: reply && select(reply, ["messageSeq", "state", "text"]),
  };
}

function describeChat(chat, uid) {
  return {
    row: {
      ...select(chat, ["unread", "isMentioned", "isMarkedUnread", "isModerator", "rules", "data"]),
      ...getSwitches(chat),
      // JSON has no Infinity.
      mutedUntil: `${chat.mutedUntil ?? 0}`,
    },
    ...select(chat, ["isLoaded", "hasOlder", "hasNewer"]),
    isRefused: chat.error !== undefined,
    lastMessage: chat.lastMessage && describeMessage(chat.lastMessage, uid),
    messages: chat.messages.map((each) => describeMessage(each, uid)),
    pins: chat.pins.map((each) => describeMessage(each, uid)),
  };
}

export function describeScreen(client, openChats) {
  const chats = {};
  for (const chat of new Set([...client.chats, ...openChats])) {
    chats[toChatKey(chat)] = { ...describeChat(chat, client.uid), isOpen: openChats.includes(chat) };
  }
  return { ...select(client, ["state", "isLoaded", "unread", "blocked"]), list: client.chats.map(toChatKey), chats };
}
