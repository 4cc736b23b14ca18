/** An app for what version 0.5 of the package has added or changed. It is only compiled, and never changes. */
import Fastify, { type FastifyRequest } from "fastify";
import {
  BackendError,
  type Chat,
  type ClientOptions,
  type FileContent,
  GROUP,
  type ImageContent,
  type Login,
  type MemberPage,
  type Message,
  type OutboxStorage,
  PERSON,
  type Presence,
  type Profile,
  type ProfileLoader,
  type RawContent,
  type Reply,
  type SearchPage,
  type UploadTarget,
  WukongClient,
} from "wukong-im-client";
import {
  type Access,
  ApiError,
  createBackend,
  createHandler,
  type Grant,
  signToken,
  type TokenOptions,
  type UserCallName,
  WukongApi,
} from "wukong-im-client/backend";

// The app's own types.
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
interface Room {
  messages: readonly Bubble[];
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
}
declare function show<Value>(value: Value): void;

interface Poll extends RawContent {
  options: string[];
}
const isPoll = (content: RawContent): content is Poll => Array.isArray(content.options);

export function readContent(message: Message): void {
  show<Bubble>(message);
  show<RawContent>(message.content);
  show<number>(message.content.place.latitude);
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

const storage: OutboxStorage = { length: 0, key: () => null, getItem: () => null, setItem() {}, removeItem() {} };
const profiles: ProfileLoader = async (ids, channelType) =>
  Object.fromEntries(ids.map((id): [string, Profile] => [id, { name: `${channelType} ${id}`, avatar: undefined }]));
const upload = async (file: File, chat: Chat): Promise<UploadTarget> => ({
  uploadUrl: `/put/${chat.id}`,
  headers: { "content-type": file.type },
  url: `/get/${file.name}`,
});
const options: ClientOptions = {
  url: process.env.WUKONG_WS,
  uid: process.env.USER,
  token: async () => null,
  keepFailed: true,
  hideDeleted: true,
  storage,
  profiles,
  upload,
};
const login: Login = { url: "ws://a", uid: "ann", token: process.env.TOKEN, calls: ["sync"] as const };
new WukongClient({ url: ["ws://a"], uid: "ann", token: "secret", storage: localStorage, profiles: () => ({}) });
new WukongClient({ backend: undefined, login: () => login, upload: () => ({ uploadUrl: "/a", url: "/a" }) });

const client = new WukongClient(options);
show<{ isLoaded: boolean; unread: number; chats: readonly Room[]; logout: () => Promise<void> }>(client);
show<[string, boolean]>([client.profile("ann").name, client.supports("search")]);
client.on("state", ({ error }) => show<number | undefined>(error?.status));

export async function use(chat: Chat, message: Message, file: File): Promise<void> {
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
  throw new BackendError("later", 429, "rate_limited", 1_000);
}

const api = new WukongApi({ url: process.env.WUKONG_API, token: process.env.WUKONG_TOKEN });
const tokenOptions: TokenOptions = { lifetimeS: 60, deviceLevel: 0, deviceFlag: 1, audience: process.env.AUDIENCE };
show<Promise<string>[]>([signToken("secret", "ann"), signToken("secret", "ann", tokenOptions)]);
show<Error>(new ApiError("no", { status: 403, code: "banned", reason: 19, isOutcomeUnknown: false, cause: null }));

const grants: readonly Grant[] = ["read", "write", "pin", "members", "presence", "search"];
const call: UserCallName = "set_chat";
show<{ muted: boolean }>(await api.userCall({ uid: "ann", call, body: { muted: true }, grants: [...grants] }));
const FOR_STAFF: Access["call"][] = ["logout", "set_chat", "members", "presence", "search"];
createBackend(api, "bot", { grants, allow: (access) => !FOR_STAFF.includes(access.call), isMember: undefined });
const signing = { tokenSecret: process.env.WUKONG_SECRET, tokenAudience: "app", wsUrl: process.env.WUKONG_WS };
const authenticate = (request: FastifyRequest) => request.headers.cookie;
Fastify().all("/chat/*", createHandler(api, { ...signing, authenticate }));
