/** The WebSocket to the server: login, reconnects, and the JSON-RPC requests that wait for an answer. */

import { findUidProblem } from "../uid.js";
import { errorCode } from "./error-code.js";
import { BackendError, type ErrorDetails, hasStatus, NO_LOGOUT_REASON, REASONS, Refused, toError } from "./errors.js";
import type { Events, State } from "./events.js";
import { Installation } from "./installation.js";
import { tryOptional } from "./platform/failures.js";
import type { Host, Socket } from "./platform/host.js";
import { isPageHidden } from "./platform/web-extras.js";
import { UrlCheck } from "./url-check.js";
import { APP_TIMEOUT_MS, Backoff, createRandomId, runSoon, Timer, withTimeLimit } from "./util.js";
import { Watchdog } from "./watchdog.js";

const WEB = 1;
export const SUCCESS = 1;
const LOGIN_REFUSED = 2;
const KICKED = 12;
const LOGIN_BANNED = 19;
const BANNED = "banned";

/** An attempt that has taken this long may hang in a network that is gone. */
const STALLED_LOGIN_MS = 5_000;

export interface Login {
  /** The server's WebSocket URL. With several URLs, each attempt takes the next one. */
  url: string | readonly string[];
  uid: string;
  token?: string | undefined;
  /** The kind of device that the token is for: 0 phone, 1 web, 2 PC. Default: the client's option, or 1 */
  deviceFlag?: number | undefined;
  /** The id of the device, if the token is for only one. Default: the client's option, or a random id */
  deviceId?: string | undefined;
  /** The calls that the backend serves, for `client.supports`. A backend must serve `sync`, which loads the chats. */
  calls?: readonly string[] | undefined;
}

/** @internal A JSON-RPC frame of the server. */
export interface Frame {
  id?: string;
  method?: string;
  params?: unknown;
  result?: unknown;
  error?: { code: number; message: string; data?: ErrorDetails };
}

/** @internal A request that waits for its answer. */
export interface Request {
  method: "send" | "call";
  params: object;
  /** Gets no frame if the connection was lost during a call. The outbox takes a send back, and repeats it. */
  onAnswer(frame?: Frame): void;
  /** Gets the answer instead if the request was taken back after it was written, and the connection has lasted. */
  onLateAnswer?(frame: Frame): void;
}

interface OpenRequest {
  request: Request;
  /** Of its frame; 0 until it is written. */
  sizeBytes: number;
}

/** @internal The steps of a connection that the client takes part in. */
export interface ConnectionHandler {
  /** If true, a refused token ends the attempts. */
  hasFixedToken: boolean;
  getLogin(): Login | Promise<Login>;
  /** Runs before the socket is opened. */
  onLoginKnown(login: Login): Promise<void>;
  /** The login names another installation than the client knew. Runs before any request is written. */
  onNewInstallation(previousId: string): void;
  /** Runs before the state becomes "connected". */
  onLoggedIn(): Promise<void>;
  onClosed(): void;
  /** The user is banned, or the server has logged them out. */
  onDenied(): void;
  onNotification(method: string, params: unknown): void;
  onState(event: Events["state"]): void;
}

/** @internal */
export class Connection {
  state: State = "stopped";
  uid = "";
  readonly installation = new Installation();
  /** The server's clock minus the device's at the last login. */
  clockOffsetMs: number | undefined;
  /** A lower bound of the true offset. `clockOffsetMs` also includes the time that the login took to reach the server. */
  leastClockOffsetMs: number | undefined;
  #loginSentAtMs = 0;
  #handler: ConnectionHandler;
  #host: Host;
  #socket: Socket | undefined;
  #isLoggedIn = false;
  #isPaused = false;
  #attemptStartMs = 0;
  /** Rises whenever a socket is closed, so that the steps and events of earlier attempts are ignored. */
  #attempt = 0;
  #nextUrlIndex = 0;
  /** The URLs of the last login other than that of its socket, in the order in which to try them. */
  #otherUrls: string[] = [];
  /** The URL that has answered a check. The next attempt takes it, even if its login lists the URLs in another order. */
  #checkedUrl: string | undefined;
  #urlCheck: UrlCheck;
  #requestsCount = 0;
  /** By id, in the order of sending. */
  #requests = new Map<string, OpenRequest>();
  /** By id, the written requests that were taken back, and that wait for `onLateAnswer`. */
  #withdrawn = new Map<string, Request>();
  /** The beginning of a frame that comes in parts. */
  #unfinishedFrame = "";
  #randomDeviceId = createRandomId();
  #backoff = new Backoff();
  #retryTimer = new Timer();
  #loginTimer = new Timer();
  #watchdog = new Watchdog({
    countOpenBytes: () => this.#openRequests.reduce((sum, each) => sum + each.sizeBytes, 0),
    writePing: () => this.write({ id: "ping", method: "ping" }),
    onSilence: () => this.reconnect("no answer"),
    wantsOtherNode: () => this.#wantsOtherNode,
    onLatePong: () =>
      this.#urlCheck.start(this.#otherUrls, (url) => {
        this.#checkedUrl = url;
        this.reconnect("no answer");
      }),
  });

  constructor(handler: ConnectionHandler, host: Host) {
    this.#handler = handler;
    this.#host = host;
    this.#urlCheck = new UrlCheck(host);
  }

  /** The server's time in unix seconds. The clock of a device may be wrong by hours. */
  get now(): number {
    return Math.floor((Date.now() + (this.clockOffsetMs ?? 0)) / 1000);
  }

  /** Requests are written at once. That is so before the state becomes "connected". */
  get isLoggedIn(): boolean {
    return this.#isLoggedIn;
  }

  get isBacklogged(): boolean {
    return this.#watchdog.isBacklogged;
  }

  get #openRequests(): OpenRequest[] {
    return [...this.#requests.values()];
  }

  get #wantsOtherNode(): boolean {
    // An answer may be waiting behind an unfinished frame.
    const isPossible = this.#otherUrls.length > 0 && !this.#unfinishedFrame && !isPageHidden();
    return isPossible && this.#openRequests.some(({ request }) => request.method === "send");
  }

  start(): void {
    this.#host.check?.();
    if (this.state === "stopped") {
      void this.#connect();
    }
  }

  stop(reason: string, error?: Error, code = error && errorCode(error), reasonCode?: number): void {
    this.#isPaused = false;
    this.#close();
    this.#failCalls();
    const details = { ...(code && { code }), ...(error && { error }), ...(reasonCode !== undefined && { reasonCode }) };
    this.#setState({ state: "stopped", reason, ...details });
  }

  stopForOtherUser(): void {
    this.stop("another user has logged in; create a new client", undefined, "user_changed");
  }

  /** Closes the socket, and connects again after a delay. */
  reconnect(reason: string): void {
    if (this.state === "stopped") {
      return;
    }
    this.#close();
    if (!this.#isPaused) {
      this.#retryTimer.start(this.#backoff.nextDelayMs(), () => this.#connect());
    }
    this.#setState({ state: "waiting", reason: this.#isPaused ? "paused" : reason });
  }

  /** Resolves to whether the app has confirmed the user's login. If it refuses, a reconnect stops the client. */
  async checkLogin(): Promise<boolean> {
    const attempt = this.#attempt;
    let hasEnded: boolean;
    let isConfirmed = false;
    try {
      const getLogin = () => withTimeLimit("the request for a token", APP_TIMEOUT_MS, () => this.#handler.getLogin());
      hasEnded = this.uid !== "" && (await getLogin()).uid !== this.uid;
      isConfirmed = !hasEnded;
    } catch (error) {
      hasEnded = hasStatus(error, 400, 401, 403);
    }
    if (hasEnded && attempt === this.#attempt) {
      this.reconnect("another user has logged in");
    }
    return isConfirmed;
  }

  /** Connects without the rest of the delay, or checks that the connection still works. */
  wake(): void {
    if (this.state === "stopped" || this.#isPaused) {
      return;
    }
    if (this.#isLoggedIn) {
      this.#watchdog.ping();
    } else if (this.state === "waiting" || Date.now() > this.#attemptStartMs + STALLED_LOGIN_MS) {
      this.#close();
      this.#backoff.reset();
      void this.#connect();
    }
  }

  /** Closes the socket once its requests are answered, and stays in the state "waiting" until `resume`. */
  pause(): void {
    if (this.state !== "stopped" && !this.#isPaused) {
      this.#isPaused = true;
      this.#closeIfPaused();
    }
  }

  resume(): void {
    this.#isPaused = false;
    this.wake();
  }

  /** Sends the request now or after the next login. Returns a function that stops waiting for its answer. */
  request(request: Request): () => void {
    const id = `${request.method}-${++this.#requestsCount}`;
    const open = { request, sizeBytes: 0 };
    this.#requests.set(id, open);
    if (this.#isLoggedIn) {
      this.#writeRequest(id, open);
    }
    return () => {
      if (this.#requests.delete(id)) {
        if (this.#isLoggedIn && request.onLateAnswer) {
          this.#withdrawn.set(id, request);
        }
        // The caller is in the middle of a step, which may be the closing of this socket.
        runSoon(() => this.#isLoggedIn && this.#closeIfPaused());
      }
    };
  }

  /** Returns the size of the frame. */
  write(frame: object): number {
    const text = JSON.stringify({ jsonrpc: "2.0", ...frame });
    try {
      this.#socket?.send(text);
    } catch {
      // No later frame may overtake this one. The reconnect waits, because the caller is in the middle of a step.
      this.#closeSocket();
      this.#retryTimer.start(0, () => this.reconnect("the socket has failed"));
    }
    return text.length;
  }

  #writeRequest(id: string, open: OpenRequest): void {
    const { method, params } = open.request;
    open.sizeBytes = this.write({ id, method, params });
    this.#watchdog.onRequest();
  }

  #closeIfPaused(): void {
    if (this.#isPaused && !(this.#isLoggedIn && this.#requests.size > 0)) {
      this.reconnect("");
    }
  }

  #setState(event: Events["state"]): void {
    this.state = event.state;
    this.#handler.onState(event);
  }

  async #connect(): Promise<void> {
    const attempt = this.#attempt;
    this.#attemptStartMs = Date.now();
    this.#loginTimer.start(APP_TIMEOUT_MS, () => this.reconnect("no answer to the request for a token"));
    this.#setState({ state: "connecting", reason: "" });
    try {
      const login = await this.#handler.getLogin();
      const problem = findUidProblem(login.uid);
      if (problem) {
        // The server would close the socket, as it does for a problem that passes.
        throw new BackendError(problem, 400);
      }
      if (attempt === this.#attempt) {
        this.#loginTimer.stop();
        await this.#handler.onLoginKnown(login);
      }
      if (attempt === this.#attempt) {
        this.#open(login);
      }
    } catch (error) {
      this.#onLoginFailed(attempt, error);
    }
  }

  #open({ url, uid, token, deviceFlag = WEB, deviceId = this.#randomDeviceId }: Login): void {
    const attempt = this.#attempt;
    const isCurrent = () => attempt === this.#attempt;
    if (typeof (token ?? "") !== "string") {
      throw new TypeError(`the token must be a string, not ${typeof token}`);
    }
    this.#socket = this.#host.openSocket(this.#chooseUrl([url].flat()), {
      onOpen: () => {
        const params = { version: 5, uid, token, deviceFlag, deviceId, clientTimestamp: Date.now() };
        if (isCurrent()) {
          this.#loginSentAtMs = params.clientTimestamp;
          this.#watchdog.expectLoginStep();
          this.write({ id: "connect", method: "connect", params: { ...params, parts: true } });
        }
      },
      onMessage: (text) => isCurrent() && this.#receive(text),
      onClose: (reason) => isCurrent() && this.reconnect(reason || "connection closed"),
    });
    this.#watchdog.expectLoginStep();
  }

  #chooseUrl(urls: string[]): string {
    const checkedIndex = urls.indexOf(this.#checkedUrl ?? "");
    const index = checkedIndex < 0 ? this.#nextUrlIndex % Math.max(urls.length, 1) : checkedIndex;
    const url = urls[index] ?? "";
    this.#checkedUrl = undefined;
    this.#nextUrlIndex = index + 1;
    this.#otherUrls = [...urls.slice(index), ...urls.slice(0, index)].filter((each) => each !== url);
    return url;
  }

  #onLoginFailed(attempt: number, thrown: unknown): void {
    if (attempt !== this.#attempt) {
      return;
    }
    const error = toError(thrown);
    if (hasStatus(error, 403)) {
      this.#handler.onDenied();
    }
    // A ban may expire.
    if (hasStatus(error, 400, 401, 403) && error.code !== BANNED) {
      this.stop(error.message, error);
    } else {
      this.reconnect(error.message);
    }
  }

  #close(): void {
    this.#attempt++;
    for (const task of [this.#retryTimer, this.#loginTimer, this.#watchdog, this.#urlCheck]) {
      task.stop();
    }
    this.#unfinishedFrame = "";
    this.#handler.onClosed();
    this.#closeSocket();
    if (this.#isLoggedIn) {
      this.#isLoggedIn = false;
      this.#failCalls();
    }
  }

  #closeSocket(): void {
    tryOptional(() => this.#socket?.close());
    this.#socket = undefined;
    this.#withdrawn.clear();
  }

  #failCalls(): void {
    for (const [id, { request }] of this.#requests) {
      if (request.method === "call") {
        this.#requests.delete(id);
        request.onAnswer();
      }
    }
  }

  #receive(text: string): void {
    const frame: Frame | undefined = tryOptional(() => JSON.parse(text));
    if (frame) {
      this.#onFrame(frame);
    } else {
      this.reconnect("the server sent a frame that is not JSON");
    }
  }

  #onFrame(frame: Frame): void {
    const { id = "", method, params } = frame;
    this.#watchdog.onFrame(id);
    this.#urlCheck.stop();
    if (method === "part") {
      this.#onPart(params as { text: string; end?: boolean });
    } else if (method === "disconnect") {
      this.#onDisconnect(params as { reasonCode: number; reason: string });
    } else if (method) {
      this.#handler.onNotification(method, params);
    } else if (id === "connect") {
      void this.#onLoginAnswer(frame);
    } else {
      const open = this.#requests.get(id);
      const withdrawn = this.#withdrawn.get(id);
      this.#requests.delete(id);
      this.#withdrawn.delete(id);
      open?.request.onAnswer(frame);
      withdrawn?.onLateAnswer?.(frame);
      this.#closeIfPaused();
    }
  }

  #onPart({ text, end }: { text: string; end?: boolean }): void {
    const joined = this.#unfinishedFrame + text;
    this.#unfinishedFrame = end ? "" : joined;
    if (end) {
      this.#receive(joined);
    }
  }

  async #onLoginAnswer({ result, error }: Frame): Promise<void> {
    const { reasonCode = error?.code ?? 0, timeDiff = 0 } = (result ?? {}) as Record<string, number>;
    if (error || reasonCode !== SUCCESS) {
      this.#onLoginRefused(new Refused(reasonCode, REASONS[reasonCode] ?? error?.message));
      return;
    }
    const attempt = this.#attempt;
    const previousId = this.installation.onLogin((result as { installation?: string }).installation);
    if (previousId) {
      this.#handler.onNewInstallation(previousId);
      this.#failCalls();
    }
    if (attempt !== this.#attempt) {
      // A listener of the app has stopped the client.
      return;
    }
    this.#isLoggedIn = true;
    this.clockOffsetMs = timeDiff;
    this.leastClockOffsetMs = timeDiff - (Date.now() - this.#loginSentAtMs);
    this.#watchdog.schedulePing();
    for (const [id, open] of this.#requests) {
      this.#writeRequest(id, open);
    }
    try {
      await this.#handler.onLoggedIn();
      if (attempt === this.#attempt) {
        this.#backoff.reset();
        this.#setState({ state: "connected", reason: "" });
      }
    } catch (thrown) {
      this.#onLoginFailed(attempt, thrown);
    }
  }

  #onLoginRefused(error: Refused): void {
    if (error.code === LOGIN_BANNED) {
      this.#handler.onDenied();
    }
    if (error.code === LOGIN_REFUSED && this.#handler.hasFixedToken) {
      this.stop(error.message, Object.assign(error, { status: 401 }));
    } else {
      this.reconnect(error.message);
    }
  }

  #onDisconnect({ reasonCode, reason }: { reasonCode: number; reason: string }): void {
    this.#handler.onDenied();
    if (reasonCode === KICKED && reason === BANNED) {
      this.reconnect(reason);
    } else {
      // The server refuses the user's shared token for the id of a device that was logged out.
      this.#randomDeviceId = createRandomId();
      this.stop(reason || NO_LOGOUT_REASON, undefined, "logged_out", reasonCode);
    }
  }
}
