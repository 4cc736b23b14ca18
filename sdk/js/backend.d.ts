import type { MessageShape, Routes } from "./routes.js";
import type { Backend } from "./wukong-client.js";

export type * from "./routes.js";

export interface ApiOptions {
  /** The HTTP API. For a cluster, the addresses of all nodes: as a list, or separated by commas. Default: http://127.0.0.1:5001 */
  url?: string | URL | readonly (string | URL)[];
  /** The server's managerToken, if it has one. */
  token?: string;
  /** Time limit of each attempt. Default: 10,000 */
  timeoutMs?: number;
}

/** Client of the HTTP API. A method has the name of its route: `/message/send` is `messageSend`, `GET /route` is `getRoute`. */
export declare class WukongApi {
  constructor(options?: ApiOptions);
}
export interface WukongApi extends Routes {}

export declare class ApiError extends Error {
  /** The HTTP status; 0 without an answer. Refusals that the server sends with HTTP 200 have 403 or 404. */
  readonly status: number;
  /** Such as "version_conflict", or empty. */
  readonly code: string;
  /** The reason code of a refused message or a banned user, or 0. */
  readonly reason: number;
  /** The server may have made the change. */
  readonly isOutcomeUnknown: boolean;
}

export interface Access {
  uid: string;
  call:
    | "session" | "conversations" | "commands" | "history" | "changes" | "pins" | "read" | "unread"
    | "edit" | "recall" | "react" | "pin" | "unpin";
  /** Absent for session, conversations and commands. */
  channelId?: string;
  channelType?: number;
  /** For edit, recall, react, pin and unpin. */
  message?: MessageShape;
}

export interface BackendOptions {
  /** Your own rules, asked after the built-in checks have passed. It can only refuse more. */
  allow?(access: Access): boolean | Promise<boolean>;
  /** Replaces the check that the user is a subscriber of a channel, for example for public rooms. Not asked for chats of two. */
  isMember?(access: { uid: string; channelId: string; channelType: number }): boolean | Promise<boolean>;
  /** What clients connect to, such as "wss://im.example.com/ws". Default: the answer of GET /route */
  wsUrl?: string | string[];
  /** 2, the default: tabs stay connected side by side, and the user counts as online. 0: not as online. 1: only one tab. */
  deviceLevel?: 0 | 1 | 2;
}

export interface HandlerOptions<R> extends BackendOptions {
  /** Returns the uid of the request's user, from your own login, or nothing to refuse the request with 401. */
  authenticate(request: R): string | null | undefined | Promise<string | null | undefined>;
  /** Gets the errors that are not shown to the page. Default: console.error */
  onError?(error: unknown): void;
}

export interface Handler<R> {
  /** For node:http and Express. */
  (request: R, response: { writeHead(status: number, headers: Record<string, string>): unknown; end(body: string): unknown }): Promise<void>;
  /** For frameworks with the Request and Response of fetch. */
  (request: R): Promise<Response>;
}

/** Serves the calls of WukongClient below any path, and the client itself as wukong-client.js. */
export declare function createHandler<R = any>(api: WukongApi, options: HandlerOptions<R>): Handler<R>;

/** The same calls for one user without HTTP: the option `backend` of a client in your back end, such as a bot. */
export declare function createBackend(api: WukongApi, uid: string, options?: BackendOptions): Backend;
