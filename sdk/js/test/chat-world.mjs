/**
 * A whole client of the user "ann", with a clock that the test moves and a server that is a few arrays.
 *
 * The server follows docs/writing-a-client.md as far as the client needs it, and has only groups. It records each call,
 * and a test can hold back, refuse or change any answer. tests/scenarios/js checks the client against the real one.
 */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { test } from "node:test";
import { crc32 } from "node:zlib";
import { GROUP, THREAD, WukongClient } from "../src/wukong-client.js";

const START_MS = 1_800_000_000_000;
const ID_BASE_MS = 1_288_834_974_657;
const STEP_MS = 100;

const toBase64 = (text) => Buffer.from(text).toString("base64");
const toPayload = (content) => toBase64(JSON.stringify(typeof content === "string" ? { type: 1, content } : content));
export const textsOf = (chat) => chat.messages.map((each) => each.text);
export const idsOf = (client) => client.chats.map((each) => each.id);
export const quoteOf = ({ message_idstr, message_seq }, copy) => ({
  type: 1,
  content: "reply",
  reply: { message_id: message_idstr, message_seq, payload: { type: 1, content: copy } },
});

/** Returns an answer for `world.answers` that fails with this status. */
export function failWith(status) {
  return () => Promise.reject({ code: status, message: `status ${status}`, data: {} });
}

class Group {
  rows = [];
  /** Fields of the entry that a test may set. */
  state = { first_seq: 1, begin_seq: 0, read_seq: 0, members: 3 };
  isListed = true;
  /** The chat is not in the list although the user is a member, as a live room. */
  isUnlisted = false;
  /** Set while the user is no member: the last seq that was sent to them. */
  #leftSeq;
  #absences = [];
  /** Changed rows and reactions. A cursor is the index after the last row; in a page also that after the last reaction. */
  #feed = [];
  #world;
  /** By the id of its root. */
  threads = new Map();
  /** The changed replies of all threads, in the order of their changes. */
  changedReplies = [];
  marksCount = 0;

  constructor(world, id, type = GROUP) {
    this.#world = world;
    this.fields = { channel_id: id, channel_type: type };
  }

  /** Returns the thread of a row, which has the methods of a group. */
  thread(root) {
    const id = root.message_idstr;
    this.threads.set(id, this.threads.get(id) ?? new Thread(this.#world, this, root));
    return this.threads.get(id);
  }

  get replies() {
    const rows = [...this.threads.values()].flatMap((thread) => thread.rows);
    return rows.sort((a, b) => Number(BigInt(a.message_idstr) - BigInt(b.message_idstr)));
  }

  /** The replies that were sent to the user. */
  get #sentReplies() {
    return this.replies.filter((row) => !row.isAbsent);
  }

  get hasLeft() {
    return this.#leftSeq !== undefined;
  }

  get entry() {
    const [last, previous] = this.#visible.slice(0, this.#leftSeq).slice(-2).reverse();
    const entry = {
      ...this.fields,
      ...this.state,
      message: last ? { ...last, stream_data: last.end && last.stream_data } : null,
      timestamp: this.rows.at(-1)?.timestamp ?? 1,
      last_seq: this.rows.length,
      unread: this.rows.length - this.state.read_seq,
      cursor: this.#cursor.split(".")[0],
      ...(this.#absences.length > 0 && { absences: this.#absences }),
      ...(this.replies.length > 0 && {
        last_reply_id: this.#sentReplies.at(-1)?.message_idstr,
        absent_reply_id: this.replies.at(-1).isAbsent ? this.replies.at(-1).message_idstr : undefined,
        reply_changes: this.changedReplies.length,
      }),
      ...(this.marksCount > 0 && { thread_marks: this.marksCount }),
      ...([...this.threads.values()].some((thread) => thread.summary?.unread) && { unread_replies: true }),
      ...(this.isUnlisted && { unlisted: true }),
      ...(this.#leftSeq !== undefined && { last_seq: this.#leftSeq, timestamp: 1, unread: 0, cursor: "" }),
    };
    const hash = createHash("sha256").update(JSON.stringify([entry, this.#world.epoch]));
    return { ...entry, previous_id: previous?.message_idstr, tag: hash.digest("hex").slice(0, 12) };
  }

  leave() {
    this.#leftSeq = this.rows.length;
    this.isUnlisted = true;
    this.hint("chat_changed");
  }

  rejoin() {
    this.#absences = [...this.#absences, [this.#leftSeq + 1, this.rows.length]];
    this.#leftSeq = undefined;
    this.isUnlisted = false;
    this.hint("chat_changed");
  }

  /** Returns the usual answer of a call in this chat. */
  answer(name, { thread_root_message_id: rootId, ...body }) {
    const root = this.rows.find((row) => row.message_idstr === rootId);
    if (rootId && !root) {
      throw { code: 404, message: "no root", data: { code: "message_not_found" } };
    }
    const thread = root && this.thread(root);
    if (thread && (!this.hasLeft || body.as_member)) {
      return thread.answer(name, body);
    }
    if (name === "replies" && body.after) {
      const rows = this.#sentReplies.filter((row) => BigInt(row.message_idstr) > BigInt(body.after));
      const messages = rows.slice(0, 100);
      return { messages, after: messages.at(-1)?.message_idstr ?? body.after, more: rows.length > 100 };
    }
    if (body.as_member) {
      const last_seq = this.#leftSeq ?? this.rows.length;
      const isAbsent = (seq) => seq > last_seq || this.#absences.some(([first, last]) => first <= seq && seq <= last);
      const rows = this.#visible.filter((row) => row.message_seq > body.above && !isAbsent(row.message_seq));
      const messages = rows.filter(
        (row, index) => index < body.limit && row.message_seq === rows[0].message_seq + index,
      );
      return { ...this.#ends, last_seq, messages, more: rows.length > messages.length, cursor: "" };
    }
    if (this.#leftSeq !== undefined) {
      throw { code: 403, message: "no member", data: { code: "channel_not_accessible" } };
    }
    return this.answers[name]?.(body);
  }

  get #cursor() {
    return `${this.#feed.findLastIndex((each) => each.row) + 1}.${this.#feed.length}`;
  }

  #readFeed(cursor) {
    return this.#feed.slice(Number(cursor.split(".").at(-1)));
  }

  get #visible() {
    return this.rows.slice(this.state.first_seq - 1);
  }

  get #ends() {
    return { first_seq: this.state.first_seq, last_seq: this.rows.length, epoch: this.#world.epoch };
  }

  /** Stores a message without pushing it. */
  store(content, from_uid = "bob", fields = {}) {
    const id = `${(BigInt(Date.now() - ID_BASE_MS) << 22n) + BigInt(++this.#world.messagesCount * 1024)}`;
    this.#world.lastId = id;
    const ids = { message_idstr: id, client_msg_no: `no-${id}`, message_seq: this.rows.length + 1 };
    const timestamp = Math.floor(Date.now() / 1000);
    this.rows.push({ ...this.fields, ...ids, header: {}, from_uid, timestamp, payload: toPayload(content), ...fields });
    return this.rows.at(-1);
  }

  /** Stores messages whose texts are their seqs. */
  fill(count, fromUid) {
    return Array.from({ length: count }, () => this.store(`${this.rows.length + 1}`, fromUid));
  }

  push(row) {
    this.#world.notify("recv", {
      messageId: row.message_idstr,
      messageSeq: row.message_seq,
      clientMsgNo: row.client_msg_no,
      channelId: row.channel_id,
      channelType: row.channel_type,
      fromUid: row.from_uid,
      timestamp: row.timestamp,
      expire: row.expire,
      payload: row.payload,
      header: { syncOnce: Boolean(row.header.sync_once) },
      setting: { stream: Boolean(row.event_meta) },
    });
    return row;
  }

  post(...message) {
    return this.push(this.store(...message));
  }

  hint(type, row) {
    this.#world.pushEvent(type, { ...this.fields, message_seq: `${row?.message_seq}` });
  }

  change(row, fields, hint = "message_updated") {
    this.#feed.push({ row: Object.assign(row, fields) });
    this.hint(hint, row);
  }

  edit(row, content) {
    this.change(row, { payload: toPayload(content), version: `${Number(row.version ?? 0) + 1}` });
  }

  pin(row, isPinned = true) {
    this.change(row, { message_extra: { is_pinned: Number(isPinned) } }, "message_pinned");
  }

  react(row, uid, emoji) {
    row.reactions = [{ uid, emoji }];
    this.#feed.push({ reaction: { message_seq: row.message_seq, uid, emoji } });
    this.hint("message_reacted", row);
  }

  /** Posts a streamed message, and returns its writer. */
  stream() {
    const row = this.post("", "bot", { event_meta: { completed: false } });
    let text = "";
    const update = (type, newText, payload) => {
      const offset = Buffer.byteLength(text);
      const event = { client_msg_no: row.client_msg_no, event_key: "main", text_offset: offset };
      text = newText;
      row.stream_data = toBase64(text);
      this.#world.pushEvent(type, { ...this.fields, ...event, payload: { kind: "text", ...payload } });
    };
    return {
      row,
      write: (delta) => update("stream.delta", text + delta, { delta }),
      replace: (whole) => update("stream.snapshot", whole, { text: whole }),
      end: (fields) => {
        Object.assign(row, { end: 1 }, fields);
        update("stream.close", text);
      },
    };
  }

  answers = {
    history: ({ above, below = Infinity, around, limit }) => {
      const after = around ? around - 1 - Math.floor(limit / 2) : above;
      const rows = this.#visible.filter((row) => row.message_seq > (after ?? 0) && row.message_seq < below);
      const messages = after === undefined ? rows.slice(-limit) : rows.slice(0, limit);
      const more = rows.length > limit;
      const sides = around ? { more: after > 0, more_above: more } : { more };
      const threads = messages.flatMap((row) => this.threads.get(row.message_idstr)?.summary ?? []);
      const summaries = threads.length > 0 && { threads: threads.map(({ root, ...summary }) => summary) };
      return { ...this.#ends, ...sides, ...summaries, messages, cursor: this.#cursor, absences: this.#absences };
    },
    threads: ({ roots, unread, following }) => ({
      threads: [...this.threads.values()]
        .flatMap((thread) => thread.summary ?? [])
        .filter((each) => (roots?.includes(each.root_message_id) ?? true) && (each.unread || !unread))
        .filter((each) => each.following || !following)
        .sort((a, b) => Number(b.last_reply_id) - Number(a.last_reply_id)),
      next: "",
    }),
    replies: ({ changed_after }) => ({
      messages: [...new Set(this.changedReplies.slice(changed_after))],
      after: `${this.changedReplies.length}`,
    }),
    changes: ({ cursor, extras }) => ({
      ...this.#ends,
      updates: this.#readFeed(cursor).flatMap((each) => each.row ?? []),
      reactions: extras ? this.#readFeed(cursor).flatMap((each) => each.reaction ?? []) : [],
      next_update_cursor: this.#cursor,
      reset_required: !cursor,
    }),
    messages: ({ seqs }) => ({ messages: this.#visible.filter((row) => seqs.includes(row.message_seq)) }),
    pins: ({ above }) => ({
      messages: this.#visible.filter((row) => row.message_extra?.is_pinned && row.message_seq > above),
    }),
    read: ({ seq }) => Object.assign(this.state, { read_seq: Math.max(seq, this.state.read_seq) }),
    set_chat: ({ deleted, ...switches }) => {
      this.isListed = !deleted;
      return Object.assign(this.state, switches);
    },
  };
}

class Thread extends Group {
  isFollowing = false;
  #parent;
  #root;

  constructor(world, parent, root) {
    super(world, `t1/2/${root.message_idstr}/${Buffer.from(parent.fields.channel_id).toString("base64url")}`, THREAD);
    this.#parent = parent;
    this.#root = root;
    this.answers.follow = () => this.#mark(true, this.isFollowing ? 0 : this.rows.length);
    this.answers.unfollow = () => this.#mark(false, 0);
    this.answers.read = ({ seq }) => this.#mark(this.isFollowing, seq);
  }

  /** Undefined without replies. */
  get summary() {
    const rows = this.rows.slice(this.state.first_seq - 1);
    const readSeq = this.isFollowing ? this.state.read_seq : this.rows.length;
    const repliers = [...new Set(rows.map((row) => row.from_uid).reverse())].slice(0, 3);
    return rows.length === 0
      ? undefined
      : {
          root_message_id: this.#root.message_idstr,
          root_message_seq: this.#root.message_seq,
          reply_count: rows.length,
          last_reply_seq: this.rows.length,
          last_reply_id: rows.at(-1).message_idstr,
          timestamp: rows.at(-1).timestamp,
          repliers,
          following: this.isFollowing,
          read_seq: readSeq,
          unread: this.rows.length - readSeq,
          mention_seq: this.state.mention_seq ?? 0,
          root: this.#root,
        };
  }

  store(content, from_uid = "bob", fields = {}) {
    const names = { thread_root_message_id: this.#root.message_idstr, isAbsent: this.#parent.hasLeft };
    if (!this.isFollowing && (from_uid === "ann" || (this.rows.length === 0 && this.#root.from_uid === "ann"))) {
      this.isFollowing = true;
      this.#parent.marksCount++;
      // The hint follows the push.
      queueMicrotask(() => from_uid === "ann" || this.#parent.hint("chat_changed"));
    }
    const row = super.store(content, from_uid, { ...names, ...fields });
    this.state.read_seq = from_uid === "ann" ? row.message_seq : this.state.read_seq;
    return row;
  }

  change(row, ...others) {
    this.#parent.changedReplies.push(row);
    super.change(row, ...others);
  }

  #mark(isFollowing, readSeq) {
    this.isFollowing = isFollowing;
    this.state.read_seq = Math.max(this.state.read_seq, readSeq);
    this.#parent.marksCount++;
    this.#parent.hint("chat_changed");
    return {};
  }
}

class World {
  epoch = "0";
  installation = "first";
  /** The field `files` of `sync`. */
  files = undefined;
  blocked = [];
  messagesCount = 0;
  lastId = "0";
  /** The number of entries in an answer of `sync`. */
  pageCount = 200;
  /** False for acknowledgements without a checksum. */
  confirmsPayloads = true;
  isOffline = false;
  /** The pre-send hook, from JSON to JSON. */
  rewrite = (json) => json;
  /** By the name of a call, or "send": a function that gets the usual answer and the body, and returns another answer. */
  answers = {};
  /** The calls that the login names. */
  callNames = ["sync", "messages", "blocked", "set_chat", "mute", "threads", "replies", "follow", "unfollow"];
  calls = [];
  /** The acknowledged seqs of pushed messages. */
  acknowledged = [];
  errors = [];
  clients = [];
  values = new Map();
  #groups = new Map();
  #sockets = new Set();
  #isSilent = false;
  #timers;

  constructor(timers) {
    this.#timers = timers;
  }

  /** A new object each time, as a new page has. */
  get storage() {
    return {
      getAllKeys: async () => [...this.values.keys()],
      getItem: async (key) => this.values.get(key) ?? null,
      setItem: async (key, value) => void this.values.set(key, value),
      removeItem: async (key) => void this.values.delete(key),
    };
  }

  /** All that the storage has, with decoded payloads. */
  get storedText() {
    const text = [...this.values.values()].join();
    return text.replace(/"(?:payload|stream_data)":"([^"]*)"/g, (_, base64) => Buffer.from(base64, "base64"));
  }

  group(id) {
    this.#groups.set(id, this.#groups.get(id) ?? new Group(this, id));
    return this.#groups.get(id);
  }

  /** Moves the clock, and lets the client do all that it can. */
  async pass(durationMs = 2_000) {
    await new Promise(setImmediate);
    for (let leftMs = durationMs; leftMs > 0; leftMs -= STEP_MS) {
      this.#timers.tick(STEP_MS);
      await new Promise(setImmediate);
    }
  }

  /** Starts a client. `chat` is its group "team". With `listens`, `heard` and `updated` get the texts of its events. */
  async start({ isOpen = false, listens = false, ...options } = {}) {
    const client = new WukongClient({ url: "ws://test", uid: "ann", WebSocket: this.socketClass, ...options });
    const device = { client, chat: client.chat("team", GROUP), heard: [], updated: [] };
    this.clients.push(client);
    client.on("error", (error) => this.errors.push(error.message));
    if (listens) {
      client.on("message", (message) => device.heard.push(message.text));
      client.on("update", (message) => device.updated.push(message.text));
    }
    client.start();
    device.close = isOpen && device.chat.subscribe(() => {});
    await this.pass();
    return device;
  }

  async stop() {
    for (const client of this.clients) {
      client.stop();
    }
    await this.pass(0);
  }

  /** Stops all clients, and starts one from the storage. */
  async reload(options) {
    await this.stop();
    return this.start({ storage: this.storage, ...options });
  }

  /** Returns a stopped device with what the storage shows without a network. */
  async reloadOffline(options) {
    this.isOffline = true;
    const device = await this.reload(options);
    await this.stop();
    this.isOffline = false;
    return device;
  }

  /** Runs steps whose pushes get lost. */
  silently(steps) {
    this.#isSilent = true;
    steps();
    this.#isSilent = false;
  }

  async whileDisconnected(steps = () => {}) {
    await this.pass(0);
    for (const socket of [...this.#sockets]) {
      socket.onclose({});
    }
    steps();
    await this.pass();
  }

  /** Returns the names of the calls that the steps cause. `calls` has their bodies. */
  async callsOf(steps) {
    this.calls = [];
    await steps();
    await this.pass();
    return this.calls.map((each) => each.name);
  }

  /** Keeps the answers of a call on their way until the returned function is called. */
  hold(name) {
    let release;
    const released = new Promise((resolve) => {
      release = resolve;
    });
    this.answers[name] = (answer) => released.then(() => answer);
    return (durationMs) => {
      release();
      return this.pass(durationMs);
    };
  }

  notify(method, params) {
    for (const socket of this.#isSilent ? [] : this.#sockets) {
      socket.receive({ method, params });
    }
  }

  pushEvent(type, data = {}) {
    this.notify("event", { type, data: JSON.stringify(data) });
  }

  get socketClass() {
    const world = this;
    return class {
      readyState = 1;

      constructor() {
        queueMicrotask(() => world.isOffline || this.onopen({}));
      }

      send(text) {
        const { id, method, params } = JSON.parse(text);
        world.#onFrame(this, method, params).then(
          (result) => id && this.receive({ id, result }),
          (error) => this.receive({ id, error }),
        );
      }

      receive(frame) {
        queueMicrotask(() => this.onmessage({ data: JSON.stringify(frame) }));
      }

      close() {
        world.#sockets.delete(this);
      }
    };
  }

  async #onFrame(socket, method, params) {
    if (method === "connect") {
      this.#sockets.add(socket);
      return { reasonCode: 1, installation: this.installation };
    } else if (method === "recvack") {
      this.acknowledged.push(params.messageSeq);
    } else if (method === "event") {
      const data = JSON.stringify({ enabled: true, calls: this.callNames });
      socket.receive({ method, params: { type: "message_updates.ready", data } });
    } else if (method === "send") {
      const answer = this.#send(params);
      return this.answers.send?.(answer, params) ?? answer;
    } else if (method === "call") {
      const { name, body } = params;
      this.calls.push({ ...body, name });
      const answer = structuredClone(this.answer(name, body));
      return this.answers[name]?.(answer, body) ?? answer;
    }
    return { reasonCode: 1 };
  }

  #send({ channelId, clientMsgNo, payload, header }) {
    if (header?.noPersist) {
      return { reasonCode: 1 };
    }
    const [, rootId, name] = /^t1\/2\/(\d+)\/(.+)/.exec(channelId) ?? [];
    const chat = this.group(name ? Buffer.from(name, "base64url").toString() : channelId);
    const group = rootId ? chat.thread(chat.rows.find((row) => row.message_idstr === rootId)) : chat;
    const json = this.rewrite(Buffer.from(payload, "base64").toString());
    const earlier = group.rows.find((each) => each.client_msg_no === clientMsgNo);
    const row = earlier ?? group.store(JSON.parse(json), "ann", { client_msg_no: clientMsgNo });
    group.state.read_seq = row.message_seq;
    const payloadCrc32 = this.confirmsPayloads ? crc32(json) : undefined;
    return { reasonCode: 1, messageId: row.message_idstr, messageSeq: row.message_seq, payloadCrc32 };
  }

  /** Returns the usual answer of a call. */
  answer(name, body) {
    if (name === "sync") {
      return this.#sync(body);
    }
    if (name === "blocked") {
      return { uids: this.blocked, next: "" };
    }
    return this.#groups.get(body.channel_id)?.answer(name, body) ?? {};
  }

  #sync({ have = "", chats, channel_id, limit = 1_000, unlisted, unread, replied_after }) {
    const ids = chats?.map((each) => each.channel_id) ?? (channel_id && [channel_id]);
    const tags = have.match(/.{12}/g) ?? [];
    const entries = [...this.#groups.values()]
      .filter((group) => group.isListed && (!ids || ids.includes(group.fields.channel_id)))
      .map((group) => group.entry)
      .filter((entry) => !replied_after || BigInt(entry.last_reply_id ?? 0) > BigInt(replied_after))
      .sort((a, b) => Number(b.message?.message_idstr ?? 0) - Number(a.message?.message_idstr ?? 0));
    const all = entries.filter((entry) => !entry.unlisted);
    const isListed = (entry, index) => index < limit || (unread === "all" && entry.unread_replies);
    const listed = [...all.filter(isListed), ...entries.filter((entry) => unlisted && entry.unlisted && entry.message)];
    const beyond = all.filter((entry, index) => !isListed(entry, index));
    const changed = listed.filter((entry) => !tags.includes(entry.tag));
    const countUnread = (some) => some.reduce((sum, entry) => sum + (entry.muted ? 0 : entry.unread), 0);
    return {
      chats: changed.slice(0, this.pageCount),
      rest: changed.slice(this.pageCount).map((entry) => [entry.channel_id, entry.channel_type, entry.last_seq]),
      gone: tags.filter((tag) => !listed.some((entry) => entry.tag === tag)),
      displaced: tags.filter((tag) => beyond.some((entry) => entry.tag === tag)),
      more: false,
      epoch: this.epoch,
      last_id: this.lastId,
      files: this.files,
      replies_beyond: beyond
        .flatMap((entry) => entry.last_reply_id ?? [])
        .sort()
        .at(-1),
      ...(!ids && { beyond: beyond.length, unread: countUnread(all), unread_beyond: countUnread(beyond) }),
    };
  }
}

/** Defines a test that gets a world, its group "team" and the test context. It fails if it leaves any `world.errors`. */
export function chatTest(title, body) {
  test(title, async (context) => {
    const { mock } = context;
    mock.timers.enable({ apis: ["setTimeout", "Date"], now: START_MS });
    mock.method(Math, "random", () => 0.5);
    const world = new World(mock.timers);
    try {
      await body(world, world.group("team"), context);
      assert.deepEqual(world.errors, []);
    } finally {
      await world.stop();
    }
  });
}
