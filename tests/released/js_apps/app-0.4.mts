/** An app for version 0.4 of the package. It is only compiled, and never changes. */
import { createServer, type IncomingMessage, type RequestListener } from "node:http";
import {
  type Backend,
  BackendError,
  type Chat,
  type ClientOptions,
  type Content,
  decode,
  type Events,
  encode,
  GROUP,
  type Login,
  type Message,
  PERSON,
  REASONS,
  Refused,
  type SendOptions,
  type Sent,
  type State,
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
  type Handler,
  type HandlerOptions,
  type MessageShape,
  type Payload,
  type Routes,
  WukongApi,
} from "wukong-im-client/backend";

// The app's own types.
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
interface Room {
  id: string;
  type: number;
  messages: readonly Row[];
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
}
declare function show<Value>(value: Value): void;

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
}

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
