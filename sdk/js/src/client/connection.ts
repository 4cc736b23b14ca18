/** The WebSocket to the server: login, reconnects, pings, and the JSON-RPC requests that wait for an answer. */
import { hasStatus, REASONS, Refused, toError } from "./errors.js";
import type { Events, State } from "./events.js";
import { Backoff, createRandomId, Timer } from "./util.js";

const WEB = 1;
const OPEN = 1;
export const SUCCESS = 1;
const LOGIN_REFUSED = 2;
const KICKED = 12;
const BANNED = "banned";

const PING_MS = 15_000;
const PONG_MS = 5_000;
/** For a login, and for a ping that waits behind a request, which may be large. */
const SLOW_ANSWER_MS = 10_000;
/** A node without power or network does not close the connection, so a request without an answer causes a ping. */
const PROBE_MS = 3_000;

export interface Login {
  /** With several addresses, each attempt takes the next one. */
  url: string | readonly string[];
  uid: string;
  token?: string | undefined;
  /** The calls that the back end serves. Without the list, the client uses those of version 0.4. */
  calls?: readonly string[] | undefined;
}

/** @internal A JSON-RPC frame of the server. */
export interface Frame {
  id?: string;
  method?: string;
  params?: unknown;
  result?: unknown;
  error?: { code: number; message: string; data?: { code?: string; retry_after_ms?: number } };
}

/** @internal A request that waits for its answer. */
export interface Request {
  method: "send" | "call";
  params: object;
  /** Gets no frame if the connection was lost during a call. A send is repeated instead: the server stores it once. */
  onAnswer(frame?: Frame): void;
}

/** @internal The steps of a connection that the client takes part in. */
export interface ConnectionHandler {
  /** If true, a refused token ends the attempts. */
  hasFixedToken: boolean;
  getLogin(): Login | Promise<Login>;
  /** Runs before the socket is opened. */
  onLoginKnown(login: Login): Promise<void>;
  /** Runs before the state becomes "connected". */
  onLoggedIn(): Promise<void>;
  onClosed(): void;
  onNotification(method: string, params: unknown): void;
  onState(event: Events["state"]): void;
}

/** @internal */
export class Connection {
  state: State = "stopped";
  uid = "";
  #handler: ConnectionHandler;
  #socketClass: unknown;
  #socket: WebSocket | undefined;
  #isLoggedIn = false;
  /** Rises whenever a socket is closed, so that the steps and events of earlier attempts are ignored. */
  #attempt = 0;
  #socketsCount = 0;
  #requestsCount = 0;
  /** By id, in the order of sending. */
  #requests = new Map<string, Request>();
  #deviceId = createRandomId();
  #clockOffsetMs = 0;
  #backoff = new Backoff();
  #retryTimer = new Timer();
  #pingTimer = new Timer();
  #probeTimer = new Timer();
  #answerTimer = new Timer();

  constructor(handler: ConnectionHandler, socketClass: unknown) {
    this.#handler = handler;
    this.#socketClass = socketClass;
  }

  /** The server's time in unix seconds. The clock of a device may be wrong by hours. */
  get now(): number {
    return Math.floor((Date.now() + this.#clockOffsetMs) / 1000);
  }

  start(): void {
    this.#socketClass ??= globalThis.WebSocket;
    if (!this.#socketClass) {
      throw new TypeError('there is no WebSocket: use Node 22, or pass the option { WebSocket } from the package "ws"');
    }
    if (this.state === "stopped") {
      void this.#connect();
    }
  }

  stop(reason: string, error?: Error): void {
    this.#close();
    this.#failCalls();
    this.#setState({ state: "stopped", reason, ...(error && { error }) });
  }

  /** Closes the socket, and connects again after a delay. */
  reconnect(reason: string): void {
    if (this.state === "stopped") {
      return;
    }
    this.#close();
    this.#retryTimer.start(this.#backoff.nextDelayMs(), () => this.#connect());
    this.#setState({ state: "waiting", reason });
  }

  /** Connects without the rest of the delay, or checks that the connection still works. */
  wake(): void {
    if (this.state === "waiting") {
      this.#retryTimer.stop();
      this.#backoff.reset();
      void this.#connect();
    } else if (this.#isLoggedIn) {
      this.#ping();
    }
  }

  /** Sends the request now or after the next login. Returns a function that stops waiting for its answer. */
  request(request: Request): () => void {
    const id = `${request.method}-${++this.#requestsCount}`;
    this.#requests.set(id, request);
    if (this.#isLoggedIn) {
      this.#writeRequest(id, request);
    }
    return () => this.#requests.delete(id);
  }

  write(frame: object): void {
    if (this.#socket?.readyState === OPEN) {
      this.#socket.send(JSON.stringify({ jsonrpc: "2.0", ...frame }));
    }
  }

  #writeRequest(id: string, { method, params }: Request): void {
    this.write({ id, method, params });
    this.#probeTimer.start(PROBE_MS, () => this.#requests.size > 0 && this.#ping());
  }

  #setState(event: Events["state"]): void {
    this.state = event.state;
    this.#handler.onState(event);
  }

  async #connect(): Promise<void> {
    const attempt = this.#attempt;
    this.#setState({ state: "connecting", reason: "" });
    try {
      const login = await this.#handler.getLogin();
      if (attempt === this.#attempt) {
        await this.#handler.onLoginKnown(login);
      }
      if (attempt === this.#attempt) {
        this.#open(login);
      }
    } catch (error) {
      this.#onLoginFailed(attempt, error);
    }
  }

  #open({ url, uid, token }: Login): void {
    const attempt = this.#attempt;
    const isCurrent = () => attempt === this.#attempt;
    const urls = [url].flat();
    const socket = new (this.#socketClass as typeof WebSocket)(urls[this.#socketsCount++ % urls.length] ?? "");
    this.#socket = socket;
    this.#expectAnswer(SLOW_ANSWER_MS);
    socket.onopen = () => {
      const params = { version: 5, uid, token, deviceFlag: WEB, deviceId: this.#deviceId, clientTimestamp: Date.now() };
      if (isCurrent()) {
        this.write({ id: "connect", method: "connect", params });
      }
    };
    socket.onmessage = (event) => isCurrent() && this.#onFrame(JSON.parse(event.data));
    socket.onclose = () => isCurrent() && this.reconnect("connection closed");
    // Node reports a failed attempt only as an error.
    socket.onerror = socket.onclose as () => void;
  }

  #onLoginFailed(attempt: number, thrown: unknown): void {
    if (attempt !== this.#attempt) {
      return;
    }
    const error = toError(thrown);
    // A ban may expire.
    if (hasStatus(error, 400, 401, 403) && error.code !== BANNED) {
      this.stop(error.message, error);
    } else {
      this.reconnect(error.message);
    }
  }

  #close(): void {
    this.#attempt++;
    for (const timer of [this.#retryTimer, this.#pingTimer, this.#probeTimer, this.#answerTimer]) {
      timer.stop();
    }
    this.#handler.onClosed();
    this.#socket?.close();
    this.#socket = undefined;
    if (this.#isLoggedIn) {
      this.#isLoggedIn = false;
      this.#failCalls();
    }
  }

  #failCalls(): void {
    for (const [id, request] of this.#requests) {
      if (request.method === "call") {
        this.#requests.delete(id);
        request.onAnswer();
      }
    }
  }

  #expectAnswer(timeoutMs: number): void {
    this.#answerTimer.start(timeoutMs, () => this.reconnect("no answer"));
  }

  #ping(): void {
    this.#expectAnswer(this.#requests.size > 0 ? SLOW_ANSWER_MS : PONG_MS);
    this.write({ id: "ping", method: "ping" });
    this.#schedulePing();
  }

  #schedulePing(): void {
    this.#pingTimer.start(PING_MS, () => this.#ping());
  }

  #onFrame(frame: Frame): void {
    this.#answerTimer.stop();
    const { id = "", method, params } = frame;
    if (method === "disconnect") {
      this.#onDisconnect(params as { reasonCode: number; reason: string });
    } else if (method) {
      this.#handler.onNotification(method, params);
    } else if (id === "connect") {
      void this.#onLoginAnswer(frame);
    } else {
      const request = this.#requests.get(id);
      this.#requests.delete(id);
      request?.onAnswer(frame);
    }
  }

  async #onLoginAnswer({ result, error }: Frame): Promise<void> {
    const { reasonCode = error?.code ?? 0, timeDiff = 0 } = (result ?? {}) as Record<string, number>;
    if (error || reasonCode !== SUCCESS) {
      this.#onLoginRefused(new Refused(reasonCode, REASONS[reasonCode] ?? error?.message));
      return;
    }
    const attempt = this.#attempt;
    this.#isLoggedIn = true;
    this.#clockOffsetMs = timeDiff;
    this.#schedulePing();
    for (const [id, request] of this.#requests) {
      this.#writeRequest(id, request);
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
    if (error.code === LOGIN_REFUSED && this.#handler.hasFixedToken) {
      this.stop(error.message, Object.assign(error, { status: 401 }));
    } else {
      this.reconnect(error.message);
    }
  }

  #onDisconnect({ reasonCode, reason }: { reasonCode: number; reason: string }): void {
    if (reasonCode === KICKED && reason !== BANNED) {
      this.stop(reason || "logged out, or logged in elsewhere");
    } else {
      this.reconnect(reason);
    }
  }
}
