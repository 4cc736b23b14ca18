export declare const PERSON: 1;
export declare const GROUP: 2;

/** Texts of the reason codes with which the server refuses a message. Add those of your own pre-send hook. */
export declare const REASONS: Record<number, string>;

/** A text, which is sent as `{ type: 1, content: text }`, or any JSON object. */
export type Content = string | object;

/** A message never changes: an edit, a reaction or the next part of a stream replaces it by a new object. */
export interface Message {
  /** Empty while the message is being sent. */
  readonly messageId: string;
  /** Position in its channel; 0 while it is being sent, and if it is not stored. */
  readonly messageSeq: number;
  /** The sender's number of the message. It stays when the message is stored, so it suits as a key in lists. */
  readonly clientMsgNo: string;
  /** In a chat of two, the other user's uid; empty for the system account. */
  readonly channelId: string;
  readonly channelType: number;
  readonly fromUid: string;
  /** Unix seconds. */
  readonly timestamp: number;
  /** The payload as JSON, or as a string if it is not JSON. Other users have written it, so check its form. */
  readonly content: any;
  /** The words of a text or of a stream so far; empty for other contents. */
  readonly text: string;
  readonly isSending: boolean;
  /** A bot is still writing it. */
  readonly isStreaming: boolean;
  /** 0 until the message is edited, recalled or erased. */
  readonly version: number;
  readonly updatedAtMs?: number;
  /** Recalled by `revoker`, or erased if that is empty. */
  readonly isRemoved: boolean;
  readonly revoker: string;
  /** Reactions and pins are up to date while the chat has a subscriber. */
  readonly reactions: readonly { uid: string; emoji: string }[];
  readonly isPinned: boolean;
  /** Users who have read it, and members who have not. Up to date for the user's own messages, while the chat has a subscriber. */
  readonly readCount: number;
  readonly unreadCount?: number;
}

export interface Sent {
  messageId: string;
  messageSeq: number;
}

export interface SendOptions {
  /** The number of a message that an earlier page has tried to send, so that it is stored only once. */
  clientMsgNo?: string;
  /** Do not store the message: only connected users receive it. */
  noPersist?: boolean;
  /** Send a command, which is for the app and not shown. */
  syncOnce?: boolean;
}

/** A channel as the user sees it. Methods that call the back end reject with BackendError. */
export interface Chat {
  readonly id: string;
  readonly type: number;
  /** Oldest first and without gaps, then those that are being sent. A new array after every change of the chat. */
  readonly messages: readonly Message[];
  readonly lastMessage: Message | undefined;
  /** The newest page of the history is there, or the back end has refused it. */
  readonly isLoaded: boolean;
  readonly hasOlder: boolean;
  readonly unread: number;
  readonly isMentioned: boolean;
  readonly isMarkedUnread: boolean;
  readonly pins: readonly Message[];
  /** The uids of the users who are typing. */
  readonly typing: readonly string[];
  /** Loads the history, and calls the listener now and after every change. Returns a function that ends the subscription. */
  readonly subscribe: (listener: (messages: readonly Message[]) => void) => () => void;
  loadOlder(): Promise<void>;
  /** As `send` of the client. */
  send(content: Content, options?: SendOptions): Promise<Sent>;
  /** Call it at every key; it sends at most one command in 3 seconds. */
  sendTyping(): void;
  /** Pass the message as the user saw it: if it has changed since, the error has the code "version_conflict". */
  edit(message: Message, content: Content): Promise<void>;
  recall(message: Pick<Message, "messageId">): Promise<void>;
  /** A user has one reaction per message; "" takes it back. */
  react(message: Pick<Message, "messageId">, emoji: string): Promise<void>;
  pin(message: Pick<Message, "messageId">): Promise<void>;
  unpin(message: Pick<Message, "messageId">): Promise<void>;
  markRead(): Promise<void>;
  markUnread(): Promise<void>;
}

/** "waiting": the connection is lost or the login failed, and the client tries again. "stopped": only `start` connects again. */
export type State = "connecting" | "connected" | "waiting" | "stopped";

export interface Events {
  state: { state: State; reason: string };
  /** A message that this client did not send. With a back end: each once, and in the order of its channel. */
  message: Message;
  /** A message of a chat's `messages` was edited, recalled or erased, or its stream has ended. */
  update: Message;
  /** A command message. Those that were sent while the client was offline need the option `commands`. */
  command: Message;
  /** A read in the background has failed. The client repeats it, unless the back end has refused it with 400 or 403. */
  error: Error;
  /** An event of a message stream as the server sends it. Chats apply these themselves. */
  stream: { type: string; client_msg_no: string; message_id: string; event_key: string; payload?: any; [field: string]: unknown };
  /** After each login: whether the server sends the event "change". */
  hints: { enabled: boolean };
  /** A hint of the server. Chats follow these themselves. */
  change: { channelId: string; channelType: number; type: "message_updated" | "message_reacted" | "message_pinned" | "message_read" };
}

/** Makes a call to your back end and resolves to its JSON. An error with `status` 400 or 403 is final; reads repeat others. */
export type Backend = (call: string, body: Record<string, unknown>) => Promise<any>;

export interface Login {
  /** With several addresses, each attempt takes the next one. */
  url: string | readonly string[];
  uid: string;
  token?: string;
}

export interface ClientOptions {
  /** The URL below which your back end serves the calls of `createHandler`, or a function that makes them. */
  backend?: string | URL | Backend;
  /** For requests to that URL, such as Authorization. Cookies of the same origin are sent anyway. */
  headers?: Record<string, string> | (() => Record<string, string> | Promise<Record<string, string>>);
  /** Called before each connect. Default: the call `session` of the back end */
  login?: () => Login | Promise<Login>;
  /** For Node 20, which has none: the class of the package "ws". */
  WebSocket?: new (url: string) => unknown;
  /** The `positions` of an earlier client: messages after them are delivered. */
  positions?: Readonly<Record<string, number>>;
  /** Where the event "message" begins in chats without a position. Default: "now" */
  start?: "now" | "unread";
  /** Also deliver the stored commands that the user has missed, and acknowledge them. Set it for only one client of a user. */
  commands?: boolean;
  /** Messages in a page of the history, up to 100. Default: 50 */
  pageCount?: number;
  /** Without a back end: receive the events "hints" and "change". */
  hints?: boolean;
}

export declare class WukongClient extends EventTarget {
  constructor(options: ClientOptions);
  readonly state: State;
  /** Empty before the first login. */
  readonly uid: string;
  /** The chats that have a message or were opened, the most recent first. A new array after every change. */
  readonly chats: readonly Chat[];
  /** The seq of the last delivered message of each chat. It is JSON, for the option `positions` of the next client. */
  readonly positions: Record<string, number>;
  /** Calls the listener now and after every change of a chat or of `state`. Returns a function that ends the subscription. */
  readonly subscribe: (listener: (chats: readonly Chat[]) => void) => () => void;
  /** Always the same object for a channel. For a chat of two, the default type, the id is the other user's uid. */
  chat(channelId: string, channelType?: number): Chat;
  /** Returns a function that removes the listener. `addEventListener` gives the same values in `event.detail`. */
  on<Name extends keyof Events>(name: Name, listener: (value: Events[Name]) => void): () => void;
  /** Connects, and reconnects until `stop`, or until the server logs the user out. */
  start(): void;
  /** Disconnects. Messages that wait are rejected. */
  stop(reason?: string): void;
  /** Closes the connection and connects again. Does nothing while the state is "stopped", or two devices could log each other out forever. */
  reconnect(): void;
  /** Catches up as after a login, for example on what the user has read in another tab. Resolves to false if a read has failed. */
  refresh(): Promise<boolean>;
  /**
   * Sends any JSON value of up to 640 KiB as it is. Resolves when the message is stored, and rejects with Refused. While the client reconnects,
   * messages wait and keep their order, and the server stores each only once.
   */
  send(channelId: string, channelType: number, content: unknown, options?: SendOptions): Promise<Sent>;
  /** A new `clientMsgNo`. */
  static newNumber(): string;
}

export declare class Refused extends Error {
  constructor(code: number, text?: string);
  /** A key of REASONS; 0 if the client has stopped or too many messages wait. */
  readonly code: number;
}

/** A failed request to the back end. Without a status or with 5xx, a change may still have been made. */
export declare class BackendError extends Error {
  constructor(text: string, status?: number, code?: string);
  readonly status: number | undefined;
  /** Such as "version_conflict" or "not_author". */
  readonly code: string | undefined;
}

/** A JSON value as a payload in base64. */
export declare function encode(content: unknown): string;
/** The JSON value of a payload in base64, or its text if it is not JSON. */
export declare function decode(payload: string): any;
