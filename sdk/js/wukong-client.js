/**
 * A small client of the Wukong (WuKongIM v2) protocol: JSON-RPC in WebSocket text frames. One file, no dependencies; copy it.
 *
 *   const client = new WukongClient({
 *     login: async () => ({ url: "ws://127.0.0.1:5200", uid: "alice", token: "..." }),   // called before each connect
 *     hints: true,                                      // optional: receive the events "hints" and "change"
 *   });
 *   client.addEventListener("state", event => ...);     // detail: {state, reason?}; states see below
 *   client.addEventListener("message", event => ...);   // detail: a message, see #onRecv
 *   client.addEventListener("command", event => ...);   // detail: a command message, which is for the app and not shown
 *   client.addEventListener("stream", event => ...);    // detail: the next part of a streamed message, see #onEvent
 *   client.addEventListener("hints", event => ...);     // detail: {enabled}, whether messages can be edited and recalled
 *   client.addEventListener("change", event => ...);    // detail: {channelId, channelType, type}, where a message was changed
 *   client.start();
 *   const { messageId, messageSeq } = await client.send("bob", PERSON, { type: 1, content: "hello" });
 *   client.stop();
 *
 * States: "connecting", "connected", "waiting" (connection lost or user banned; the client retries), "stopped" (by stop(), or
 * logged out by the server, with a reason; start() connects again).
 *
 * Sent messages are never lost: a message keeps its client_msg_no and is sent again after each reconnect until the server has
 * answered. Messages that arrive while the client is disconnected are not received: on "connected", request those after the last
 * message_seq of each channel from your back end. A message may be received twice, so ignore a message_seq that you have.
 *
 * Your back end edits and recalls messages. On "change", request the channel's changes from it (/channel/messageupdates). Do so
 * for all channels on "hints", which follows each login, because earlier changes cause no event. The `type` of such a change is
 * "message_updated"; for reactions, pins and read receipts it is "message_reacted", "message_pinned" or "message_read".
 */

export const PERSON = 1;
export const GROUP = 2;
const WEB = 1;
const SUCCESS = 1;
const KICKED = 12;
const BANNED = "banned";
const CHANGE_HINTS = ["message_updated", "message_reacted", "message_pinned", "message_read"];

const PING_MS = 30_000;
const ANSWER_MS = 10_000;
const RETRY_MIN_MS = 300;
const RETRY_MAX_MS = 10_000;
const PENDING_LIMIT_COUNT = 1_000;

/** Reason codes with which the server refuses a message. Add those of your own back end:
 *  REASONS[100] = "please stay polite". */
export const REASONS = {
  2: "the login was refused", 3: "not a member of this group", 4: "on the deny list", 11: "not allowed",
  13: "not on the allow list", 15: "the server failed; try again", 19: BANNED, 24: "the group was disbanded", 25: "you are muted",
};

export class Refused extends Error {
  /** code: a reason code; 0 for a message that was never sent. */
  constructor(code, text) {
    super(text || REASONS[code] || `reason ${code}`);
    this.code = code;
  }
}

export class WukongClient extends EventTarget {
  #login; #wantsHints; #socket = null; #state = "stopped"; #isStarted = false; #timer = 0; #pingTimer = 0; #retryMs = RETRY_MIN_MS;
  #pending = new Map(); // request id -> {method, params, resolve, reject}; in the order of sending
  #session = 0;
  #next = 0;
  #deviceId = crypto.getRandomValues(new Uint32Array(2)).join("-");

  /** login: () => Promise<{url, uid, token}>. If it fails or the url is wrong, it is tried again like a lost connection. */
  constructor({ login, hints = false }) {
    super();
    this.#login = login;
    this.#wantsHints = hints;
  }

  get state() { return this.#state; }

  start() {
    if (this.#isStarted) return;
    this.#isStarted = true;
    this.#connect();
  }

  stop(reason = "") {
    this.#isStarted = false;
    clearTimeout(this.#timer);
    this.#closeSocket();
    for (const { reject } of this.#pending.values()) reject(new Refused(0, "stopped"));
    this.#pending.clear();
    this.#setState("stopped", reason);
  }

  /** Closes the connection and connects again. Does nothing after "stopped", where only `start` connects again: two devices that
   *  reconnect by themselves would log each other out forever. */
  reconnect() {
    if (this.#isStarted) this.#onConnectionLost("asked for");
  }

  /**
   * Sends a message. content: any JSON value. clientMsgNo: the number of a message that an earlier page has tried to send.
   * Resolves to {messageId, messageSeq} when a majority of the nodes has stored it; rejects with Refused. Messages wait while the
   * client reconnects, and keep their order.
   * noPersist: the message is not stored, so only connected users receive it, such as likes in a live stream. With syncOnce it is
   * a command, such as "is typing": send it only while `state` is "connected", or it may arrive too late.
   */
  send(channelId, channelType, content, { clientMsgNo = WukongClient.newNumber(), noPersist = false, syncOnce = false } = {}) {
    if (!this.#isStarted) return Promise.reject(new Refused(0, "stopped"));
    if (this.#pending.size >= PENDING_LIMIT_COUNT) return Promise.reject(new Refused(0, "too many messages wait"));
    const params = {
      header: { redDot: !noPersist && !syncOnce, noPersist, syncOnce }, channelId, channelType, clientMsgNo, payload: encode(content),
    };
    return new Promise((resolve, reject) => {
      const id = `send-${++this.#next}`;
      this.#pending.set(id, { method: "send", params, resolve, reject });
      if (this.#state === "connected") this.#write({ method: "send", params, id });
    });
  }

  static newNumber() {
    return Array.from(crypto.getRandomValues(new Uint8Array(16)), byte => byte.toString(16).padStart(2, "0")).join("");
  }

  // -- connection

  async #connect() {
    const session = ++this.#session; // events of earlier connections are ignored
    this.#setState("connecting");
    const isCurrent = () => session === this.#session;
    let login, socket;
    try {
      login = await this.#login();
      if (!isCurrent()) return;
      socket = this.#socket = new WebSocket(login.url); // throws if the address is none
    } catch (error) {
      if (isCurrent()) this.#onConnectionLost(error.message);
      return;
    }
    this.#timer = setTimeout(() => isCurrent() && this.#onConnectionLost("no answer"), ANSWER_MS);
    socket.onopen = () => isCurrent() && this.#write({
      id: "connect", method: "connect",
      params: {
        version: 5, uid: login.uid, token: login.token, deviceFlag: WEB, deviceId: this.#deviceId,
        clientTimestamp: Date.now(),
      },
    });
    socket.onmessage = event => isCurrent() && this.#onFrame(JSON.parse(event.data));
    socket.onclose = () => isCurrent() && this.#onConnectionLost("connection closed");
  }

  #onConnectionLost(reason) {
    this.#closeSocket();
    if (!this.#isStarted) return;
    // A random delay, so that many clients do not reconnect at the same moment.
    const waitMs = this.#retryMs * (0.5 + Math.random() / 2);
    this.#retryMs = Math.min(this.#retryMs * 2, RETRY_MAX_MS);
    this.#timer = setTimeout(() => this.#connect(), waitMs);
    this.#setState("waiting", reason);
  }

  #closeSocket() {
    this.#session++;
    clearTimeout(this.#timer);
    clearInterval(this.#pingTimer);
    this.#socket?.close();
    this.#socket = null;
  }

  #setState(state, reason = "") {
    this.#state = state;
    this.dispatchEvent(new CustomEvent("state", { detail: { state, reason } }));
  }

  #write(message) {
    if (this.#socket?.readyState === WebSocket.OPEN) this.#socket.send(JSON.stringify({ jsonrpc: "2.0", ...message }));
  }

  // -- frames

  #onFrame(frame) {
    if (frame.method === "recv") this.#onRecv(frame.params);
    else if (frame.method === "event") this.#onEvent(frame.params);
    else if (frame.method === "disconnect") this.#onDisconnect(frame.params);
    else if (frame.id === "connect") this.#onConnected(frame);
    else if (frame.id === "ping") clearTimeout(this.#timer);
    else this.#onAnswer(frame);
  }

  #onConnected({ result, error }) {
    clearTimeout(this.#timer);
    const code = result ? result.reasonCode : error.code;
    if (code !== SUCCESS || error) return this.#onConnectionLost(REASONS[code] || error?.message || `reason ${code}`);
    this.#retryMs = RETRY_MIN_MS;
    this.#pingTimer = setInterval(() => {
      this.#timer = setTimeout(() => this.#onConnectionLost("no answer"), ANSWER_MS);
      this.#write({ method: "ping", id: "ping" });
    }, PING_MS);
    if (this.#wantsHints) this.#write({ method: "event", params: { type: "message_updates.enable", data: '{"enabled":true}' } });
    // Send pending messages before "connected", after which the application may send new ones.
    for (const [id, { method, params }] of this.#pending) this.#write({ method, params, id });
    this.#setState("connected");
  }

  #onDisconnect({ reasonCode, reason }) {
    // A ban may expire, so keep trying to log in.
    if (reasonCode === KICKED && reason !== BANNED) this.stop(reason || "logged out, or logged in elsewhere");
    else this.#onConnectionLost(reason);
  }

  #onAnswer({ id, result, error }) {
    const waiting = this.#pending.get(id);
    if (!waiting) return;
    this.#pending.delete(id);
    if (error) waiting.reject(new Refused(error.code, error.message));
    else if (result.reasonCode !== SUCCESS) waiting.reject(new Refused(result.reasonCode));
    else waiting.resolve({ messageId: result.messageId, messageSeq: result.messageSeq });
  }

  /** A hint, or the next part of the message with this client_msg_no, such as a bot's answer: {type: "stream.delta", client_msg_no,
   *  payload: {delta: "hel"}}. "stream.finish" is the last one; see /message/event of the HTTP API for the others. */
  #onEvent({ type, data }) {
    const fields = JSON.parse(data);
    const emit = (name, detail) => this.dispatchEvent(new CustomEvent(name, { detail }));
    if (type === "message_updates.ready") emit("hints", fields);
    else if (CHANGE_HINTS.includes(type)) emit("change", { channelId: fields.channel_id, channelType: fields.channel_type, type });
    else emit("stream", { ...fields, type });
  }

  #onRecv(params) {
    const { messageId, messageSeq, clientMsgNo, channelId, channelType, fromUid, timestamp } = params;
    const message = { messageId, messageSeq, clientMsgNo, channelId, channelType, fromUid, timestamp, content: decode(params.payload) };
    try {
      this.dispatchEvent(new CustomEvent(params.header?.syncOnce ? "command" : "message", { detail: message }));
    } finally {
      // The server repeats unacknowledged messages a few times.
      this.#write({ method: "recvack", params: { messageId, messageSeq } });
    }
  }
}

/** Encode a JSON value as base64, the format of payloads in JSON-RPC and in the HTTP API. */
export function encode(content) {
  return btoa(Array.from(new TextEncoder().encode(JSON.stringify(content)), byte => String.fromCharCode(byte)).join(""));
}

/** Decode a payload; one that is not JSON becomes a string. */
export function decode(payload) {
  const text = new TextDecoder().decode(Uint8Array.from(atob(payload), character => character.charCodeAt(0)));
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}
