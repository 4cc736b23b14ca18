/** Chat client of Wukong for browsers and Node. The README and the types of the package wukong-im-client describe the API. */

export const PERSON = 1;
export const GROUP = 2;
const AGENT = 11;
const SYSTEM_UID = "____system";
const WEB = 1;
const OPEN = 1;
const SUCCESS = 1;
const TOO_LARGE = 9;
const KICKED = 12;
const BANNED = "banned";
const CHANGE_HINTS = ["message_updated", "message_reacted", "message_pinned", "message_read"];

const PING_MS = 30_000;
const ANSWER_MS = 10_000;
const RETRY_MIN_MS = 300;
const RETRY_MAX_MS = 10_000;
const PENDING_LIMIT_COUNT = 1_000;
const PAYLOAD_LIMIT_BYTES = 640 * 1024;
const PROBE_MS = 3_000;
const BACKEND_MS = 30_000;
const GAP_MS = 300; // the acknowledgement of an own message may still fill a gap
const TYPING_MS = 3_000;
const READS_LIMIT_COUNT = 4;
const PULL_COUNT = 100;
const KEPT_COUNT = 1_000;

export const REASONS = {
  2: "the login was refused", 3: "not a member of this group", 4: "on the deny list", 9: "the message is too large", 11: "not allowed",
  13: "not on the allow list", 15: "the server failed; try again", 19: BANNED, 24: "the group was disbanded", 25: "you are muted",
  90: "slow mode: wait before you send again",
};

export class Refused extends Error {
  constructor(code, text) {
    super(text || REASONS[code] || `reason ${code}`);
    this.code = code;
  }
}

export class BackendError extends Error {
  constructor(text, status, code) {
    super(text);
    Object.assign(this, { name: "BackendError", status, code });
  }
}

export class WukongClient extends EventTarget {
  #login; #wantsHints; #socket = null; #state = "stopped"; #isStarted = false; #timer = 0; #pingTimer = 0; #retryMs = RETRY_MIN_MS;
  #pending = new Map(); // request id -> {method, params, resolve, reject}; in the order of sending
  #session = 0; #probeTimer = 0; #isPinging = false; #attempts = 0; #uid = ""; #WebSocket; #inbox;
  #next = 0;
  #deviceId = crypto.getRandomValues(new Uint32Array(2)).join("-");

  constructor({ backend, headers, login, hints = false, WebSocket, ...options } = {}) {
    super();
    if (!backend && !login) throw new TypeError('name your back end: new WukongClient({ backend: "/chat" })');
    const call = typeof backend === "function" ? backend : (name, body) => post(`${backend}`.replace(/\/?$/, `/${name}`), body, headers);
    this.#inbox = backend ? new Inbox(this, call, options) : null;
    this.#login = login ?? (() => call("session", {}));
    this.#wantsHints = hints || Boolean(backend);
    this.#WebSocket = WebSocket;
  }

  get state() { return this.#state; }
  get uid() { return this.#uid; }
  get chats() { return this.#requireInbox().sorted; }
  get positions() { return this.#requireInbox().positions; }
  chat(channelId, channelType = PERSON) { return this.#requireInbox().chat(channelId, channelType); }
  refresh() { return this.#requireInbox().refresh(); }

  on(name, listener) { return listen(this, name, listener); }

  subscribe = listener => {
    listener(this.chats);
    return listen(this.#inbox, "render", () => listener(this.chats));
  };

  #requireInbox() {
    if (!this.#inbox) throw new TypeError('chats need a back end: new WukongClient({ backend: "/chat" })');
    return this.#inbox;
  }

  start() {
    if (this.#isStarted) return;
    if (!(this.#WebSocket ?? globalThis.WebSocket)) {
      throw new TypeError('there is no WebSocket: use Node 22, or pass the option { WebSocket } from the package "ws"');
    }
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

  reconnect() {
    if (this.#isStarted) this.#onConnectionLost("asked for");
  }

  async send(channelId, channelType, content, { clientMsgNo = WukongClient.newNumber(), noPersist = false, syncOnce = false } = {}) {
    if (!this.#isStarted) throw new Refused(0, "stopped");
    if (this.#pending.size >= PENDING_LIMIT_COUNT) throw new Refused(0, "too many messages wait");
    const chat = this.#inbox?.chat(channelId, channelType), payload = encode(content), redDot = !noPersist && !syncOnce;
    // The server would close the connection, again after each login.
    if (atob(payload).length > PAYLOAD_LIMIT_BYTES) throw new Refused(TOO_LARGE);
    const params = { header: { redDot, noPersist, syncOnce }, channelId, channelType, clientMsgNo, payload };
    const sent = new Promise((resolve, reject) => {
      const id = `send-${++this.#next}`;
      this.#pending.set(id, { method: "send", params, resolve, reject });
      if (this.#state !== "connected") return;
      this.#write({ method: "send", params, id });
      // A node without power or network does not close the connection.
      this.#probeTimer ||= setTimeout(() => {
        this.#probeTimer = 0;
        if (this.#pending.size) this.#ping();
      }, PROBE_MS);
    });
    if (redDot) chat?._onSend(clientMsgNo, decode(payload), sent);
    if (syncOnce) this.#inbox?.rememberCommand(await sent);
    return sent;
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
      if (this.#inbox && this.#uid && login.uid !== this.#uid) return this.stop("another user has logged in; create a new client");
      this.#uid = login.uid;
      await this.#inbox?.start();
      if (!isCurrent()) return;
      const urls = [login.url].flat(), Socket = this.#WebSocket ?? WebSocket;
      socket = this.#socket = new Socket(urls[this.#attempts++ % urls.length]); // throws if the address is none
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
    // Node reports a failed attempt only as an error.
    socket.onclose = socket.onerror = () => isCurrent() && this.#onConnectionLost("connection closed");
  }

  #onConnectionLost(reason) {
    this.#closeSocket();
    if (!this.#isStarted) return;
    const waitMs = withJitter(this.#retryMs);
    this.#retryMs = Math.min(this.#retryMs * 2, RETRY_MAX_MS);
    this.#timer = setTimeout(() => this.#connect(), waitMs);
    this.#setState("waiting", reason);
  }

  #closeSocket() {
    this.#session++;
    clearTimeout(this.#timer);
    clearInterval(this.#pingTimer);
    clearTimeout(this.#probeTimer);
    this.#inbox?.stop();
    this.#socket?.close();
    this.#socket = null;
    this.#probeTimer = 0;
    this.#isPinging = false;
  }

  #ping() {
    if (this.#isPinging) return;
    this.#isPinging = true;
    this.#timer = setTimeout(() => this.#onConnectionLost("no answer"), ANSWER_MS);
    this.#write({ method: "ping", id: "ping" });
  }

  #setState(state, reason = "") {
    this.#state = state;
    emit(this, "state", { state, reason });
    this.#inbox?.render();
  }

  #write(message) {
    if (this.#socket?.readyState === OPEN) this.#socket.send(JSON.stringify({ jsonrpc: "2.0", ...message }));
  }

  // -- frames

  #onFrame(frame) {
    if (frame.method === "recv") this.#onRecv(frame.params);
    else if (frame.method === "event") this.#onEvent(frame.params);
    else if (frame.method === "disconnect") this.#onDisconnect(frame.params);
    else if (frame.id === "connect") this.#onConnected(frame);
    else if (frame.id === "ping") this.#onPong();
    else this.#onAnswer(frame);
  }

  #onPong() {
    clearTimeout(this.#timer);
    this.#isPinging = false;
  }

  #onConnected({ result, error }) {
    clearTimeout(this.#timer);
    const code = result ? result.reasonCode : error.code;
    if (code !== SUCCESS || error) return this.#onConnectionLost(REASONS[code] || error?.message || `reason ${code}`);
    this.#retryMs = RETRY_MIN_MS;
    this.#pingTimer = setInterval(() => this.#ping(), PING_MS);
    this.#inbox?.onLogin();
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

  /** Handles a hint, or the next part of a streamed message. */
  #onEvent({ type, data }) {
    // The first message_id is the server's; JSON.parse would round it.
    const fields = JSON.parse(data.replace(/"message_id":(\d+)/, '"message_id":"$1"'));
    if (type === "message_updates.ready") {
      this.#inbox?.refresh();
      emit(this, "hints", fields);
    } else if (CHANGE_HINTS.includes(type)) {
      const { channel_id: channelId, channel_type: channelType } = fields;
      this.#inbox?.chat(channelId, channelType)._onHint(type, Number(fields.message_seq));
      emit(this, "change", { channelId, channelType, type });
    } else {
      // In a chat of two, the event may name either user.
      for (const id of new Set([fields.channel_id, fields.from_uid])) this.#inbox?.find(id, fields.channel_type)?._onStream(type, fields);
      emit(this, "stream", { ...fields, type });
    }
  }

  #onRecv(params) {
    const { messageId, messageSeq, clientMsgNo, channelId, channelType, fromUid, timestamp, header, setting } = params;
    const fields = { messageId, messageSeq, clientMsgNo, channelId, channelType, fromUid, timestamp, content: decode(params.payload) };
    const message = createMessage({ ...fields, isStreaming: Boolean(setting?.stream) });
    // An agent gets the messages of all its chats under its own uid, so their seqs collide.
    if (!this.#inbox || (channelType === AGENT && channelId === this.#uid)) emit(this, header?.syncOnce ? "command" : "message", message);
    else if (header?.syncOnce) this.#inbox.onCommand(message);
    else this.#inbox.chat(channelId, channelType)._onMessage(message);
    // The server repeats unacknowledged messages a few times.
    this.#write({ method: "recvack", params: { messageId, messageSeq } });
  }
}

/** The chats of a client, and its requests to the back end. After each login it finds the chats that have missed messages. */
class Inbox extends EventTarget {
  isRunning = false;
  clock = 0; // orders local events
  liveStreams = new Set(); // ids of streamed messages whose parts all come over this connection, so that none is fetched too
  #call; #chats = new Map(); #sorted = null; #commands = new Set(); #startsUnread; #wantsCommands;
  #isBehind = false; #isRendering = false;
  #timer = 0; #retryMs = RETRY_MIN_MS; #readsCount = 0; #waitingReads = [];
  #since = 0; // conversations that began after this unix second are delivered from their beginning; 0 before the first list

  constructor(client, call, { positions = {}, start = "now", commands = false, pageCount = 50 }) {
    super();
    Object.assign(this, { client, pageCount });
    this.#call = call;
    this.#startsUnread = start === "unread";
    this.#wantsCommands = commands;
    for (const [key, seq] of Object.entries(positions)) this.chat(key.slice(key.indexOf(":") + 1), parseInt(key))._position = seq;
  }

  find(id, type) { return this.#chats.get(`${type}:${id}`); }

  chat(id, type) {
    if (typeof id !== "string" || typeof type !== "number") throw new TypeError("a channel's id is a string, and its type a number");
    if (type === PERSON && id === SYSTEM_UID) id = "";
    if (!this.find(id, type)) this.#chats.set(`${type}:${id}`, new Chat(this, id, type));
    return this.find(id, type);
  }

  get sorted() {
    const time = chat => chat.lastMessage?.timestamp ?? chat._openedAt;
    return this.#sorted ??= [...this.#chats.values()].filter(time).sort((a, b) => time(b) - time(a) || b._activeAt - a._activeAt);
  }

  get positions() {
    return Object.fromEntries([...this.#chats].filter(([, chat]) => chat._position !== null).map(([key, chat]) => [key, chat._position]));
  }

  render() {
    this.#sorted = null;
    if (this.#isRendering) return;
    this.#isRendering = true;
    queueMicrotask(() => {
      this.#isRendering = false;
      emit(this, "render");
    });
  }

  /** Reads the first positions before the first login, so that no message falls between the two. */
  async start() {
    this.isRunning = true;
    if (!this.#since) await this.list();
  }

  stop() {
    this.isRunning = false;
    clearTimeout(this.#timer);
    this.#timer = 0;
  }

  /** The answer to the request for hints starts the catch-up. The timer is for servers that send none. */
  onLogin() {
    this.liveStreams.clear();
    this.#isBehind = true;
    this.syncLater(PROBE_MS);
  }

  refresh() {
    this.#isBehind = true;
    for (const chat of this.#chats.values()) chat._markStale();
    return this.#sync();
  }

  /** Returns whether the command is new. */
  rememberCommand({ messageId, messageSeq }) {
    if (this.#commands.has(messageId)) return false;
    if (messageSeq && this.#commands.add(messageId).size > KEPT_COUNT) this.#commands.delete(this.#commands.values().next().value);
    return true;
  }

  async onCommand(command) {
    if (this.#wantsCommands && command.messageSeq) await this.#readCommands(); // missed commands come first
    this.#deliverCommand(command);
  }

  #deliverCommand(command) {
    if (!this.rememberCommand(command)) return;
    const { cmd, param } = command.content ?? {};
    if (cmd === "typing") {
      this.chat(command.channelId, command.channelType)._setTyping(command.fromUid, true);
    } else if (cmd === "unreadClear" && !command.fromUid) {
      // The command has no seq, so only the list knows which messages are still unread.
      const chat = this.find(param?.channel_id === SYSTEM_UID ? "" : param?.channel_id, param?.channel_type);
      if (chat && (chat.unread > param.unread || chat.isMarkedUnread)) this.updateBadges();
    } else {
      emit(this.client, "command", command);
    }
  }

  /** Each request acknowledges the answer before it. */
  #readCommands = coalesce(async () => {
    for (let rows = []; (rows = await this.read("commands", { acknowledge: rows.length > 0 }).catch(this.#retryLater))?.length;) {
      for (const row of rows) this.#deliverCommand(createMessage(parseRow(row, { id: row.channel_id, type: row.channel_type })));
    }
  });

  updateBadges() { this.list().catch(this.#retryLater); }

  #retryLater = error => {
    this.#isBehind = true;
    this.onError(error);
  };

  syncLater(waitMs) {
    if (this.isRunning) this.#timer ||= setTimeout(this.#sync, waitMs);
  }

  /** Reports a failed read, and schedules the next attempt unless the back end has refused it. */
  onError(error) {
    if (!this.isRunning) return;
    emit(this.client, "error", error);
    if (isRefusal(error)) return;
    if (!this.#timer) this.#retryMs = Math.min(this.#retryMs * 2, RETRY_MAX_MS);
    this.syncLater(withJitter(this.#retryMs));
  }

  #sync = coalesce(async () => {
    clearTimeout(this.#timer);
    this.#timer = 0;
    if (this.#isBehind) {
      this.#isBehind = false;
      const listed = await this.list().catch(this.#retryLater);
      for (const chat of this.#chats.values()) if (listed && !listed.has(chat)) chat._onUnlisted();
      if (this.#wantsCommands) await this.#readCommands();
    }
    const results = await Promise.all([...this.#chats.values()].map(chat => chat._sync()));
    const isSynced = !this.#isBehind && results.every(Boolean);
    if (isSynced) this.#retryMs = RETRY_MIN_MS;
    return isSynced;
  });

  /** Reads the user's conversations. Resolves to the set of their chats. */
  list = coalesce(async () => {
    const askedAt = ++this.clock, before = new Map([...this.#chats.values()].map(chat => [chat, chat._position]));
    const heads = await this.read("conversations", { since: this.#since }), startsNow = !this.#since && !this.#startsUnread;
    // The clocks of nodes may differ by a minute.
    this.#since = Math.max(this.#since, 1, ...heads.map(head => head.timestamp - 60));
    return new Set(heads.map(head => {
      const chat = this.chat(head.channel_id, head.channel_type), last = head.last_msg_seq;
      chat._start(startsNow ? last : head.begin_msg_seq ?? Math.min(head.readed_to_msg_seq, last));
      chat._onConversation(head, askedAt, before.get(chat));
      return chat;
    }));
  });

  /** A request in the background. Only a few run at once, so that the user's own requests do not wait behind a catch-up. */
  async read(name, body) {
    if (++this.#readsCount > READS_LIMIT_COUNT) await new Promise(resolve => this.#waitingReads.push(resolve));
    try {
      const answer = this.isRunning && await this.#call(name, body);
      if (!this.isRunning) throw new Refused(0, "stopped");
      return answer;
    } finally {
      this.#readsCount--;
      this.#waitingReads.shift()?.();
    }
  }

  write(name, body) { return this.#call(name, body); }
}

/**
 * A channel as one user sees it. It delivers messages in the order of their seq, each once, and keeps the newest ones up to date.
 * Reads run one after the other, so that a slow answer never replaces a newer one. Names with _ belong to this file.
 */
class Chat {
  unread = 0; isMentioned = false; isMarkedUnread = false; isLoaded = false; pins = []; typing = [];
  _position = null; // every message up to this seq is delivered; null until the first conversation list names the chat
  _openedAt = 0; _activeAt = 0;
  #inbox; #snapshot = null; #subscribersCount = 0; #keptCount = KEPT_COUNT; #isWhole = false;
  #stored = []; // the newest messages up to _position, without gaps
  #held = new Map(); // seq -> message that waits for earlier ones
  #own = new Map(); // clientMsgNo -> message of this client that is not delivered yet
  #target = 0; // the highest seq that is known to exist
  #needs = {}; // what the next sync reads: changes, newest, older, pins, and the history `from` a seq
  #cursor; #epoch; #isFollowed = false; #lastEdit = {};
  #countedSeq = 0; #markedAt = 0; #marks = Promise.resolve(); #waitingMark = null; #typedMs = -Infinity; #typingTimers = new Map();

  constructor(inbox, id, type) {
    Object.assign(this, { id, type });
    this.#inbox = inbox;
  }

  // Vue wraps no object with a tag in a proxy, which could not reach the private fields.
  get [Symbol.toStringTag]() { return "Chat"; }
  get messages() { return this.#snapshot ??= [...this.#stored, ...this.#own.values()]; }
  get lastMessage() { return [...this.#own.values()].at(-1) ?? this.#stored.at(-1); }
  get hasOlder() { return this.isLoaded && !this.#isWhole && this.#stored[0]?.messageSeq > 1; }

  subscribe = listener => {
    if (!this.#subscribersCount++) {
      this._openedAt ||= Date.now() / 1000;
      this._markStale();
      this.#render();
      this._sync();
    }
    let shown = this.messages, isActive = true;
    listener(shown);
    const unlisten = listen(this.#inbox, "render", () => shown === this.messages || listener(shown = this.messages));
    return () => {
      if (isActive) this.#subscribersCount--;
      isActive = false;
      unlisten();
    };
  };

  async loadOlder() {
    this.#needs.older = true;
    await this._sync();
  }

  send(content, options) {
    this.#typedMs = -Infinity;
    return this.#inbox.client.send(this.id, this.type, toContent(content), options);
  }

  sendTyping() {
    const { client } = this.#inbox;
    if (client.state !== "connected" || performance.now() - this.#typedMs < TYPING_MS) return;
    this.#typedMs = performance.now();
    const command = { type: 99, cmd: "typing", param: { ...this.#place, from_uid: client.uid } };
    client.send(this.id, this.type, command, { noPersist: true, syncOnce: true }).catch(() => {});
  }

  async edit({ messageId, version = 0, epoch }, content) {
    const payload = encode(toContent(content)), key = `${messageId} ${version} ${payload}`;
    // The same edit keeps its id, because the server may have stored it without answering.
    if (key !== this.#lastEdit.key) this.#lastEdit = { key, id: WukongClient.newNumber() };
    const fields = { payload, version: `${version}`, request_id: this.#lastEdit.id };
    epoch ??= this.#epoch ?? (await this.#inbox.write("history", { ...this.#place, limit: 1 })).epoch;
    await this.#change("edit", messageId, { ...fields, epoch }, "message_updated");
  }

  recall({ messageId }) { return this.#change("recall", messageId, {}, "message_updated"); }
  react({ messageId }, emoji) { return this.#change("react", messageId, { emoji }); }
  pin({ messageId }) { return this.#change("pin", messageId); }
  unpin({ messageId }) { return this.#change("unpin", messageId); }

  markRead() {
    this.unread = 0;
    this.#countedSeq = this.#target; // the server also marks those that wait behind a gap
    this.#render();
    return this.#mark("read", { isMentioned: false, isMarkedUnread: false });
  }

  markUnread() { return this.#mark("unread", { isMarkedUnread: true }); }

  get #firstSeq() { return this.#stored[0]?.messageSeq ?? (this._position ?? Infinity) + 1; }
  get #place() { return { channel_id: this.id || SYSTEM_UID, channel_type: this.type }; }

  #render() {
    this.#snapshot = null;
    this.#inbox.render();
  }

  /** Sends a change, and reads its result, or that of a competing change. */
  async #change(name, messageId, fields, hint) {
    if (!messageId) throw new TypeError(`${name} needs a message that is stored: wait for send()`);
    try {
      await this.#inbox.write(name, { ...this.#place, message_id: messageId, ...fields });
    } finally {
      await this._onHint(hint);
    }
  }

  /** Sends marks in order. Equal ones that wait share a request. */
  #mark(name, result) {
    if (this.#waitingMark?.name === name) return this.#marks;
    const mark = this.#waitingMark = { name };
    this.#markedAt = Infinity;
    return this.#marks = this.#marks.catch(() => {}).then(async () => {
      if (this.#waitingMark === mark) this.#waitingMark = null;
      try {
        await this.#inbox.write(name, this.#place);
        Object.assign(this, result);
        this.#render();
      } finally {
        if (!this.#waitingMark) this.#markedAt = ++this.#inbox.clock;
      }
    });
  }

  // -- events

  _onSend(clientMsgNo, content, sent) {
    const fields = { clientMsgNo, content, channelId: this.id, channelType: this.type, timestamp: Math.floor(Date.now() / 1000) };
    const create = more => createMessage({ ...fields, fromUid: this.#inbox.client.uid, ...more });
    this.#own.set(clientMsgNo, create({ messageId: "", messageSeq: 0, isSending: true }));
    this._activeAt = ++this.#inbox.clock;
    this.#render();
    const forget = () => {
      this.#own.delete(clientMsgNo);
      this.#render();
    };
    sent.then(ids => ids.messageSeq > (this._position ?? 0) ? this._onMessage(create(ids), true) : forget(), forget);
  }

  _onMessage(message, isOwn) {
    const seq = message.messageSeq;
    if (!seq) return emit(this.#inbox.client, "message", message); // not stored, so never repeated
    if (message.isStreaming && !this.#inbox.liveStreams.has(message.messageId)) {
      this.#inbox.liveStreams.add(message.messageId);
      this.#replace({ ...message, streamed: undefined });
    }
    if (seq <= this._position || this.#held.has(seq)) return;
    this.#target = Math.max(this.#target, seq);
    // Beyond the limit the next sync fetches the message.
    if (isOwn || this.#held.size < KEPT_COUNT) this.#held.set(seq, message);
    this.#deliver();
    if (this._position === null) this._sync();
    else if (this.#target > this._position) this.#inbox.syncLater(GAP_MS);
  }

  /** positionBefore: the position when the list was requested. */
  _onConversation(head, askedAt, positionBefore) {
    const last = head.last_msg_seq;
    this.#target = Math.max(this.#target, last);
    if (askedAt > this.#markedAt) {
      this.#countedSeq = last;
      this.unread = head.unread;
      for (const message of this.#stored) this.#count(message);
      Object.assign(this, { isMentioned: head.mention_seq > head.readed_to_msg_seq, isMarkedUnread: head.marked_unread === 1 });
    }
    // The seqs of a channel fall back when a backup is restored.
    if (last < positionBefore) this.#needs.newest = true;
    if (last >= this._position) this.#add(head.recents.slice(0, 1));
    this.#render();
    if (this.#target > this._position) this.#inbox.syncLater(GAP_MS);
  }

  /** Live channels have no conversation, nor have chats that a restored backup lacks. */
  _onUnlisted() {
    if (this._position !== null) this.#needs.newest = true;
  }

  /** Only a chat with subscribers follows reactions, pins and read counts. */
  _onHint(type, seq) {
    if (type === "message_updated") {
      if (this._position !== null || this.#held.size) this.#needs.changes = true;
      if (this.#subscribersCount && this.pins.length) this.#needs.pins = true;
      if (this.unread) this.#inbox.updateBadges();
    } else if (this.#subscribersCount && type === "message_read") {
      const unread = this.#stored.find(each => each.fromUid === this.#inbox.client.uid && each.unreadCount !== 0);
      this._reread(Math.min(unread?.messageSeq ?? seq, seq));
    } else if (this.#subscribersCount) {
      this._reread();
      this.#needs.pins ||= type !== "message_reacted";
    }
    return this._sync();
  }

  _onStream(type, { client_msg_no: number, event_key: lane, payload }) {
    const message = [...this.#stored, ...this.#held.values()].findLast(each => each.clientMsgNo === number);
    if (!message || message.isRemoved) return;
    if (/finish|close|error|cancel/.test(type)) {
      // Parts may have been lost, so the final text comes from the history.
      this._reread(message.messageSeq);
      return this._sync();
    }
    const streamed = type === "stream.delta" ? (message.streamed ?? "") + (payload?.delta ?? "") : payload?.text;
    if (lane === "main" && message.isStreaming && typeof streamed === "string") this.#replace({ ...message, streamed });
  }

  _setTyping(uid, isTyping) {
    const timers = this.#typingTimers;
    if (uid === this.#inbox.client.uid || !(isTyping || timers.has(uid))) return;
    clearTimeout(timers.get(uid));
    if (isTyping) timers.set(uid, setTimeout(() => this._setTyping(uid, false), 2 * TYPING_MS)).get(uid).unref?.();
    else timers.delete(uid);
    this.typing = [...timers.keys()];
    this.#render();
  }

  // -- order

  _start(position) {
    this._position ??= Math.min(position, ...[...this.#held.keys()].map(seq => seq - 1));
  }

  /** Delivers the messages that are next in order. Up to `end`, those that are missing do not exist. */
  #deliver(end = 0) {
    if (this._position === null) return;
    const early = end > this._position ? [...this.#held.keys()].filter(seq => seq <= end).sort((a, b) => a - b) : [];
    for (const seq of early) this.#deliverOne(seq);
    this._position = Math.max(this._position, end);
    while (this.#held.has(this._position + 1)) this.#deliverOne(this._position + 1);
  }

  #deliverOne(seq) {
    const message = this.#held.get(seq), { client } = this.#inbox;
    this.#held.delete(seq);
    this._position = seq;
    if (message.isCommand) return this.#inbox.onCommand(message);
    if (this.#stored.push(message) > this.#keptCount) {
      this.#stored.shift();
      this.#isWhole = false;
    }
    this.#isFollowed = true;
    this._activeAt = ++this.#inbox.clock;
    this.#count(message);
    this._setTyping(message.fromUid, false);
    this.#render();
    if (message.fromUid === client.uid && this.#own.delete(message.clientMsgNo)) return;
    if (message.content?.mention && seq > this.#countedSeq) this.#inbox.updateBadges(); // the server decides whom it mentions
    emit(client, "message", message);
  }

  #count({ messageSeq, fromUid }) {
    if (messageSeq > this.#countedSeq) this.unread = fromUid === this.#inbox.client.uid ? 0 : this.unread + 1;
  }

  /** Takes rows of the HTTP API in ascending order. onlyKnown: skip those before the first stored message, which would leave a gap. */
  #add(rows, { epoch, onlyKnown } = {}) {
    const older = [], first = this.#stored[0]?.messageSeq ?? Infinity;
    for (const row of rows) {
      const fields = parseRow(row, this, epoch), seq = fields.messageSeq;
      if (this.#replace(fields, true)) continue;
      if (seq > this._position) this.#held.set(seq, createMessage(fields));
      else if ((seq > first || !onlyKnown) && !fields.isCommand) older.push(createMessage(fields));
      this.#target = Math.max(this.#target, seq);
    }
    if (older.length) {
      this.#stored = [...older, ...this.#stored].sort((a, b) => a.messageSeq - b.messageSeq);
      this.#render();
    }
    this.#deliver();
  }

  /** Updates a message that the chat has, but never to an earlier state. Returns whether it has the message. */
  #replace(fields, isFetched) {
    const seq = fields.messageSeq, at = seq > this._position ? -1 : this.#stored.findLastIndex(each => each.messageSeq === seq);
    const old = this.#stored[at] ?? this.#held.get(seq);
    if (!old || old.version > fields.version) return Boolean(old);
    const isBehind = fields.isStreaming && (!old.isStreaming || (isFetched && this.#inbox.liveStreams.has(old.messageId)));
    if (!fields.isStreaming) this.#inbox.liveStreams.delete(old.messageId);
    const message = createMessage({ ...old, ...fields, ...isBehind && { isStreaming: old.isStreaming, streamed: old.streamed } });
    if (at < 0) return Boolean(this.#held.set(seq, message));
    if (JSON.stringify(message) === JSON.stringify(old)) return true;
    this.#stored[at] = message;
    this.#render();
    if (message.version > old.version || (old.isStreaming && !message.isStreaming)) emit(this.#inbox.client, "update", message);
    return true;
  }

  // -- reads

  _reread(from = this.#firstSeq) {
    this.#needs.from = Math.min(this.#needs.from ?? Infinity, from);
  }

  /** Notes what may have changed without a hint. The conversation list has the last message of the other chats. */
  _markStale() {
    const streaming = this.#stored.find(each => each.isStreaming);
    if (streaming) this._reread(streaming.messageSeq);
    if (this.#isFollowed) this.#needs.changes = true;
    if (!this.#subscribersCount) return;
    Object.assign(this.#needs, { changes: true, pins: true, newest: !this.isLoaded });
    this._reread();
  }

  /** Reads all that the chat needs. Resolves to false if it has to try again. */
  _sync = coalesce(async () => {
    const needs = this.#needs, target = this.#target;
    if (!this.#inbox.isRunning) return false;
    this.#needs = {};
    try {
      if (this._position === null && this.#held.size) await this.#findPosition(Infinity);
      if (needs.changes) await this.#readChanges(needs).catch(error => isRefusal(error) || Promise.reject(error));
      if (needs.newest) await this.#readNewest(needs);
      if (this._position !== null && (needs.from < Infinity || this.#target > this._position)) await this.#readFrom(needs.from);
      if (needs.older && this.hasOlder) await this.#readOlder();
      if (needs.pins) await this.#readPins();
      return true;
    } catch (error) {
      if (isRefusal(error)) {
        // For example, the user has left the group. Later messages must not wait for those that the user may not read.
        if (this.#held.size) this._start(Infinity);
        this.#deliver(target);
        this.isLoaded ||= Boolean(needs.newest);
        this.#render();
      } else {
        this._reread(needs.from ?? Infinity);
        for (const name in needs) this.#needs[name] ||= needs[name];
      }
      this.#inbox.onError(error);
      return isRefusal(error);
    }
  });

  #read(name, fields) { return this.#inbox.read(name, { ...this.#place, ...fields }); }

  async #readHistory(range) {
    const page = await this.#read("history", range);
    this.#epoch = page.epoch;
    return page;
  }

  /** fallback: the position of a chat that has no conversation. */
  async #findPosition(fallback) {
    await this.#inbox.list();
    this._start(fallback);
    this.#deliver();
  }

  /** Reads the feed of edits and recalls. It has only those after its first cursor, so the history is read after that. */
  async #readChanges(needs) {
    for (let more = true; more;) {
      const page = await this.#read("changes", { cursor: this.#cursor ?? "" });
      if (page.reset_required && this.#cursor) {
        this.#stored = [];
        needs.newest = true;
      } else if (page.reset_required) {
        needs.from = Math.min(needs.from ?? Infinity, this.#firstSeq);
      }
      if (this._position !== null) this.#add(page.updates, { onlyKnown: true });
      this.#cursor = page.next_update_cursor;
      this.#isFollowed = true;
      more = page.more;
    }
  }

  async #readNewest(needs) {
    const before = this._position, page = await this.#readHistory({ limit: this.#inbox.pageCount });
    const first = page.messages[0]?.message_seq ?? 0, last = page.messages.at(-1)?.message_seq ?? 0;
    // The page is read first: if the chat has no conversation after that, all its messages are old.
    if (this._position === null) await this.#findPosition(last);
    if (first <= needs.from) needs.from = Infinity;
    if (last < before) {
      this.#stored = [];
      this.#held.clear();
      this._position = this.#target = last;
      needs.from = last + 1;
    }
    this.#add(page.messages, page);
    this.#isWhole = !page.more;
    this.isLoaded = true;
    this.#render();
  }

  /** Reads the history to its end, from a seq or from the first message that is missing. */
  async #readFrom(from = Infinity) {
    for (let above = Math.min(from - 1, this._position), more = true; more;) {
      const known = Math.max(this.#target, this._position), page = await this.#readHistory({ above, limit: PULL_COUNT });
      const seqs = page.messages.map(row => row.message_seq);
      more = page.more && seqs.length > 0;
      const end = more ? seqs.at(-1) : Math.max(known, ...seqs), count = this.#stored.length;
      // Retention has deleted those that the page lacks.
      this.#stored = this.#stored.filter(({ messageSeq: seq }) => seq <= above || seq > end || seqs.includes(seq));
      if (this.#stored.length < count) this.#render();
      this.#add(page.messages, { epoch: page.epoch, onlyKnown: true });
      this.#deliver(above = end);
    }
  }

  async #readOlder() {
    const below = this.#stored[0].messageSeq;
    this.#keptCount = Math.max(this.#keptCount, this.#stored.length + KEPT_COUNT);
    const page = await this.#readHistory({ below, limit: this.#inbox.pageCount });
    if (this.#stored[0]?.messageSeq !== below) return;
    this.#add(page.messages, page);
    this.#isWhole = !page.more;
    this.#render();
  }

  async #readPins() {
    this.pins = (await this.#read("pins")).messages.map(row => createMessage({ ...parseRow(row, this), isPinned: true }));
    this.#render();
  }
}

function createMessage(fields) {
  const { content, streamed } = fields, words = streamed ?? content?.content ?? content;
  const extras = { reactions: [], isPinned: false, readCount: 0 };
  const message = { version: 0, isSending: false, isStreaming: false, isRemoved: false, revoker: "", ...extras, ...fields };
  return { ...message, ...message.isRemoved && extras, text: typeof words === "string" ? words : "" };
}

/** The fields of a message in the HTTP API. epoch: only for rows of the history, the only ones with reactions and read counts. */
function parseRow(row, chat, epoch) {
  const extra = row.message_extra ?? {}, isRemoved = row.revoke === 1;
  return {
    messageId: row.message_idstr, messageSeq: Number(row.message_seq), clientMsgNo: row.client_msg_no, channelId: chat.id,
    channelType: chat.type, fromUid: row.from_uid, timestamp: row.timestamp, content: decode(row.payload),
    version: Number(row.version ?? 0), updatedAtMs: row.updated_at_ms, isRemoved, revoker: row.revoker ?? "",
    isStreaming: Boolean(row.event_meta) && !row.event_meta.completed && !row.end && !isRemoved,
    streamed: row.stream_data && !isRemoved ? decodeText(row.stream_data) : undefined,
    ...row.header.sync_once && { isCommand: true },
    ...epoch && {
      epoch, reactions: (row.reactions ?? []).map(({ uid, emoji }) => ({ uid, emoji })), isPinned: extra.is_pinned === 1,
      readCount: extra.readed_count ?? 0, unreadCount: extra.unread_count,
    },
  };
}

async function post(url, body, headers) {
  const given = typeof headers === "function" ? await headers() : headers;
  const response = await fetch(url, {
    method: "POST", headers: { "Content-Type": "application/json", ...given }, body: JSON.stringify(body),
    signal: AbortSignal.timeout(BACKEND_MS),
  }).catch(error => { throw new BackendError(`no answer from ${url}: ${error.message}`); });
  const answer = await response.json().catch(() => null);
  if (response.ok && answer) return answer;
  const text = answer?.msg ?? `${url} answers ${response.status} without JSON: does the back end serve the chat there?`;
  throw new BackendError(text, response.status, answer?.code);
}

/** Returns a function that starts `run` after its present run. All calls until then share that next run. */
function coalesce(run) {
  let last = Promise.resolve(), waiting = null;
  return () => waiting ??= last = last.catch(() => {}).then(() => {
    waiting = null;
    return run();
  });
}

function listen(target, name, listener) {
  const handle = event => { listener(event.detail); };
  target.addEventListener(name, handle);
  return () => target.removeEventListener(name, handle);
}

const emit = (target, name, detail) => target.dispatchEvent(new CustomEvent(name, { detail }));
const isRefusal = error => error?.status === 400 || error?.status === 403;
const toContent = content => typeof content === "string" ? { type: 1, content } : content;
// A random delay, so that many clients do not retry at the same moment.
const withJitter = waitMs => waitMs * (0.5 + Math.random() / 2);
const decodeText = payload => new TextDecoder().decode(Uint8Array.from(atob(payload), character => character.charCodeAt(0)));

export function encode(content) {
  return btoa(Array.from(new TextEncoder().encode(JSON.stringify(content)), byte => String.fromCharCode(byte)).join(""));
}

export function decode(payload) {
  const text = decodeText(payload);
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}
