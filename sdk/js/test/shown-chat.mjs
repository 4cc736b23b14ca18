/** Messages and chats as the elements get them from the client of the user "ann". */
import { createMessage } from "../src/client/message.js";
import { Words } from "../src/elements/texts/words.js";

/** Local noon, so that the next hours are on the same day in every time zone. */
export const NOON_S = new Date(2027, 0, 15, 12).getTime() / 1000;

export function messageAt(messageSeq, fields = {}) {
  const ids = { messageId: `${messageSeq}`, clientMsgNo: "", channelId: "team", channelType: 2 };
  const content = { type: 1, content: `text ${messageSeq}` };
  return createMessage({ ...ids, messageSeq, fromUid: "bob", timestamp: NOON_S, content, ...fields });
}

export function messagesFrom(firstSeq, lastSeq, fields) {
  return Array.from({ length: lastSeq - firstSeq + 1 }, (_, index) => messageAt(firstSeq + index, fields));
}

export const waiting = (key, state = "sending") => messageAt(0, { key, state, fromUid: "ann" });

/** Returns a loaded group. `marks` gets the seq of each read mark, or "all". */
export function chatWith(messages, fields = {}) {
  const chat = {
    id: "team",
    type: 2,
    isLoaded: true,
    hasOlder: false,
    typing: [],
    readSeq: 0,
    unread: 0,
    firstUnreadSeq: 0,
    marks: [],
  };
  const markRead = async (message) => void chat.marks.push(message?.messageSeq ?? "all");
  return Object.assign(chat, { home: chat, messages, lastMessage: messages.at(-1), markRead }, fields);
}

export function createContext(host = {}) {
  const client = { uid: "ann", state: "connected", isLoaded: true, profile: (uid) => ({ name: uid.toUpperCase() }) };
  client.supports = () => false;
  const words = new Words(client, "en", undefined);
  return {
    client,
    words,
    notices: {},
    redraw() {},
    host: { features: "", baseURI: "https://app.example/chat/", ...host },
  };
}

/** Returns the described elements with this tag or class, in their order. */
export function findNodes(node, name) {
  const isWanted = node?.tag === name || node?.props?.class?.split(" ").includes(name);
  return [...(isWanted ? [node] : []), ...(node?.children ?? []).flatMap((each) => findNodes(each, name))];
}
