/** What a client shows, as JSON. This runs in the page. */
import { getSwitches } from "wukong-im-client";

export const toChatKey = ({ type, id, parent, rootId }) =>
  parent ? `${toChatKey(parent)}/${rootId}` : `${type}:${id}`;

/** Calls the listener with each event "message" and "update", and each command of the test's back end. */
export function listen(client, listener) {
  const names = ["channelType", "channelId", "messageSeq", "messageId", "version", "isStreaming"];
  const report = (name, message) => listener({ name, ...select(message, names) });
  client.on("message", (message) => report("message", message));
  client.on("update", (message) => report("update", message));
  client.on("command", (command) => command.content.cmd === "ping" && report("command", command));
}

const select = (object, names) => Object.fromEntries(names.map((name) => [name, object[name]]));

function describeMessage(message, uid) {
  const { reply, fromUid, isRemoved } = message;
  return {
    ...select(message, ["messageSeq", "messageId", "fromUid", "text", "state", "version", "isRemoved"]),
    ...select(message, ["isStreaming", "streamError", "isCut", "reactions", "isPinned", "thread"]),
    isChanging: Boolean(message.isChanging),
    readCount: fromUid === uid && !isRemoved ? message.readCount : undefined,
    reply: reply && select(reply, ["messageSeq", "state", "text"]),
  };
}

/** A thread follows no events of its root's stream. */
const describeRoot = (root) =>
  root && select(root, ["messageSeq", "isRemoved", root.isStreaming ? "isStreaming" : "text"]);

const describeThreadRow = ({ thread, root, ...summary }) => [
  toChatKey(thread),
  { ...summary, root: describeRoot(root) },
];

function describeChat(chat, uid) {
  return {
    row: {
      ...select(chat, ["unread", "isMentioned", "isMarkedUnread", "isModerator", "rules", "data"]),
      ...getSwitches(chat),
      // JSON has no Infinity.
      mutedUntil: `${chat.mutedUntil ?? 0}`,
      summary: chat.summary,
      root: chat.summary && describeRoot(chat.root),
    },
    ...select(chat, ["isLoaded", "hasOlder", "hasNewer"]),
    isRefused: chat.error !== undefined,
    lastMessage: chat.lastMessage && describeMessage(chat.lastMessage, uid),
    messages: chat.messages.map((each) => describeMessage(each, uid)),
    pins: chat.pins.map((each) => describeMessage(each, uid)),
  };
}

/** listsThreads: the page reads `unreadThreads`, which makes the client keep them current. */
export function describeScreen(client, openChats, listsThreads) {
  const chats = {};
  for (const chat of new Set([...client.chats, ...openChats])) {
    chats[toChatKey(chat)] = { ...describeChat(chat, client.uid), isOpen: openChats.includes(chat) };
  }
  return {
    ...select(client, ["state", "isLoaded", "unread", "blocked"]),
    list: client.chats.map(toChatKey),
    chats,
    unreadThreads: listsThreads ? client.unreadThreads.map(describeThreadRow) : undefined,
  };
}
