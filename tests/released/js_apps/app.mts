/** An app that uses the types of the newest release. It is only compiled, and a new release only adds to it. */
import { createServer, type IncomingMessage, type RequestListener } from "node:http";
import Fastify, { type FastifyRequest } from "fastify";
import type { JSX } from "react";
import {
  ActionFailed,
  type Backend,
  BackendError,
  type Chat,
  type ChatSwitches,
  type ClientOptions,
  type ClientStorage,
  type Content,
  decode,
  type ErrorCode,
  type Events,
  encode,
  errorCode,
  type FileContent,
  type FileOptions,
  GROUP,
  getSwitches,
  type ImageContent,
  type Login,
  type MemberPage,
  type Message,
  type MutePage,
  type OutboxStorage,
  PERSON,
  type PendingAnswer,
  type PickedFile,
  type Presence,
  type Profile,
  type ProfileLoader,
  type RawContent,
  REASONS,
  Refused,
  type Reply,
  type ReportPage,
  type Rules,
  type SearchPage,
  type SendOptions,
  type Sent,
  type State,
  setSwitch,
  type UploadTarget,
  WukongClient,
} from "wukong-im-client";
import {
  type Access,
  ApiError,
  type ApiOptions,
  type BackendOptions,
  type CallOptions,
  createBackend,
  createHandler,
  type EditMessageBody,
  type Fork,
  type Grant,
  type Handler,
  type HandlerOptions,
  type HistoryItem,
  type MessageShape,
  type Payload,
  type Problem,
  type RejectedProcess,
  type RevokeBody,
  type Routes,
  type SendFileBody,
  type Sentence,
  signToken,
  type TokenOptions,
  type UserCallName,
  verifyWebhook,
  type WebhookOptions,
  WukongApi,
} from "wukong-im-client/backend";
import {
  type Action,
  type AnyAction,
  type ChatChangeEvent,
  type MessageMenuEvent,
  type Texts,
  WukongChatElement,
  WukongInboxElement,
} from "wukong-im-client/elements";
import { createIndexedDbStorage } from "wukong-im-client/indexeddb";
import { createMiniProgramOptions, type MiniProgramApi } from "wukong-im-client/mini-program";
import { type ChatRow, type ChatSnapshot, type ListSnapshot, useChat, useChats } from "wukong-im-client/react";
import "wukong-im-client/jsx";

declare function show<Value>(value: Value): void;

// -- the app's own types --

interface Body {
  type: number;
  content?: string;
}
type Card = { kind: "poll"; options: string[] } | { kind: "place"; name: string };
interface Row {
  messageId: string;
  messageSeq: number;
  clientMsgNo: string;
  channelId: string;
  channelType: number;
  fromUid: string;
  timestamp: number;
  content: Body;
  text: string;
  isSending: boolean;
  isStreaming: boolean;
  version: number;
  updatedAtMs?: number;
  isRemoved: boolean;
  revoker: string;
  reactions: readonly { uid: string; emoji: string }[];
  isPinned: boolean;
  readCount: number;
  unreadCount?: number;
}
interface Attachment {
  url: string;
  name: string;
  size: number;
}
interface Parts {
  text: string;
  file: Attachment | undefined;
  image: (Attachment & { width: number; height: number }) | undefined;
}
interface Bubble extends Parts {
  key: string;
  state: "sending" | "sent" | "failed";
  error: Error | undefined;
  progress: number | undefined;
  reply: (Parts & { messageId: string; messageSeq: number; fromUid: string }) | undefined;
  content: Record<string, unknown>;
}
interface Poll extends RawContent {
  options: string[];
}
type Who = "members" | "moderators";
interface Room {
  id: string;
  type: number;
  messages: readonly (Row & Bubble)[];
  lastMessage: Row | undefined;
  pins: readonly Row[];
  isLoaded: boolean;
  hasOlder: boolean;
  unread: number;
  isMentioned: boolean;
  isMarkedUnread: boolean;
  typing: readonly string[];
  subscribe: (listener: (rows: readonly Row[]) => void) => () => void;
  loadOlder: () => Promise<void>;
  markRead: () => Promise<void>;
  markUnread: () => Promise<void>;
  sendTyping: () => void;
  profile: { name: string; avatar?: string | undefined };
  error: Error | undefined;
  hasNewer: boolean;
  timestamp: number;
  firstUnreadSeq: number;
  isMuted: boolean;
  isPinned: boolean;
  isDisbanded: boolean;
  memberCount: number;
  loadNewer: () => Promise<void>;
  jumpToEnd: () => void;
  setMuted: (isOn: boolean) => Promise<void>;
  setPinned: (isOn: boolean) => Promise<void>;
  delete: () => Promise<void>;
  isModerator: boolean;
  mayPost: boolean;
  mayPin: boolean;
  rules: { history: "all" | "joined"; post: Who; pin: Who; mentionAll: Who };
  data: Record<string, unknown> | undefined;
  muteMember: (uid: string, seconds: number) => Promise<void>;
  unmuteMember: (uid: string) => Promise<void>;
}
interface Session {
  chats: readonly Room[];
  hasMoreChats: boolean;
  blocked: readonly string[];
  loadMoreChats: () => Promise<void>;
  block: (uid: string) => Promise<void>;
  unblock: (uid: string) => Promise<void>;
  pause: () => void;
  resume: () => void;
}

// -- messages --

const isPoll = (content: RawContent): content is Poll => Array.isArray(content.options);

export function readContent(message: Message): void {
  show<Body>(message.content);
  show<Card>(message.content);
  show<string>(message.content);
  show<string[]>(message.content);
  show(message.content as number);
  show<number>(message.content.place.latitude);
  show([...message.content, message.content[0], message.content + 1, message.content === "ping"]);
  if (typeof message.content === "string") {
    show(message.content.trim());
  }
  show<Message["content"]>("ping");
  show<Message>({ ...message, content: null });
  show<Card>(decode(encode({ kind: "place" })));
  show<Bubble>(message);
  show<RawContent>(message.content);
  show<string[]>(Object.keys(message.content));
  show<string[]>(isPoll(message.content) ? message.content.options.map((each) => each.trim()) : []);
  const file: FileContent = { url: "/a.png", name: "a.png", size: 1 };
  const image: ImageContent = { ...file, width: 3, height: 2 };
  const reply: Reply = { messageId: "1", messageSeq: 1, fromUid: "ann", text: "", image, file };
  show<Message>({ ...message, image, file, reply, content: { type: 2 } });
}

// A message of the app's own, for its tests and previews.
export const sample: Message = {
  key: "1",
  state: "sent",
  error: undefined,
  progress: undefined,
  messageId: "1",
  messageSeq: 1,
  clientMsgNo: "1",
  channelId: "team",
  channelType: GROUP,
  fromUid: "ann",
  timestamp: 0,
  content: { type: 1, content: "noon?" },
  text: "noon?",
  image: undefined,
  file: undefined,
  reply: undefined,
  isSending: false,
  isStreaming: false,
  version: 0,
  isRemoved: false,
  revoker: "",
  reactions: [],
  isPinned: false,
  readCount: 0,
};

// Rules of the app's own, for its tests and previews.
export const sampleRules: Rules = {
  history: "joined",
  post: "moderators",
  pin: "members",
  mentionAll: "members",
  editSeconds: 900,
  recallSeconds: Infinity,
};

// -- the client --

const login = async (): Promise<Login> => ({ url: ["ws://a", "ws://b"] as const, uid: "ann", token: "secret" });
const backend: Backend = async (call, body) => (await fetch(`/chat/${call}`, { body: JSON.stringify(body) })).json();
const options: ClientOptions = {
  backend,
  login,
  headers: async () => ({ authorization: "secret" }),
  WebSocket,
  positions: { "2:team": 7 },
  start: "unread",
  commands: true,
  pageCount: 20,
  hints: false,
};
new WukongClient({ backend: new URL("http://app/chat"), headers: { user: "ann" }, start: "now" });
new WukongClient({ backend: "/chat", login: () => ({ url: "ws://a", uid: "ann" }) });

const outboxStorage: OutboxStorage = { length: 0, key: () => null, getItem: () => null, setItem() {}, removeItem() {} };
const profiles: ProfileLoader = async (ids, channelType) =>
  Object.fromEntries(ids.map((id): [string, Profile] => [id, { name: `${channelType} ${id}`, avatar: undefined }]));
const upload = async (file: File, chat: Chat): Promise<UploadTarget> => ({
  uploadUrl: `/put/${chat.id}`,
  headers: { "content-type": file.type },
  url: `/get/${file.name}`,
});

const directOptions: ClientOptions = {
  url: process.env.WUKONG_WS,
  uid: process.env.USER,
  token: async () => null,
  keepFailed: true,
  storage: outboxStorage,
  profiles,
  upload,
};
const session: Login = { url: "ws://a", uid: "ann", token: process.env.TOKEN, calls: ["sync"] as const };
new WukongClient({ url: ["ws://a"], uid: "ann", token: "secret", storage: localStorage, profiles: () => ({}) });
new WukongClient({ backend: undefined, login: () => session, upload: () => ({ uploadUrl: "/a", url: "/a" }) });
new WukongClient(directOptions);

const values = new Map<string, string>();
const storage: ClientStorage = {
  getAllKeys: async () => [...values.keys()],
  getItem: async (key) => values.get(key),
  setItem: async (key, value) => values.set(key, value),
  removeItem: async (key) => values.delete(key),
};
const phoneLogin: Login = { url: "ws://a", uid: "ann", token: "secret", deviceFlag: 0 };
const phoneOptions: ClientOptions = {
  login: () => phoneLogin,
  deviceFlag: 0,
  storage,
  storageBytes: 100_000,
  quoteCopy: false,
  chatCount: Infinity,
  unreadOnly: true,
  previewBytes: undefined,
};
new WukongClient({ backend: "/chat", storage: createIndexedDbStorage() });
await createIndexedDbStorage("files").setBlob("a", new Blob());
show<Blob | null | undefined>(await createIndexedDbStorage("files").getBlob("a"));
show<Session>(new WukongClient(phoneOptions));

declare const wx: MiniProgramApi;
const form: UploadTarget = { uploadUrl: "https://a/up", url: "https://a/1", fields: { key: "1" } };
new WukongClient({
  backend: "/chat",
  upload: async (file, _chat, onProgress) => {
    onProgress(0.5);
    return file.uri ?? form;
  },
});
new WukongClient({ ...createMiniProgramOptions(wx), url: "ws://a", uid: "ann", token: "secret" });

class AppClient extends WukongClient {
  override stop(reason = "closed"): void {
    super.stop(reason);
  }
}
const client = new AppClient(options);
show<EventTarget>(client);
show<{ state: State; uid: string; chats: readonly Room[]; positions: Record<string, number> }>(client);
show<() => void>(client.subscribe((rooms: readonly Room[]) => show(rooms)));
show<Promise<boolean>>(client.refresh());
client.start();
client.reconnect();
show<{ isLoaded: boolean; unread: number; chats: readonly Room[]; logout: () => Promise<void> }>(client);
show<[string, boolean]>([client.profile("ann").name, client.supports("search")]);
client.on("state", ({ error }) => show<number | undefined>(error?.status));
show<boolean>(client.canSendFiles);
client.on("state", async ({ state }) => show<string>(state));

const LABELS: Record<State, string> = { connecting: "…", connected: "on", waiting: "…", stopped: "off" };
const HINTS: Record<Events["change"]["type"], number> = {
  message_updated: 1,
  message_reacted: 2,
  message_pinned: 3,
  message_read: 4,
};
const listeners: { [Name in keyof Events]: (value: Events[Name]) => void } = {
  state: ({ state, reason }) => show<string>(LABELS[state] + reason),
  message: (row: Row) => show(row),
  update: (row: Row) => show(row),
  command: ({ content }) => show<{ cmd: string }>(content),
  error: (error: Error) => show(error),
  stream: (event) =>
    show<[string, string, string, string, { delta: string }]>([
      event.type,
      event.client_msg_no,
      event.message_id,
      event.event_key,
      event.payload,
    ]),
  hints: (hints: { enabled: boolean }) => show(hints),
  change: ({ channelId, channelType, type }) => show([client.chat(channelId, channelType), HINTS[type]]),
};
show<() => void>(client.on("message", listeners.message));
client.on("state", listeners.state);
listeners.state({ state: "stopped", reason: "a test" });

export async function write(chat: Chat, row: Row, content: Content, sendOptions: SendOptions): Promise<void> {
  show<Room>(chat);
  show<1 | 2>(chat.type === PERSON ? PERSON : GROUP);
  try {
    const sent: Sent = await chat.send(content, sendOptions);
    show<{ messageId: string; messageSeq: number }>(sent);
    await chat.send("noon?", { clientMsgNo: WukongClient.newNumber(), noPersist: true, syncOnce: false });
    await client.send("team", GROUP, 7, sendOptions);
    await chat.edit(row, row.content);
    for (const message of chat.messages) {
      await chat.edit(message, "one?");
      await chat.edit({ ...message, text: "noon?" }, "one?");
    }
    await Promise.all([chat.react(sent, "👍"), chat.pin(row), chat.unpin({ messageId: "1" }), chat.recall(sent)]);
  } catch (error) {
    if (error instanceof Refused) {
      show<string | undefined>(REASONS[error.code]);
    } else if (error instanceof BackendError) {
      show<{ status: number | undefined; code: string | undefined; message: string }>(error);
    }
  }
}
REASONS[200] = "rude";
show<Error[]>([new Refused(200), new Refused(200, "rude"), new BackendError("no"), new BackendError("no", 403, "c")]);

export function explain(error: Error): void {
  if (!(error instanceof ActionFailed)) {
    return;
  }
  show<{ name: string; channelId: string; channelType: number; messageId: string | undefined }>(error.action);
  throw new ActionFailed({ name: "send", channelId: "a", channelType: 2, messageId: undefined, content: "hi" }, error);
}

const translations: Partial<Record<ErrorCode, string>> = { installation_changed: "Start again", own_code: "No" };
show<string | undefined>(translations[errorCode(new Error())]);
show<ErrorCode[]>(["files_off", "not_granted"]);

export async function browse(chat: Chat, message: Message, file: File): Promise<void> {
  let type = PERSON;
  type = chat.type;
  await client.chat("team", type).send("yes", { replyTo: chat.lastMessage, clientMsgNo: undefined });
  show<{ messageId: string }[]>([await chat.sendFile(file, { replyTo: message }), await chat.retry(message)]);
  chat.discard(message);
  await chat.edit({ ...message, text: "noon?" }, message.content);
  await chat.edit(message, { ...message.content, content: "one?" });
  await chat.markRead({ messageSeq: 1 });
  const members: MemberPage = await chat.members((await chat.members()).next);
  show<{ uids: string[]; count: number; next: string }>(members);
  const present: Presence[] = [...(await chat.presence()), ...(await chat.presence(members.uids))];
  show<{ uid: string; isOnline: boolean; lastSeen: number }[]>(present);
  const found: SearchPage = await client.search("noon", { chat, cursor: undefined });
  show<{ messages: Bubble[]; next: string }>(found);
  await chat.jumpTo(message.reply ?? message);
  show<boolean | undefined>(found.incomplete);
  throw new BackendError("later", 429, "rate_limited", 1_000);
}

export async function change(chat: Chat, message: Message): Promise<void> {
  show<(boolean | undefined)[]>([message.isChanging, message.isLocked, message.isCut]);
  show<"loading" | "found" | "removed" | "missing" | "copy" | undefined>(message.reply?.state);
  show<boolean[]>([chat.mayEdit(message), chat.mayRecall(message)]);
  show<number[]>([chat.rules.editSeconds, chat.rules.recallSeconds]);
  show<string[] | undefined>((await chat.members()).moderators);
  show<Message[]>(await chat.fetchMessages([1, 2] as const));
  const photo: PickedFile = { uri: "file:///a.jpg", name: "a.jpg", type: "image/jpeg" };
  await chat.sendFile(photo);
  await chat.sendFile({ ...photo, size: undefined, width: 3, height: 2 }, { replyTo: message });
  await chat.edit({ messageId: "1", version: 0, content: message.content }, "one?");
  await chat.report(message);
  await chat.report({ messageId: "1" }, "spam");
  const switches: ChatSwitches = getSwitches(chat);
  show<{ muted: boolean; pinned: boolean; archived: boolean }>(switches);
  await setSwitch(chat, "archived", !switches.archived);
}

export async function moderate(chat: Chat, message: Message): Promise<void> {
  show<"operators" | "moderators" | undefined>(chat.rules.reports);
  show<[number, boolean, string | undefined]>([chat.mutedUntil, chat.hasGap, message.streamError]);
  show<{ firstSeq: number; lastSeq: number } | undefined>(chat.skipped);
  const mutes: MutePage = await chat.mutedMembers((await chat.mutedMembers()).next);
  show<{ uid: string; until: number; isByOperator: boolean }[]>(mutes.mutes);
  const reported: ReportPage = await chat.reportedMessages((await chat.reportedMessages()).next);
  show<{ message: Message; count: number }[]>(reported.reports);
  await chat.dismissReports(message);
}

export async function askBot(chat: Chat, message: Message): Promise<void> {
  await chat.sendFile(new File(["soup"], "menu.txt"));
  show<[true | undefined, string | undefined]>([message.file?.isStored, message.file?.mediaType]);
  show<(boolean | undefined)[]>([message.isBot, message.isStopped]);
  const answers: readonly PendingAnswer[] = chat.pendingAnswers;
  for (const answer of answers) {
    show<["thinking" | "writing" | "failed", boolean]>([answer.state, answer.mayStop]);
    await chat.stopAnswer(answer);
  }
  await chat.stopAnswer({ botUid: "helper", questionId: message.messageId });
}

const photo = new File(["pixels"], "lunch.jpg");

export async function sendMedia(chat: Chat, message: Message): Promise<void> {
  const voice: FileOptions = { media: "full", second: 3 };
  await chat.sendFile(new File(["sound"], "voice.ogg"), voice);
  try {
    await chat.sendFile(photo, { media: "small", replyTo: message });
  } catch (error) {
    if (error instanceof Refused && error.sizes) {
      show<number[]>([error.sizes.fileBytes, error.sizes.limitBytes]);
    }
  }
  show<"upload" | undefined>(message.waitsFor);
  if (message.file) {
    const { url, keyState, cover, isCoverStored, width, height, second } = message.file;
    show<["loading" | "refused" | undefined, string | undefined, true | undefined]>([keyState, cover, isCoverStored]);
    show<(number | undefined)[]>([width, height, second]);
    show<[string, boolean]>([chat.fileUrl(url), await chat.renewFileUrl(url)]);
  }
}

// -- elements --

const inbox: WukongInboxElement = document.createElement("wukong-inbox");
show<WukongChatElement | null>(document.querySelector("wukong-chat"));
show<HTMLElement[]>([new WukongChatElement(), new WukongInboxElement()]);
const texts: Texts = { send: "Go", "error.banned": "Banned", "error.own_code": "No" };
inbox.client = client;
inbox.channel = "lunch";
inbox.channelType = 2;
inbox.texts = texts;
inbox.allowUrl = (url) => url.protocol === "https:";
inbox.renderMessage = (message) => (message.isLocked ? document.createElement("b") : undefined);
inbox.renderMessage = (message) => message.messageId;
inbox.client = inbox.channel = inbox.channelType = inbox.texts = inbox.allowUrl = inbox.renderMessage = null;
inbox.client = inbox.channel = inbox.channelType = inbox.texts = inbox.allowUrl = inbox.renderMessage = undefined;
show<[Chat | null, string | null, number]>([inbox.chat, inbox.channel, inbox.channelType]);
await inbox.showMessage({ channelId: "lunch", channelType: 2, messageSeq: 1 });
inbox.focus();
inbox.addEventListener("chatchange", (event: ChatChangeEvent) => show<Chat | null>(event.detail.chat));
document.body.addEventListener("messagemenu", (event: MessageMenuEvent) => {
  event.detail.items.push({ label: "Forward", run: () => show<Message>(event.detail.message) });
});
inbox.features = "search members presence";
inbox.markdown = "bots";
inbox.markdown = "all";
inbox.reactions = ["👍"];
inbox.allowAction = (action: Action) => action.name !== "report" || action.message?.fromUid !== action.uid;
inbox.texts = { stopAnswer: "Stop", fileDeleted: "Gone", "error.store_full": "Full" };
inbox.features = inbox.markdown = inbox.reactions = inbox.allowAction = null;
inbox.features = inbox.markdown = inbox.reactions = inbox.allowAction = undefined;
show<[string, string | null]>([inbox.features, inbox.markdown]);
inbox.refreshMembers();
inbox.features = "media voice";
inbox.texts = { record: "Record", fileRefused: "Private", waitingForUpload: "Waiting" };
inbox.texts = {
  fileOffline: "Offline",
  searchIncomplete: "Older messages are missing",
  "error.may_have_position": "This photo may have a location",
  "error.shrink_failed": "This photo was not resized",
};
show<JSX.IntrinsicElements["wukong-chat"]>({ client, channel: "lunch", "channel-type": "2", features: "media" });
show<JSX.IntrinsicElements["wukong-inbox"]>({ client, onchatchange: (event) => show(event.detail) });

const element = document.createElement("wukong-chat");
element.features = "search delete";
element.allowAction = (action: AnyAction) => action.name !== "deleteChat";
export const widen = (action: Action): AnyAction => action;
export const someTexts: Partial<Texts> = { deleteChat: "Remove", "error.chat_changed": "A new message has arrived." };

// -- hooks --

export function useScreen(url: string): void {
  const list: ListSnapshot = useChats(client);
  show<[string, boolean, number]>([list.uid, list.isLoaded, list.unread]);
  show<string[]>(list.chats.map((row: ChatRow) => row.key));
  const open: ChatSnapshot = useChat(client, "lunch", 2);
  show<[Chat, readonly Message[], boolean]>([open.chat, open.messages, open.switches.archived]);
  show<boolean[]>(useChat(client, "ben").messages.map((message) => open.mayEdit(message)));
  show<string | undefined>(open.profileOf("ben").name);
  show<readonly PendingAnswer[]>(open.pendingAnswers);
  show<string>(open.fileUrl(url));
}

// -- the HTTP API --

const apiOptions: ApiOptions = { url: ["http://a", new URL("http://b")], token: "secret", timeoutMs: 1_000 };
const api = new WukongApi(apiOptions);
show<Routes>(new WukongApi());

export async function notify(callOptions: CallOptions, payload: Payload): Promise<void> {
  const team = { channel_id: "team", channel_type: GROUP };
  try {
    await api.channel({ ...team, subscribers: ["ann"] }, callOptions);
    await api.messageSend({ ...team, from_uid: "ann", payload }, { signal: AbortSignal.timeout(1), raw: true });
    const page = { ...team, login_uid: "ann", limit: 10 };
    const { messages } = await api.channelMessagesync(page, { onHeaders: show<Headers> });
    show<Body[]>(messages.map((each: MessageShape) => each.payload));
  } catch (error) {
    if (error instanceof ApiError) {
      show<{ status: number; code: string; reason: number; isOutcomeUnknown: boolean }>(error);
    }
  }
}

new WukongApi({ url: process.env.WUKONG_API, token: process.env.WUKONG_TOKEN, timeoutMs: Infinity });
const tokenOptions: TokenOptions = { lifetimeS: 60, deviceLevel: 0, deviceFlag: 1, audience: process.env.AUDIENCE };
show<Promise<string>[]>([signToken("secret", "ann"), signToken("secret", "ann", tokenOptions)]);
show<Error>(new ApiError("no", { status: 403, code: "banned", reason: 19, isOutcomeUnknown: false, cause: null }));
show<number | undefined>(new ApiError("later", { status: 429, code: "daily_limit", retryAfterMs: 1 }).retryAfterMs);

const lunch = { channel_id: "lunch", channel_type: 2 };
const signal = AbortSignal.timeout(1000);

const { url: cover } = await api.uploadFile(photo, { ...lunch, from_uid: "ann" }, { signal });
const body: SendFileBody = { ...lunch, from_uid: "ann", client_msg_no: "once", locked: 1, payload: { cover } };
await api.sendFile(new File(["frames"], "lunch.mp4"), body);
show<Response>(await api.downloadFile(cover, { signal }));

const edit: EditMessageBody = { ...lunch, login_uid: "ann", message_id: "1", payload: { type: 1, content: "noon" } };
await api.editMessage({ ...edit, expected_version: "0" }, { signal });
show<string[]>(await api.listSubscribers(lunch, { signal }));
show<{ kept: string[]; pending_nodes: number[] }>(await api.forgetUser("ben", { signal }));
show<{ erased: number; pending_nodes: number[] }>(await api.eraseAccount("ben", { signal }));

const { url } = await api.sendFile(
  new File(["soup"], "menu.txt"),
  { ...body, payload: { caption: "Today" } },
  { signal: AbortSignal.timeout(1000) },
);
await api.fileDelete({ file: url });

const webhookOptions: WebhookOptions = { toleranceS: 60 };
show<string[]>(await verifyWebhook<string[]>(["new", "old"], new Headers(), new Uint8Array(), webhookOptions));
show<unknown>(await verifyWebhook("secret", { host: "a", accept: ["b"] }, "{}"));

show<number>((await api.getMessageReported({ per_channel: 3, limit: 10 })).total);
show<number>((await api.purge({ all: true })).last_backup_ms);
await api.fileReplaceSecret();
show<RejectedProcess[] | undefined>((await api.getClusterStatus()).rejected);
try {
  show<boolean | undefined>((await api.getMessageSearch({ text: "noon" })).incomplete);
} catch (error) {
  if (error instanceof ApiError || error instanceof BackendError) {
    show<boolean | undefined>(error.incomplete);
  }
}

await api.messageSendbatch({ from_uid: "ann", subscribers: ["ben"], payload: "noon?", client_msg_no: "reminder-1" });

declare const problem: Problem;
declare const sentence: Sentence;
show<number | undefined>(problem.values?.count);
show<string | undefined>(sentence.values?.uid);

const missed = { channel_id: "lunch", channel_type: 2, pull_mode: 1, limit: 100 };
await api.channelMessagesync({ ...missed, login_uid: "ann", as_member: 1 });

export const item: HistoryItem = { ...missed, as_member: 1 };

await api.erase({ uid: "ann" });
await api.erase({ uid: "ann", channel_id: "lunch", channel_type: 2 });

const { parent } = await api.restoreDeletions({});

export const fork: Fork | null | undefined = parent;
export const positions: [number, number][] = fork?.positions ?? [];

const lostPhone: RevokeBody = { uid: "ann" };
await api.userRevokeTokens(lostPhone);

// -- the handler --

interface Question {
  uid: string;
  call: "session" | "conversations" | "commands" | "history" | "changes" | "pins" | "read" | "unread" | Change;
  channelId?: string;
  channelType?: number;
}
type Change = "edit" | "recall" | "react" | "pin" | "unpin";

const rules: BackendOptions = {
  allow: ({ uid, call, message }: Access) => call !== "recall" || message?.from_uid === uid,
  isMember: async (access: { uid: string; channelId: string; channelType: number }) => access.channelId === "lobby",
  wsUrl: ["ws://a"],
  deviceLevel: 1,
};
show<Backend>(createBackend(api, "bot", { allow: async (question: Question) => question.call !== "pin" }));
show<Promise<Row[]>>(createBackend(api, "bot")("commands", {}));
rules.allow?.({ uid: "ann", call: "history", channelId: "team", channelType: GROUP });

const handlerOptions: HandlerOptions<IncomingMessage> = {
  ...rules,
  authenticate: (request) => request.headers.cookie,
  onError: (error: Error) => show(error),
};
const handler: Handler<IncomingMessage> = createHandler(api, handlerOptions);
show<RequestListener>(handler);
createServer((request, response) => void handler(request, response));
createServer(createHandler(api, { authenticate: (request) => request.session.uid }));
export const POST: (request: Request) => Promise<Response> = createHandler<Request>(api, {
  authenticate: async (request) => request.headers.get("user"),
});

const grants: readonly Grant[] = ["read", "write", "pin", "members", "presence", "search"];
const call: UserCallName = "set_chat";
show<{ muted: boolean }>(await api.userCall({ uid: "ann", call, body: { muted: true }, grants: [...grants] }));
const FOR_STAFF: Access["call"][] = ["logout", "set_chat", "members", "presence", "search"];
createBackend(api, "bot", { grants, allow: (access) => !FOR_STAFF.includes(access.call), isMember: undefined });
const signing = { tokenSecret: process.env.WUKONG_SECRET, tokenAudience: "app", wsUrl: process.env.WUKONG_WS };
const authenticate = (request: FastifyRequest) => request.headers.cookie;
Fastify().all("/chat/*", createHandler(api, { ...signing, authenticate }));

const moreGrants: Grant[] = ["react", "edit", "recall", "block", "report", "moderate"];
const FOR_MODERATORS: Access["call"][] = ["block", "unblock", "blocked", "report", "mute", "unmute"];
const allow = ({ call, blockedUid, mutedUid, seconds = 0 }: Access) =>
  !FOR_MODERATORS.includes(call) && !(blockedUid ?? mutedUid)?.startsWith("staff-") && seconds < 3_600;
createBackend(api, "ann", { grants: moreGrants, allow, deviceFlag: 0 });
show<Access["call"][]>(["mutes", "reports", "dismiss", "upload", "stop_answer"]);
