/** An app for what version 0.6 of the package has added or changed. It is only compiled, and never changes. */
import {
  ActionFailed,
  type Chat,
  type ChatSwitches,
  type ClientOptions,
  type ClientStorage,
  getSwitches,
  type Login,
  type Message,
  type PickedFile,
  type Rules,
  setSwitch,
  WukongClient,
} from "wukong-im-client";
import { type Access, ApiError, createBackend, type Grant, WukongApi } from "wukong-im-client/backend";
import { createIndexedDbStorage } from "wukong-im-client/indexeddb";

// The app's own types.
type Who = "members" | "moderators";
interface Room {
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
declare function show<Value>(value: Value): void;

// Rules of the app's own, for its tests and previews.
export const sample: Rules = {
  history: "joined",
  post: "moderators",
  pin: "members",
  mentionAll: "members",
  editSeconds: 900,
  recallSeconds: Infinity,
};

const texts = new Map<string, string>();
const storage: ClientStorage = {
  getAllKeys: async () => [...texts.keys()],
  getItem: async (key) => texts.get(key),
  setItem: async (key, value) => texts.set(key, value),
  removeItem: async (key) => texts.delete(key),
};
const login: Login = { url: "ws://a", uid: "ann", token: "secret", deviceFlag: 0 };
const options: ClientOptions = {
  login: () => login,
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
show<Session>(new WukongClient(options));

export function explain(error: Error): void {
  if (!(error instanceof ActionFailed)) {
    return;
  }
  show<{ name: string; channelId: string; channelType: number; messageId: string | undefined }>(error.action);
  throw new ActionFailed({ name: "send", channelId: "a", channelType: 2, messageId: undefined, content: "hi" }, error);
}

export async function use(chat: Chat, message: Message): Promise<void> {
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

const api = new WukongApi();
show<number | undefined>(new ApiError("later", { status: 429, code: "daily_limit", retryAfterMs: 1 }).retryAfterMs);
const grants: Grant[] = ["react", "edit", "recall", "block", "report", "moderate"];
const FOR_STAFF: Access["call"][] = ["block", "unblock", "blocked", "report", "mute", "unmute"];
const allow = ({ call, blockedUid, mutedUid, seconds = 0 }: Access) =>
  !FOR_STAFF.includes(call) && !(blockedUid ?? mutedUid)?.startsWith("staff-") && seconds < 3_600;
createBackend(api, "ann", { grants, allow, deviceFlag: 0 });
