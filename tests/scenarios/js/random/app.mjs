/**
 * The app that runs in each page. It uses only ECMAScript and the client's public interface.
 * Its commands take and return JSON, because the page is another context or another process.
 */
import { BackendError, getSwitches, Refused, setSwitch, WukongClient } from "wukong-im-client";
import { describeScreen, listen, toChatKey } from "./screen.mjs";

/** The user acts on the newest messages, so that actions often concern the same one. */
const TARGETS_COUNT = 6;

const pick = (items, share) => items[Math.floor(share * items.length)];

/** What a user can do in a chat. message: any stored one. own: one of the user's. unsent: one that waits or has failed. */
const ACTIONS = {
  edit: ({ chat, own, content }) => own && chat.edit(own, content),
  recall: ({ chat, own, message }) => (chat.isModerator ? message && chat.recall(message) : own && chat.recall(own)),
  react: ({ chat, message, emoji }) => message && chat.react(message, emoji),
  pin: ({ chat, message }) => message && (message.isPinned ? chat.unpin(message) : chat.pin(message)),
  markRead: ({ chat, message, isOn }) => chat.markRead(isOn ? message : undefined),
  markUnread: ({ chat }) => chat.markUnread(),
  follow: ({ chat, isOn }) => (isOn ? chat.follow() : chat.unfollow()),
  setSwitch: ({ chat, share, isOn }) => setSwitch(chat, pick(Object.keys(getSwitches(chat)), share), isOn),
  deleteChat: ({ chat }) => chat.delete(),
  loadOlder: ({ chat }) => chat.loadOlder(),
  loadNewer: ({ chat }) => chat.loadNewer(),
  jump: ({ chat, share }) => chat.jumpTo({ messageSeq: 1 + Math.floor(share * (chat.lastMessage?.messageSeq ?? 0)) }),
  retry: ({ chat, unsent }) => unsent?.state === "failed" && chat.retry(unsent),
  muteMember: ({ chat, uid, isOn }) => (isOn ? chat.muteMember(uid, 3_600) : chat.unmuteMember(uid)),
  block: ({ client, uid, isOn }) => (isOn ? client.block(uid) : client.unblock(uid)),
};

export class App {
  #client;
  #storage;
  #roomBytes;
  #report;
  #reported = new Set();
  /** The keys of the chats that have ever been open. */
  #opened = new Set();
  /** By open chat, the function that closes it. */
  #closers = new Map();
  /** The threads that the user has opened or acted in. */
  #threads = new Set();
  #listsThreads;
  /** The actions whose promises are pending. */
  #pending = new Set();

  /** report: takes the JSON of an observation for the ledger. */
  constructor({ options, isListening, listsThreads, roomBytes, openChats = [] }, storage, report) {
    this.#storage = storage;
    this.#roomBytes = roomBytes;
    this.#report = report;
    this.#listsThreads = listsThreads;
    const client = new WukongClient({ ...options, storage: storage && { ...storage, setItem: this.#setItem } });
    this.#client = client;
    client.subscribe(() => this.#observe());
    client.on("error", (error) => this.#onError(error));
    if (isListening) {
      listen(client, (event) => report(JSON.stringify({ type: "received", ...event })));
      this.#reportStart();
    }
    client.start();
    for (const chat of openChats) {
      this.open({ chat });
    }
  }

  // -- observations

  #reportOnce(observation) {
    const text = JSON.stringify(observation);
    if (!this.#reported.has(text)) {
      this.#reported.add(text);
      this.#report(text);
    }
  }

  /** The program's start is its first sync, after which its positions have that start. */
  #reportStart() {
    const client = this.#client;
    let hasStarted = false;
    client.subscribe(() => {
      if (!hasStarted && client.state === "connected" && "0:start:1" in client.positions) {
        hasStarted = true;
        this.#reportOnce({ type: "started" });
      }
    });
  }

  get #chats() {
    return [...this.#client.chats, ...this.#threads];
  }

  /** Looks at all that a page could draw at this moment. */
  #observe() {
    if (this.#listsThreads && this.#client.unreadThreads.some((each) => !(each.unread > 0 && each.isFollowing))) {
      this.#reportOnce({ type: "fault", text: "unreadThreads has a thread without unread replies" });
    }
    for (const chat of this.#chats) {
      const { messages, pins, lastMessage } = chat;
      for (const { clientMsgNo, text, state, isRemoved } of messages.concat(pins, lastMessage ?? [])) {
        if (state === "failed") {
          this.#reportOnce({ type: "failed", clientMsgNo });
        } else if (state !== "sent") {
          this.#reportOnce({ type: "waiting", clientMsgNo });
        } else if (clientMsgNo.startsWith("stream") && !isRemoved) {
          this.#reportOnce({ type: "streamed", clientMsgNo, text });
        }
      }
      if (new Set(messages.map((each) => each.key)).size < messages.length) {
        this.#reportOnce({ type: "fault", text: `two messages of ${toChatKey(chat)} have the same key` });
      }
    }
  }

  #onError(error) {
    if (error.action?.name === "send") {
      this.#reportOnce({ type: "failed", clientMsgNo: error.action.content.clientMsgNo });
    } else if (error instanceof TypeError || error instanceof RangeError || error instanceof ReferenceError) {
      this.#reportOnce({ type: "fault", text: error.stack });
    }
  }

  async #track(name, promise) {
    const action = { name };
    this.#pending.add(action);
    try {
      await promise;
    } catch (error) {
      if (!(error instanceof BackendError || error instanceof Refused)) {
        this.#reportOnce({ type: "fault", text: `${name} rejects with ${error.stack}` });
      }
    }
    this.#pending.delete(action);
  }

  // -- the user's commands

  #findChat(key) {
    const [type, id, rootId] = key.split(/[:/]/);
    const chat = this.#client.chat(id, Number(type));
    const thread = rootId && chat.thread({ messageId: rootId });
    if (thread) {
      this.#threads.add(thread);
    }
    return thread ?? chat;
  }

  #findTargets({ chat: key, share }) {
    const client = this.#client;
    const chat = this.#findChat(key);
    const find = (isWanted) => pick(chat.messages.filter(isWanted).slice(-TARGETS_COUNT), share);
    return {
      client,
      chat,
      message: find((each) => each.messageSeq > 0),
      own: find((each) => each.messageSeq > 0 && each.fromUid === client.uid),
      unsent: find((each) => each.messageSeq === 0),
    };
  }

  act(fields) {
    void this.#track(fields.name, ACTIONS[fields.name]({ ...fields, ...this.#findTargets(fields) }));
  }

  send(fields) {
    const { clientMsgNo, content, isReply } = fields;
    const { chat, message, unsent } = this.#findTargets(fields);
    const replyTo = isReply ? (unsent ?? message) : undefined;
    // An ActionFailed has the content, but not the number.
    const sending = chat.send({ ...content, clientMsgNo }, { clientMsgNo, replyTo });
    sending.catch(() => this.#reportOnce({ type: "failed", clientMsgNo }));
    void this.#track(`send ${clientMsgNo}`, sending);
  }

  discard(fields) {
    const { chat, unsent } = this.#findTargets(fields);
    if (unsent) {
      this.#reportOnce({ type: "failed", clientMsgNo: unsent.clientMsgNo });
      chat.discard(unsent);
    }
  }

  discardFailed() {
    // After a jump, no public field shows a failed message that later ones have overtaken.
    for (const chat of this.#chats.filter(({ store }) => store.outgoing.some((each) => each.error))) {
      chat.jumpToEnd();
    }
    this.#observe();
    for (const chat of this.#chats) {
      for (const message of chat.messages.filter((each) => each.state === "failed")) {
        chat.discard(message);
      }
    }
  }

  open({ chat: key }) {
    const chat = this.#findChat(key);
    this.#opened.add(toChatKey(chat.parent ?? chat));
    this.#closers.set(chat, this.#closers.get(chat) ?? chat.subscribe(() => {}));
  }

  close({ chat: key }) {
    const chat = this.#findChat(key);
    this.#closers.get(chat)?.();
    this.#closers.delete(chat);
  }

  /** Calls a method of the client that has no parameters. */
  call({ method }) {
    return this.#client[method]();
  }

  /** Opens these chats, and reads their whole history. */
  async loadEverything({ chats }) {
    const load = async (key) => {
      const chat = this.#findChat(key);
      this.open({ chat: key });
      await new Promise((resolve) => chat.subscribe(() => chat.isLoaded && resolve()));
      chat.jumpToEnd();
      while (chat.hasOlder && !chat.error) {
        await chat.loadOlder();
      }
    };
    await Promise.all(chats.map(load));
  }

  listOpenThreads() {
    return [...this.#closers.keys()].filter((chat) => chat.parent).map(toChatKey);
  }

  describe() {
    const pending = [...this.#pending].map((each) => each.name);
    const screen = describeScreen(this.#client, [...this.#closers.keys()], this.#listsThreads);
    return { ...screen, pending, opened: [...this.#opened] };
  }

  // -- the storage

  #setItem = (key, text) =>
    text.length > (this.#roomBytes ?? Infinity)
      ? Promise.reject(Object.assign(new Error("the storage is full"), { name: "QuotaExceededError" }))
      : this.#storage.setItem(key, text);

  /** roomBytes: the size of the largest value that fits; undefined for any. */
  setRoom({ roomBytes }) {
    this.#roomBytes = roomBytes;
  }

  /** These include an earlier page's actions that this one has not taken over yet. Failed ones may stay for good. */
  async listStoredActions() {
    const keys = (await this.#storage.getAllKeys()).filter((key) => key.startsWith("wukong-outbox"));
    const texts = await Promise.all(keys.map((key) => this.#storage.getItem(key)));
    return keys.filter((_, index) => texts[index] && !JSON.parse(texts[index]).failure);
  }

  async copyStorage() {
    const keys = await this.#storage.getAllKeys();
    return Promise.all(keys.map(async (key) => [key, await this.#storage.getItem(key)]));
  }
}
