/** The options of the client. */
import type { Backend, HeaderSource } from "./calls.js";
import type { Login } from "./connection.js";
import type { Host, UploadTarget } from "./platform/host.js";
import type { ProfileLoader } from "./profiles.js";
import type { ClientStorage, OutboxStorage } from "./storage/storage.js";

/** The options of the client. The class Chat is a parameter, because chats read the options. */
export interface Options<Chat> {
  /** Without a back end: the server's WebSocket address. With several addresses, each attempt takes the next one. */
  url?: string | readonly string[] | undefined;
  /** The user who logs in at `url`. */
  uid?: string | undefined;
  /** The user's token, or a function that is called before each connect. It returns null if the login has expired. */
  token?: string | (() => string | null | Promise<string | null>) | undefined;
  /** The kind of device that the token is for: 0 phone, 1 web, 2 PC. Default: 1 */
  deviceFlag?: number | undefined;
  /** The id of this device, for a token of its own. Two running clients must not share one. Default: a random id */
  deviceId?: string | undefined;
  /** The URL below which your back end serves the calls of `createHandler`, or a function that makes them. */
  backend?: string | URL | Backend | undefined;
  /** The headers for requests to the URL in `backend`, such as Authorization. Cookies of the same origin are sent anyway. */
  headers?: HeaderSource | undefined;
  /** Returns the login, and is called before each connect. Default: the call `session` of the backend */
  login?: (() => Login | Promise<Login>) | undefined;
  /** Whether failed messages stay in `messages`, for `retry` and `discard`. */
  keepFailed?: boolean | undefined;
  /**
   * Keeps what waits to be sent across reloads. An asynchronous one also keeps the chats, for a start without a network.
   * null: the client stores nothing. Default: a page's `sessionStorage`
   */
  storage?: ClientStorage | OutboxStorage | null | undefined;
  /** The room for a user's chats in the storage. Default: 1,500,000, but 0 in a synchronous one such as `localStorage` */
  storageBytes?: number | undefined;
  /** Returns the names and avatars of users or channels, for `client.profile` and `chat.profile`. */
  profiles?: ProfileLoader | undefined;
  /**
   * Keeps the files of `sendFile` in your own store instead of the server's.
   * Returns where the client uploads the file to, or uploads it and returns its address.
   * It gets the File or the PickedFile, and may report values from 0 to 1 to `onProgress`.
   */
  upload?:
    | ((
        file: File & { readonly uri?: string },
        chat: Chat,
        onProgress: (progress: number) => void,
      ) => UploadTarget | string | Promise<UploadTarget | string>)
    | undefined;
  /** For apps on WuKongIM's SDKs: a reply has a copy of its original, which outlives a recall. Default: it only names it */
  quoteCopy?: boolean | undefined;
  /** The WebSocket class. Default: the global one */
  WebSocket?: (new (url: string) => unknown) | undefined;
  /** The adapter from "wukong-im-client/mini-program", which replaces WebSocket, fetch and the events of a page. */
  host?: Host | undefined;
  /** The `positions` of an earlier client: messages after them are delivered. */
  positions?: Readonly<Record<string, number>> | undefined;
  /** Where the event "message" begins in chats without a position. Default: "now" */
  start?: "now" | "unread" | undefined;
  /** A new program also gets the commands from before its start that the user has not acknowledged. */
  commands?: boolean | undefined;
  /** The length of the list of chats, up to 20,000, which Infinity stands for. Default: the server's, which is 1,000 */
  chatCount?: number | undefined;
  /** Whether a sync of the list brings only the chats that are unread. */
  unreadOnly?: boolean | undefined;
  /** The list brings only this many bytes of the text of each `lastMessage`. Default: whole messages */
  previewBytes?: number | undefined;
  /** The number of messages in a page of the history, up to 100. Default: 50 */
  pageCount?: number | undefined;
  /** With only `login`: receive the events "hints" and "change". */
  hints?: boolean | undefined;
}
