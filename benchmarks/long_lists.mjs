/** The clients of long_lists.py, which passes its options as JSON. */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { signToken, WukongApi } from "../sdk/js/backend.js";
import { GROUP, PERSON, WukongClient } from "../sdk/js/wukong-client.js";

const { url, secret, chats, members, rounds, seconds } = JSON.parse(process.argv[2]);
const MESSAGE_PAUSE_MS = 100;
const DEFAULT_LIST_COUNT = 1_000;
const SMALL_GROUP_COUNT = 10;
const PAGE_COUNT = 50;
const TIMEOUT_MS = 120_000;
const api = new WukongApi({ url, timeoutMs: TIMEOUT_MS });
const { ws_addr: wsUrl } = await api.getRoute();

const range = (count) => Array.from({ length: count }, (_, index) => index);
const median = (values) => values.toSorted((a, b) => a - b)[values.length >> 1];

function show(name, value, target = "") {
  console.log(`${name.padEnd(58)}${value.toFixed(2).padStart(10)}${target && `   target: at most ${target}`}`);
}

/** Resolves to the time at which the condition has become true. */
async function until(condition) {
  for (const endMs = performance.now() + TIMEOUT_MS; !condition(); await sleep(1)) {
    assert(performance.now() < endMs, `never true: ${condition}`);
  }
  return performance.now();
}

async function createClient(uid, options) {
  const client = new WukongClient({ url: wsUrl, uid, token: await signToken(secret, uid), ...options });
  client.on("error", (error) => console.error(error.message));
  return client;
}

/** Resolves to a metric of the server that counts seconds, in ms. */
async function readMs(name) {
  const metrics = await (await fetch(`${url}/metrics`)).text();
  return 1000 * Number(new RegExp(`^${name}\\S* (\\S+)`, "m").exec(metrics)[1]);
}
const readBusyMs = () => readMs("wukong_calls_busy_seconds");
const readCpuMs = () => readMs("process_cpu_seconds");

const write = (uid, customer, payload) =>
  api.messageSend({ channel_id: uid, channel_type: PERSON, from_uid: `customer-${customer}`, payload });

/** Each login has a user of its own, whose rate is unused. */
async function measureList(uid, chatCount) {
  for (let first = 0; first < chats; first += 100) {
    await Promise.all(range(Math.min(100, chats - first)).map((index) => write(uid, first + index, "Hello")));
  }
  // The server still stores and indexes these messages.
  await sleep(seconds * 1000);
  const client = await createClient(uid, { chatCount });
  const sentAtMs = new Map();
  const delaysMs = [];
  let [listedCount, unread, isWriting] = [0, 0, true];
  // As a page does, which draws the list and its badge after each change.
  client.subscribe((all) => {
    [listedCount, unread] = [all.length, client.unread];
  });
  client.on("message", ({ text }) => delaysMs.push(performance.now() - sentAtMs.get(text)));
  const keepWriting = async () => {
    while ((await api.userOnlinestatus([uid])).length === 0) {
      await sleep(1);
    }
    while (isWriting) {
      const text = `question ${sentAtMs.size}`;
      sentAtMs.set(text, performance.now());
      await Promise.all([write(uid, Math.floor(Math.random() * chats), text), sleep(MESSAGE_PAUSE_MS)]);
    }
  };
  const cpuBeforeMs = await readCpuMs();
  const startedAtMs = performance.now();
  client.start();
  const writer = keepWriting();
  const firstPageMs = (await until(() => client.isLoaded)) - startedAtMs;
  const firstCpuMs = (await readCpuMs()) - cpuBeforeMs;
  const wholeMs = (await until(() => listedCount >= Math.min(chatCount ?? DEFAULT_LIST_COUNT, chats))) - startedAtMs;
  const wholeCpuMs = (await readCpuMs()) - cpuBeforeMs;
  await sleep(seconds * 1000);
  isWriting = false;
  await writer;
  await until(() => delaysMs.length === sentAtMs.size);
  await client.refresh();
  await until(() => unread === chats + sentAtMs.size);
  client.stop();
  return { firstPageMs, wholeMs, firstCpuMs, wholeCpuMs, delayMs: Math.max(...delaysMs) };
}

/** Resolves to the time that the user waits, and that in which the server runs the calls. */
async function measureOpening(client, id) {
  const chat = client.chat(id, GROUP);
  const busyMs = await readBusyMs();
  const startedAtMs = performance.now();
  const close = chat.subscribe(() => {});
  const waitMs = (await until(() => chat.isLoaded)) - startedAtMs;
  // The pins come last.
  await until(() => chat.pins.length > 0);
  assert.equal(chat.messages.length, PAGE_COUNT);
  close();
  return { waitMs, serverMs: (await readBusyMs()) - busyMs };
}

async function compareGroups() {
  const sizes = { large: members, small: SMALL_GROUP_COUNT };
  for (const [id, count] of Object.entries(sizes)) {
    const group = { channel_id: id, channel_type: GROUP };
    await api.channel({ ...group, subscribers: range(count).map((index) => `member-${index}`) });
    const send = () => api.messageSend({ ...group, from_uid: "member-0", payload: "a message of ordinary length" });
    const [{ data }] = await Promise.all(range(PAGE_COUNT).map(send));
    await api.messagePin({ ...group, login_uid: "member-0", message_id: data.message_id });
  }
  const results = { large: [], small: [] };
  for (const index of range(rounds * SMALL_GROUP_COUNT)) {
    const client = await createClient(`member-${index % SMALL_GROUP_COUNT}`);
    client.start();
    await new Promise((resolve) => client.on("hints", resolve));
    await client.refresh();
    for (const id of index % 2 ? ["large", "small"] : ["small", "large"]) {
      results[id].push(await measureOpening(client, id));
    }
    client.stop();
  }
  for (const [field, name] of Object.entries({ waitMs: "wait", serverMs: "server" })) {
    const [large, small] = Object.values(results).map((each) => median(each.map((result) => result[field])));
    show(`opening a group of ${members}: ${name} ms`, large);
    show(`opening a group of ${SMALL_GROUP_COUNT}: ${name} ms`, small);
    show(`opening a group: ${name}, large to small`, large / small, "2");
  }
}

for (const [name, chatCount] of Object.entries({ default: undefined, whole: Infinity })) {
  const results = [];
  for (const round of range(rounds)) {
    results.push(await measureList(`desk-${name}-${round}`, chatCount));
  }
  const title = `${chats} chats, ${name} list`;
  show(`${title}: first page s`, median(results.map((each) => each.firstPageMs)) / 1000, "1");
  show(`${title}: all pages s`, median(results.map((each) => each.wholeMs)) / 1000, "10");
  show(`${title}: server CPU s, first page`, median(results.map((each) => each.firstCpuMs)) / 1000);
  show(`${title}: server CPU s, all pages`, median(results.map((each) => each.wholeCpuMs)) / 1000);
  show(`${title}: slowest message s`, Math.max(...results.map((each) => each.delayMs)) / 1000, "0.3");
}
await compareGroups();
