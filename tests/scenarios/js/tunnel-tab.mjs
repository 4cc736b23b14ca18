/**
 * One tab of tunnel.mjs. As a worker it has a real BroadcastChannel, and can be frozen, or ended between any two steps.
 * Its storage is in the main thread.
 */
import { setImmediate as nextTurn } from "node:timers/promises";
import { parentPort, workerData } from "node:worker_threads";
import { WebSocket } from "ws";

// The client takes a runtime with this object for a browser.
globalThis.location = {};
const { WukongClient, getSwitches, setSwitch } = await import(process.env.WUKONG_CLIENT ?? "wukong-im-client");
const { login, uploadUrl, hasStorage } = workerData;

const storageRequests = new Map();
let requestsCount = 0;
const askStorage =
  (method) =>
  (...args) =>
    new Promise((resolve) => {
      storageRequests.set(++requestsCount, resolve);
      parentPort.postMessage({ storage: method, args, id: requestsCount });
    });
const STORAGE_METHODS = ["getAllKeys", "getItem", "setItem", "removeItem", "getBlob", "setBlob"];

const client = new WukongClient({
  ...login,
  WebSocket,
  keepFailed: true,
  pageCount: 10,
  storage: hasStorage ? Object.fromEntries(STORAGE_METHODS.map((name) => [name, askStorage(name)])) : undefined,
  // Each upload has another address, so a message that is sent with two of them is stored twice.
  upload: () => ({ uploadUrl, url: `/files/${WukongClient.newNumber()}` }),
});
const reportFailure = (action, error) => parentPort.postMessage({ failure: { ...action, reason: error.message } });
client.on("error", (error) => error.action && reportFailure(error.action, error.cause));
client.start();

const closers = new Map();
const pick = (items, share) => items[Math.floor(share * items.length)];
/** The user acts on the newest messages, so that actions often concern the same one. */
const findTargets = (chat) => chat.messages.filter((each) => each.messageSeq > 0 && !each.isRemoved);

/** Makes a change of one of these messages. Returns the message's id. */
function change(name, messages, share, act, content) {
  const message = pick(messages.slice(-3), share);
  if (message) {
    act(message).catch((error) => reportFailure({ name, messageId: message.messageId, content }, error));
  }
  return message?.messageId;
}

function describeMessage({ messageId, messageSeq, fromUid, text, file, reply, version, isRemoved, state, isChanging }) {
  return { messageId, messageSeq, fromUid, text: text.trim(), file, reply, version, isRemoved, state, isChanging };
}

/** Each gets the chat, and returns what the main thread needs for its model. */
const COMMANDS = {
  send(chat, { text, paddingCount, quoteShare }) {
    const replyTo = quoteShare === undefined ? undefined : pick(chat.messages.slice(-4), quoteShare);
    chat.send(text + " ".repeat(paddingCount), { replyTo });
    return chat.lastMessage.clientMsgNo;
  },
  sendFile(chat, { text }) {
    chat.sendFile(new File([text.repeat(1_000)], text));
    return chat.lastMessage.clientMsgNo;
  },
  discard(chat, { share }) {
    const message = pick(
      chat.messages.filter((each) => each.state === "sending"),
      share,
    );
    if (message) {
      chat.discard(message);
    }
    return message?.clientMsgNo;
  },
  edit(chat, { share, text }) {
    const own = findTargets(chat).filter((each) => each.fromUid === client.uid && !each.file);
    return change("edit", own, share, (message) => chat.edit(message, text), { content: text });
  },
  recall(chat, { share }) {
    const own = findTargets(chat).filter((each) => each.fromUid === client.uid);
    return change("recall", own, share, (message) => chat.recall(message));
  },
  react: (chat, { share, emoji }) => change("react", findTargets(chat), share, (message) => chat.react(message, emoji)),
  pin: (chat, { share, isOn }) => change("pin", findTargets(chat), share, (each) => chat[isOn ? "pin" : "unpin"](each)),
  markRead(chat) {
    const last = chat.messages.findLast((each) => each.messageSeq > 0);
    if (last) {
      chat.markRead(last).catch((error) => reportFailure({ name: "read" }, error));
    }
    return last?.messageSeq;
  },
  markUnread: (chat) => void chat.markUnread().catch((error) => reportFailure({ name: "unread" }, error)),
  setSwitch(chat, { name, isOn }) {
    setSwitch(chat, name, isOn).catch((error) => reportFailure({ name: "set_chat" }, error));
    return getSwitches(chat)[name];
  },
  open: (chat) => void closers.set(chat, closers.get(chat) ?? chat.subscribe(() => {})),
  close(chat) {
    closers.get(chat)?.();
    closers.delete(chat);
  },
  reconnect: () => client.reconnect(),
  wake: () => client.resume(),
  freeze: (_, { durationMs }) => void Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, durationMs),
  listFailed: (chat) => chat.messages.filter((each) => each.state === "failed").map((each) => each.clientMsgNo),
  describeRow(chat) {
    const { unread, isMentioned, isMarkedUnread, lastMessage } = chat;
    const last = lastMessage && { ...describeMessage(lastMessage), reply: undefined };
    return { isListed: client.chats.includes(chat), unread, isMentioned, isMarkedUnread, ...getSwitches(chat), last };
  },
  async describeMessages(chat) {
    COMMANDS.open(chat);
    await chat.loadOlder().catch(() => {});
    const describe = (each) => ({ ...describeMessage(each), reactions: each.reactions, isPinned: each.isPinned });
    const isComplete = chat.isLoaded && !chat.hasOlder;
    return { isComplete, messages: chat.messages.map(describe), pins: chat.pins.map(describeMessage) };
  },
};

parentPort.on("message", async ({ id, result, command, chat, fields }) => {
  if (!command) {
    storageRequests.get(id)(result);
    storageRequests.delete(id);
    return;
  }
  // A user takes longer to change tabs than a message between them.
  await nextTurn();
  await nextTurn();
  parentPort.postMessage({ id, result: await COMMANDS[command](chat && client.chat(...chat), fields) });
});
