/**
 * Hooks for React and React Native: the list of chats, and one chat.
 *
 * They return snapshots. A client or a chat stays the same object when it changes, so `memo` and the React Compiler
 * would keep what a component has once read from it.
 */
import { useMemo, useSyncExternalStore } from "react";
import { CHAT_SWITCHES, type ChatSwitches } from "./client/answers.js";
import { PERSON } from "./client/channel.js";
import type { Chat, Thread } from "./client/chats/chat.js";
import { readRules } from "./client/chats/rules.js";
import { getSwitches } from "./client/chats/switches.js";
import type { WukongClient } from "./client/client.js";
import type { Profile } from "./client/profiles.js";

// The fields that snapshots copy, with their values on a server and during hydration. By then the browser's client may
// have its chats, but the first render has to equal the server's.

const LIST_FIELDS = {
  uid: "",
  state: "connecting",
  isLoaded: false,
  hasMoreChats: false,
  unread: 0,
  blocked: [],
  canSendFiles: false,
} as const;

const ROW_FIELDS = {
  data: undefined,
  error: undefined,
  lastMessage: undefined,
  timestamp: 0,
  typing: [],
  unread: 0,
  memberCount: 0,
  isMentioned: false,
  isMarkedUnread: false,
  isMuted: false,
  isPinned: false,
  isDisbanded: false,
} as const;

const OPEN_FIELDS = {
  messages: [],
  pins: [],
  pendingAnswers: [],
  isLoaded: false,
  hasOlder: false,
  hasNewer: false,
  firstUnreadSeq: 0,
  skipped: undefined,
  hasGap: false,
  isModerator: false,
  mutedUntil: 0,
  mayPost: true,
  mayPin: false,
  rules: readRules(undefined),
} as const;

/** A chat in the list. It stays the same object until that chat changes. */
export interface ChatRow extends Pick<Chat, "id" | "type" | "profile" | keyof typeof ROW_FIELDS> {
  /** The row's key, which is unique in the list. */
  readonly key: string;
  /** The chat, for actions such as `chat.send`. It is always the same object, so render the other fields instead of its own. */
  readonly chat: Chat;
  readonly switches: ChatSwitches;
}

export interface ChatSnapshot
  extends ChatRow,
    Pick<Chat, "fileUrl" | "mayEdit" | "mayRecall" | keyof typeof OPEN_FIELDS> {
  /** Only in a thread: its root, and its summary from the first reply on. */
  readonly root?: Thread["root"];
  readonly summary?: Thread["summary"];
  /** Returns a user's name and avatar. */
  profileOf(uid: string): Profile;
}

export interface ListSnapshot extends Pick<WukongClient, "supports" | "unreadThreads" | keyof typeof LIST_FIELDS> {
  readonly chats: readonly ChatRow[];
  /** Returns a user's name and avatar. */
  profileOf(uid: string): Profile;
}

/** Returns the list of chats and the state of the connection, and renders again after each change. It opens no chat. */
export function useChats(client: WukongClient): ListSnapshot {
  return useSyncExternalStore(
    client.subscribe,
    () => readList(client),
    () => SERVER_LIST,
  );
}

/** Keeps a chat open, and renders again after each of its changes. The id and the type are those of `client.chat`. */
export function useChat(client: WukongClient, channelId: string, channelType: number = PERSON): ChatSnapshot {
  const chat = client.chat(channelId, channelType);
  const serverChat = useMemo(() => createServerChat(chat), [chat]);
  return useSyncExternalStore(
    chat.subscribe,
    () => readChat(client, chat),
    () => serverChat,
  );
}

// `client.chats` and `chat.messages` are new arrays after every change, so they are the keys of their snapshots.
const lists = new WeakMap<object, ListSnapshot>();
const rows = new WeakMap<object, ChatRow>();
const openChats = new WeakMap<object, ChatSnapshot>();

function readList(client: WukongClient): ListSnapshot {
  return getOrCreate(lists, client.chats, () => ({
    ...copyFields(client, LIST_FIELDS),
    chats: client.chats.map(readRow),
    // Reading them makes the client load them.
    get unreadThreads() {
      return client.unreadThreads;
    },
    profileOf: (uid) => client.profile(uid),
    supports: (call) => client.supports(call),
  }));
}

function readRow(chat: Chat): ChatRow {
  return getOrCreate(rows, chat.messages, () => ({
    ...identify(chat),
    ...copyFields(chat, ROW_FIELDS),
    switches: getSwitches(chat),
    // Reading a profile requests it from the app, and a long list shows only a few of its rows.
    get profile() {
      return chat.profile;
    },
  }));
}

function readChat(client: WukongClient, chat: Chat): ChatSnapshot {
  return getOrCreate(openChats, chat.messages, () => ({
    ...readRow(chat),
    ...copyFields(chat, OPEN_FIELDS),
    ...(chat.parent && { root: (chat as Thread).root, summary: (chat as Thread).summary }),
    profileOf: (uid) => client.profile(uid),
    fileUrl: (url) => chat.fileUrl(url),
    mayEdit: (message) => chat.mayEdit(message),
    mayRecall: (message) => chat.mayRecall(message),
  }));
}

const SERVER_LIST: ListSnapshot = {
  ...LIST_FIELDS,
  chats: [],
  unreadThreads: [],
  profileOf: (name) => ({ name }),
  supports: () => false,
};

function createServerChat(chat: Chat): ChatSnapshot {
  return {
    ...identify(chat),
    ...ROW_FIELDS,
    ...OPEN_FIELDS,
    switches: Object.fromEntries(CHAT_SWITCHES.map((name) => [name, false])) as Record<keyof ChatSwitches, boolean>,
    profile: { name: chat.id },
    profileOf: SERVER_LIST.profileOf,
    fileUrl: () => "",
    mayEdit: () => false,
    mayRecall: () => false,
  };
}

function identify(chat: Chat): Pick<ChatRow, "chat" | "id" | "type" | "key"> {
  return { chat, id: chat.id, type: chat.type, key: `${chat.type}:${chat.id}` };
}

function copyFields<Source, Name extends keyof Source>(source: Source, fields: Record<Name, unknown>) {
  return Object.fromEntries(Object.keys(fields).map((name) => [name, source[name as Name]])) as Pick<Source, Name>;
}

function getOrCreate<Value>(cache: WeakMap<object, Value>, key: object, create: () => NoInfer<Value>): Value {
  const value = cache.get(key) ?? create();
  cache.set(key, value);
  return value;
}
