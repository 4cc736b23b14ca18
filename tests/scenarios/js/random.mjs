/**
 * Users with two devices act at random until the standard input ends. Meanwhile their networks are cut, and the test
 * kills nodes. In the end each device must show what a new one shows. SEED chooses the steps, but not their timing.
 */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { BackendError, GROUP, getSwitches, Refused, setSwitch } from "wukong-im-client";
import { ApiError } from "wukong-im-client/backend";
import { api, until } from "./setup.mjs";
import { createClient, group, NODES, open, post, untilSynced } from "./ways.mjs";

const SEED = Number(process.env.SEED);
const PAUSE_MS = 30;
const MIN_STEPS_COUNT = 300;
const MAX_STEPS_COUNT = 800;
const UIDS = ["ada", "bo", "cy"].map((name) => `${name}-${SEED}`);
/** The members of the first group never change. */
const GROUPS = ["steady", "red", "blue"].map((name) => `${name}-${SEED}`);

let randomState = SEED;
function random(count) {
  randomState = (Math.imul(randomState, 1_664_525) + 1_013_904_223) >>> 0;
  return Math.floor((randomState / 2 ** 32) * count);
}
const pick = (items) => items[random(items.length)];

async function createDevice(uid, number) {
  const urls = [...NODES.slice(number % NODES.length), ...NODES];
  // Texts are shorter than this, but payloads are not, so the previews are cut and still show the same.
  const options = { urls, pageCount: 10, previewBytes: number < UIDS.length ? 20 : undefined };
  const client = await createClient(number % 2 ? "forwarded" : "connection", uid, options);
  const device = { client, closers: new Map(), received: number % 3 ? undefined : [] };
  if (device.received) {
    client.on("message", (message) => device.received.push(message));
  }
  await untilSynced(client, () => client.start());
  return device;
}

/** Frames are lost for a while, and then the client notices it. */
async function cutNetwork({ client }, durationMs) {
  client.network.isCut = true;
  await sleep(durationMs);
  client.reconnect();
  client.network.isCut = false;
}

function toggleOpen({ closers }, chat) {
  const close = closers.get(chat);
  if (close) {
    closers.delete(chat);
    close();
  } else {
    closers.set(
      chat,
      chat.subscribe(() => {}),
    );
  }
}

const content = (step) => ({ type: 1, content: `step ${step}`, mention: { uids: [pick([...UIDS, "x", "y"])] } });
const membership = () => ({ ...group(pick(GROUPS.slice(1))), subscribers: [pick(UIDS)] });

/** Each action with its weight. */
const ACTIONS = [
  [8, ({ client, step }) => client.chat(pick(GROUPS), GROUP).send(content(step))],
  [4, ({ client, step }) => client.chat(pick(UIDS.filter((uid) => uid !== client.uid))).send(content(step))],
  [3, ({ step }) => post(group(pick(GROUPS)), "robot", content(step))],
  [4, ({ chat, own, step }) => own && chat.edit(own, content(step))],
  [2, ({ chat, own }) => own && chat.recall(own)],
  [5, ({ chat, message }) => message && chat.react(message, pick(["a", "b", ""]))],
  [3, ({ chat, message }) => message && (message.isPinned ? chat.unpin(message) : chat.pin(message))],
  [3, ({ chat, message }) => chat?.markRead(message)],
  [1, ({ chat }) => chat?.markUnread()],
  [2, ({ chat }) => chat && setSwitch(chat, pick(Object.keys(getSwitches(chat))), pick([true, false]))],
  [1, ({ chat }) => chat?.id !== GROUPS[0] && chat?.delete()],
  [6, ({ device, chat }) => chat && toggleOpen(device, chat)],
  [2, ({ chat }) => chat?.loadOlder()],
  [1, ({ chat }) => chat?.jumpTo({ messageSeq: 1 + random(20) })],
  [1, ({ chat }) => chat?.loadNewer()],
  [1, () => api.channelSubscriberRemove(membership())],
  [2, () => api.channelSubscriberAdd(membership())],
  [1, ({ device }) => cutNetwork(device, 100 + random(800))],
].flatMap(([weight, action]) => Array(weight).fill(action));

async function act(device, step) {
  const { client } = device;
  const chat = pick(client.chats);
  const stored = chat?.messages.filter((each) => each.messageSeq > 0) ?? [];
  const [message, own] = [pick(stored), pick(stored.filter((each) => each.fromUid === client.uid))];
  try {
    await pick(ACTIONS)({ device, client, chat, message, own, step });
  } catch (error) {
    if (![ApiError, BackendError, Refused].some((type) => error instanceof type)) {
      throw error;
    }
  }
}

function describeMessage({ messageId, messageSeq, fromUid, text, version, isRemoved, state }) {
  return { messageId, messageSeq, fromUid, text, version, isRemoved, state };
}

/** A chat of two that was opened is listed without a message too. The order depends on the devices' clocks. */
function listChats(client) {
  const chats = client.chats.filter((chat) => chat.type === GROUP || chat.lastMessage);
  return chats.toSorted((a, b) => a.id.localeCompare(b.id));
}

function describeList(client) {
  return listChats(client).map((chat) => {
    const { id, unread, isMentioned, isMarkedUnread, lastMessage } = chat;
    return { id, unread, isMentioned, isMarkedUnread, ...getSwitches(chat), last: describeMessage(lastMessage ?? {}) };
  });
}

function describeMessages(client) {
  const describe = (message) => ({
    ...describeMessage(message),
    reactions: message.reactions,
    isPinned: message.isPinned,
    readCount: message.fromUid === client.uid && !message.isRemoved ? message.readCount : undefined,
  });
  return listChats(client).map(({ id, messages, pins }) => ({
    id,
    messages: messages.map(describe),
    pins: pins.map(describeMessage),
  }));
}

async function loadEverything(client) {
  for (const chat of listChats(client)) {
    await open(chat);
    chat.jumpToEnd();
    await until(async () => {
      await chat.loadOlder().catch(() => {});
      return !chat.hasOlder;
    });
  }
}

async function assertSame(describe, client, fresh) {
  await until(() => isDeepStrictEqual(describe(client), describe(fresh))).catch(() => {});
  assert.deepEqual(describe(client), describe(fresh));
}

for (const id of GROUPS) {
  await api.channel({ ...group(id), subscribers: UIDS });
}
const devices = await Promise.all([...UIDS, ...UIDS].map(createDevice));
let isRunning = true;
process.stdin.resume().on("end", () => {
  isRunning = false;
});
console.log("ready");
const actions = [];
while (isRunning || actions.length < MIN_STEPS_COUNT) {
  if (actions.length < MAX_STEPS_COUNT) {
    actions.push(act(pick(devices), actions.length));
  }
  await sleep(PAUSE_MS);
}
await Promise.all(actions);

let messagesCount = 0;
for (const { client, received } of devices) {
  const fresh = await createClient("forwarded", client.uid, { pageCount: 100 });
  await untilSynced(fresh, () => fresh.start());
  await assertSame(describeList, client, fresh);
  await Promise.all([loadEverything(client), loadEverything(fresh)]);
  await assertSame(describeMessages, client, fresh);
  const steady = fresh.chat(GROUPS[0], GROUP).messages;
  const seqsOfOthers = (messages) =>
    messages.filter((each) => each.fromUid !== client.uid).map((each) => each.messageSeq);
  if (received) {
    assert.deepEqual(seqsOfOthers(received.filter((each) => each.channelId === GROUPS[0])), seqsOfOthers(steady));
  }
  assert.equal(new Set(steady.map((each) => each.clientMsgNo)).size, steady.length, "each message is stored once");
  messagesCount += listChats(fresh).flatMap((chat) => chat.messages).length;
  fresh.stop();
  client.stop();
}
console.log(JSON.stringify({ steps: actions.length, messages: messagesCount }));
