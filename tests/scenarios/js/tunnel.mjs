/**
 * Ann acts at random in two tabs while her network slows down, stalls and breaks, tabs freeze and reload, and the server
 * restarts. Each action must take effect once and in order, or be reported as failed. In the end both tabs show what a
 * new client shows, and their storage has no erased text.
 *
 * SEED chooses the steps, but not their timing. At the line "restart", the caller restarts the server.
 */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { isDeepStrictEqual } from "node:util";
import { Worker } from "node:worker_threads";
import { GROUP, PERSON, WukongClient } from "wukong-im-client";
import { createHandler, signToken } from "wukong-im-client/backend";
import { Link } from "./link.mjs";
import { api, listen, until } from "./setup.mjs";
import { MemoryStorage } from "./storages.mjs";
import { group, NODES, person, post } from "./ways.mjs";

const SEED = Number(process.env.SEED);
const STEPS_COUNT = 250;
const PAUSE_MS = 60;
const SETTLE_MS = 45_000;
const suffix = WukongClient.newNumber().slice(-8);
const [ANN, BEN] = [`ann-${suffix}`, `ben-${suffix}`];
const TEAM = [`team-${suffix}`, GROUP];
const DIRECT = [BEN, PERSON];
/** Ann never writes here, so only her marks move her read position. */
const NEWS = [`news-${suffix}`, GROUP];
/** She is no member, so her messages fail. */
const STRANGERS = [`strangers-${suffix}`, GROUP];
const CHATS = [TEAM, DIRECT, NEWS];
/** A tab that wakes up may find its action gone from the storage before it gets the other tab's message about it. */
const UNKNOWN_OUTCOME = "another tab has sent or discarded it, or the storage has lost it";

let randomState = Math.imul(SEED, 0x9e3779b1);
function random() {
  randomState = (Math.imul(randomState, 1_664_525) + 1_013_904_223) >>> 0;
  return randomState / 2 ** 32;
}
const pick = (items) => items[Math.floor(random() * items.length)];
const between = (low, high) => low + random() * (high - low);

const storage = new MemoryStorage();
const blobs = new Map();
/** As in IndexedDB, requests take time, and keep their order. */
let storageQueue = Promise.resolve();
const STORAGE = {
  getAllKeys: () => [...storage.values.keys(), ...blobs.keys()],
  getItem: (key) => storage.values.get(key),
  setItem: (key, text) => void storage.values.set(key, text),
  removeItem: (key) => void [storage.values.delete(key), blobs.delete(key)],
  getBlob: (key) => blobs.get(key),
  setBlob: async (key, blob) => void blobs.set(key, new Blob([await blob.arrayBuffer()])),
};
const uploadUrl = await listen(async (request, response) => {
  request.resume().on("end", () => setTimeout(() => response.end(), Math.random() * 300));
});
const token = await signToken(process.env.WUKONG_SECRET, ANN);

/** What Ann has done, and what her tabs have reported. */
const model = { messages: [], edits: [], values: new Map(), readSeq: 0, failures: [] };
const ofBen = [];
const removedTexts = [];
const counts = {};
/** weather: applies the present state to a link. outage: an object for as long as all links are cut. */
const network = { weather: () => {}, outage: undefined, nextStep: 0 };

class Tab {
  isFrozen = false;
  #worker;
  #answers = new Map();
  #commandsCount = 0;

  /** isNew: another device, on a good network. */
  static async open(isForwarded, isNew = false) {
    const link = new Link();
    const url = await link.route(NODES[0]);
    const options = { authenticate: () => ANN, wsUrl: url, tokenSecret: process.env.WUKONG_SECRET, onError() {} };
    const login = isForwarded
      ? { backend: await link.route(await listen(createHandler(api, options))) }
      : { url, token };
    const workerData = { login: { ...login, uid: ANN }, uploadUrl: await link.route(uploadUrl), hasStorage: !isNew };
    network.weather(link);
    const tab = Object.assign(new Tab(workerData), { link });
    await Promise.all((isNew ? [] : CHATS).map((chat) => tab.run("open", chat)));
    return tab;
  }

  constructor(workerData) {
    this.#worker = new Worker(new URL("./tunnel-tab.mjs", import.meta.url), { workerData });
    this.#worker.on("message", ({ id, result, failure, storage: method, args }) => {
      if (method) {
        storageQueue = storageQueue.then(async () => {
          await sleep(Math.random() * 3);
          this.#worker.postMessage({ id, result: await STORAGE[method](...args) });
        });
      } else if (failure) {
        model.failures.push(failure);
      } else {
        this.#answers.get(id)(result);
      }
    });
  }

  run(command, chat, fields) {
    return new Promise((resolve) => {
      this.#answers.set(++this.#commandsCount, resolve);
      this.#worker.postMessage({ id: this.#commandsCount, command, chat, fields });
    });
  }

  /** What the tab has under way is lost, because no client can stop a request that arrives after later ones. */
  async close() {
    await this.#worker.terminate();
    this.link.close();
  }
}

// -- steps

function setWeather(name, weather) {
  counts[name] = (counts[name] ?? 0) + 1;
  network.weather = (link) => {
    Object.assign(link, { upBytesPerS: Infinity, downBytesPerS: Infinity, delayMs: 0 });
    link.restore();
    weather(link);
  };
  network.outage = name === "cut" ? (network.outage ?? {}) : undefined;
  for (const tab of tabs) {
    network.weather(tab.link);
    void tab.run("wake");
  }
}

function changeWeather() {
  const slow = {
    upBytesPerS: between(30_000, 60_000),
    downBytesPerS: between(30_000, 60_000),
    delayMs: between(20, 120),
  };
  const kinds = [
    ["good", () => {}],
    ["slow", (link) => Object.assign(link, slow)],
    ["slow", (link) => Object.assign(link, slow)],
    ["stalled", (link) => link.stall()],
    ["cut", (link) => link.cut()],
  ];
  setWeather(...pick(kinds));
}

const findMessage = (clientMsgNo) => model.messages.find((each) => each.clientMsgNo === clientMsgNo);

async function send(tab, chat, command, fields) {
  const clientMsgNo = await tab.run(command, chat, fields);
  model.messages.push({ chat, clientMsgNo, text: fields.text, outage: network.outage });
}

/** Notes the value that the last action has given to something. */
function expectValue(key, value) {
  model.values.set(key, value);
}

/** Ben's own network is good, but the server may be restarting. */
async function asBen(action) {
  for (;;) {
    try {
      return await action();
    } catch (error) {
      assert(!error.status || error.status >= 500, error);
      await sleep(100);
    }
  }
}

const benSees = ([id, type]) => (type === GROUP ? group(id) : person(ANN));
const ofOthers = [];

async function writeAsBen(chat, text) {
  const fields = { ...benSees(chat), client_msg_no: text };
  const { message_id, message_seq } = await asBen(() => post(fields, BEN, `secret ${text}`));
  ofBen.push({ chat, text: `secret ${text}`, message_id, message_seq });
}

async function removeAsBen(index, isErased) {
  const [{ chat, text, message_id, message_seq }] = ofBen.splice(index, 1);
  removedTexts.push(text);
  const answer = { type: 1, content: "sorry", reply: { message_id, message_seq, payload: { content: text } } };
  await asBen(() => post({ ...benSees(chat), client_msg_no: `answer to ${message_id}` }, BEN, answer));
  await asBen(() =>
    isErased && chat !== DIRECT
      ? api.messageErase({ ...benSees(chat), message_seq })
      : api.messageRevoke({ ...benSees(chat), login_uid: BEN, message_id }),
  );
}

/** Each step with its weight. */
const STEPS = {
  text: [
    10,
    ({ tab, own, text, share }) => {
      const fields = { text, paddingCount: pick([0, 0, 0, 0, 0, 0, 0, 13_000]), quoteShare: pick([undefined, share]) };
      return send(tab, own, "send", fields);
    },
  ],
  file: [4, ({ tab, own, text }) => send(tab, own, "sendFile", { text })],
  refusedText: [1, ({ tab, text }) => send(tab, STRANGERS, "send", { text, paddingCount: 0 })],
  discard: [
    3,
    async ({ tab, own, share }) => {
      const message = findMessage(await tab.run("discard", own, { share })) ?? {};
      message.isDiscarded = true;
      // Otherwise it may have been on its way.
      message.isSurelyUnsent ||= message.outage !== undefined && message.outage === network.outage;
    },
  ],
  edit: [
    5,
    async ({ tab, own, text, share }) => {
      model.edits.push({ messageId: await tab.run("edit", own, { share, text }), text });
    },
  ],
  recall: [1, async ({ tab, own, share }) => expectValue(`recall ${await tab.run("recall", own, { share })}`, true)],
  react: [
    7,
    async ({ tab, chat, share }) => {
      const emoji = pick(["👍", "🎉", "👀", ""]);
      expectValue(`react ${await tab.run("react", chat, { share, emoji })}`, emoji);
    },
  ],
  pin: [
    3,
    async ({ tab, chat, share, isOn }) => expectValue(`pin ${await tab.run("pin", chat, { share, isOn })}`, isOn),
  ],
  markRead: [
    4,
    async ({ tab, chat }) => {
      const seq = await tab.run("markRead", chat);
      if (seq && chat === NEWS) {
        model.readSeq = Math.max(model.readSeq, seq);
        expectValue(`marked_unread ${NEWS[0]}`, false);
      }
    },
  ],
  markUnread: [1, ({ tab }) => tab.run("markUnread", NEWS).then(() => expectValue(`marked_unread ${NEWS[0]}`, true))],
  setSwitch: [
    3,
    async ({ tab, chat, isOn }) => {
      const name = pick(["muted", "pinned", "archived"]);
      assert.equal(await tab.run("setSwitch", chat, { name, isOn }), isOn, "a switch shows at once");
      expectValue(`${name} ${chat[0]}`, isOn);
    },
  ],
  openOrClose: [2, ({ tab, chat }) => tab.run(pick(["open", "open", "close"]), chat)],
  benWrites: [7, ({ chat, text }) => void ofOthers.push(writeAsBen(chat, text))],
  benRemoves: [
    3,
    ({ share, isOn }) => void (ofBen.length > 2 && ofOthers.push(removeAsBen(-1 - Math.floor(share * 3), isOn))),
  ],
  // The answers of the next moments are lost with the connection.
  strand: [
    1,
    ({ tab }) => {
      tab.link.strand();
      void sleep(between(100, 1_000)).then(() => tab.run("reconnect"));
    },
  ],
  drop: [
    2,
    ({ tab }) => {
      tab.link.cut();
      network.weather(tab.link);
    },
  ],
  freeze: [
    0.5,
    ({ tab }) => {
      if (!tabs.some((each) => each.isFrozen)) {
        tab.isFrozen = true;
        tab.link.cut();
        network.weather(tab.link);
        void tab.run("freeze", undefined, { durationMs: between(500, 3_000) }).then(() => {
          tab.isFrozen = false;
        });
      }
    },
  ],
  reload: [
    0.7,
    async ({ tab }) => {
      const index = tabs.indexOf(tab);
      await tab.close();
      tabs[index] = await Tab.open(index === 1);
    },
  ],
};
const LAST_STEPS = [
  ...["text", "discard", "file", "text", "edit", "react", "pin", "setSwitch"],
  ...["markRead", "benRemoves", "benWrites", "reload"],
];
const TOTAL_WEIGHT = Object.values(STEPS).reduce((sum, [weight]) => sum + weight, 0);

function pickStep() {
  let rest = random() * TOTAL_WEIGHT;
  return Object.keys(STEPS).find((name) => {
    rest -= STEPS[name][0];
    return rest < 0;
  });
}

let stepsCount = 0;

/** chats: fixes the chats in which Ann acts. */
async function takeStep(name, chats) {
  counts[name] = (counts[name] ?? 0) + 1;
  const tab = pick(tabs.filter((each) => !each.isFrozen));
  const [chat, own] = [pick(CHATS), pick([TEAM, DIRECT])];
  await STEPS[name][1]({ tab, chat, own, text: `<${++stepsCount}>`, share: random(), isOn: random() < 0.5, ...chats });
  await sleep(PAUSE_MS);
}

// -- checks

/** Waits until the two values are equal, and otherwise fails with their difference. */
async function assertEventually(read, what) {
  let [actual, expected] = await read();
  for (const endMs = Date.now() + SETTLE_MS; !isDeepStrictEqual(actual, expected) && Date.now() < endMs;) {
    await sleep(50);
    [actual, expected] = await read();
  }
  assert.deepEqual({ [what]: actual }, { [what]: expected });
}

/** Ends the bad weather, and waits until the outbox has only failed messages. */
async function settle() {
  setWeather("good", () => {});
  await Promise.all(ofOthers);
  const isWaiting = ([key, text]) => key.startsWith("wukong-outbox") && !text.includes('"failure"');
  const listWaiting = () => [...[...storage.values].filter(isWaiting), ...blobs.keys()];
  await assertEventually(() => [listWaiting(), []], "waiting in the storage");
}

const callAsAnn = (call, [id, type], body) =>
  api.userCall({ uid: ANN, call, body: { channel_id: id, channel_type: type, ...body } });

async function readHistory(chat) {
  const rows = [];
  for (let hasMore = true; hasMore;) {
    const page = await callAsAnn("history", chat, { above: rows.at(-1)?.message_seq ?? 0, limit: 100 });
    rows.push(...page.messages);
    hasMore = page.more;
  }
  return rows;
}

const contentOf = ({ payload }) => (typeof payload === "string" ? JSON.parse(atob(payload)) : payload);
const hasFailed = ({ text }) =>
  model.failures.some(({ content, reason }) => content?.content === text && reason !== UNKNOWN_OUTCOME);

function checkMessages(chat, rows) {
  const stored = rows.filter((row) => row.from_uid === ANN).map((row) => findMessage(row.client_msg_no)?.text);
  const isExpected = ({ text, isDiscarded, isSurelyUnsent }) =>
    !isDiscarded || (!isSurelyUnsent && stored.includes(text));
  const written = model.messages.filter((each) => each.chat === chat && isExpected(each));
  // A discarded message that was on its way may arrive at any time.
  const isOrdered = (text) => !written.some((each) => each.text === text && each.isDiscarded);
  const texts = written.map((each) => each.text);
  assert.deepEqual({ stored: stored.toSorted() }, { stored: texts.toSorted() });
  assert.deepEqual({ order: stored.filter(isOrdered) }, { order: texts.filter(isOrdered) });
}

function checkChanges(row) {
  const id = row.message_idstr;
  const isRecalled = model.values.has(`recall ${id}`);
  assert(!isRecalled || row.revoke === 1, `message ${id} is recalled`);
  if (row.revoke !== 1) {
    const edits = model.edits.filter((each) => each.messageId === id && !hasFailed(each));
    const actual = {
      id,
      version: Number(row.version ?? 0),
      text: edits.length > 0 ? contentOf(row).content : undefined,
      emoji: row.reactions?.find((each) => each.uid === ANN)?.emoji ?? "",
      isPinned: row.message_extra?.is_pinned === 1,
    };
    const [emoji, isPinned] = [model.values.get(`react ${id}`) ?? "", model.values.get(`pin ${id}`) ?? false];
    assert.deepEqual(actual, { id, version: edits.length, text: edits.at(-1)?.text, emoji, isPinned });
  }
}

async function checkEntry(chat) {
  const [entry] = (await callAsAnn("sync", chat)).chats;
  for (const name of ["muted", "pinned", "archived", ...(chat === NEWS ? ["marked_unread"] : [])]) {
    assert.equal(entry[name], model.values.get(`${name} ${chat[0]}`) ?? false, `${name} of ${chat[0]}`);
  }
  assert(chat !== NEWS || entry.read_seq === model.readSeq, `read up to ${entry.read_seq}, seen ${model.readSeq}`);
}

/** Only an edit of an outdated version, or a change of a removed message, has a reason to fail. */
function checkFailures(rows) {
  const removedIds = rows.filter((row) => row.revoke === 1).map((row) => row.message_idstr);
  const isExpected = ({ name, messageId, reason }) =>
    reason === UNKNOWN_OUTCOME || removedIds.includes(messageId) || (name === "edit" && /version/.test(reason));
  assert.deepEqual({ failures: model.failures.filter((each) => !isExpected(each)) }, { failures: [] });
}

// -- the run

console.error(`SEED=${SEED}`);
for (const [id] of [TEAM, NEWS]) {
  await api.channel({ ...group(id), subscribers: [ANN, BEN] });
}
await api.channel({ ...group(STRANGERS[0]), subscribers: [BEN] });
await Promise.all(CHATS.map((chat) => writeAsBen(chat, `<${chat[0]}>`)));
const tabs = [await Tab.open(false), await Tab.open(true)];
for (let step = 0; step < STEPS_COUNT; step++) {
  if (step === STEPS_COUNT / 2) {
    console.log("restart");
  }
  if (step === network.nextStep) {
    changeWeather();
    network.nextStep += Math.floor(between(10, 30));
  }
  await takeStep(pickStep());
}
await Promise.all(tabs.map((tab) => tab.run("open", TEAM)));
await takeStep("text", { own: TEAM });
await settle();

// Later steps hide some mistakes, such as a read mark that went too far. So the run ends with one step of each kind,
// and an edit whose answer is lost.
setWeather("slow", (link) => Object.assign(link, { delayMs: 300 }));
await takeStep("edit", { own: TEAM, share: 0.99 });
const lastEdit = model.edits.at(-1);
const isLastEdit = (row) => contentOf(row).content === lastEdit.text;
await until(async () => !lastEdit.messageId || hasFailed(lastEdit) || (await readHistory(TEAM)).some(isLastEdit));
setWeather("cut", (link) => link.cut());
for (const name of LAST_STEPS) {
  await takeStep(name, { chat: NEWS, own: TEAM });
}
await settle();

const refused = model.messages.filter((each) => each.chat === STRANGERS).map((each) => each.clientMsgNo);
for (const tab of tabs) {
  await assertEventually(async () => [(await tab.run("listFailed", STRANGERS)).sort(), refused.toSorted()], "failed");
}

const histories = await Promise.all(CHATS.map(readHistory));
for (const [index, chat] of CHATS.entries()) {
  const rows = histories[index];
  checkMessages(chat, rows);
  rows.forEach(checkChanges);
  await checkEntry(chat);
}
checkFailures(histories.flat());

const fresh = await Tab.open(false, true);
for (const command of ["describeRow", "describeMessages"]) {
  for (const chat of CHATS) {
    for (const tab of tabs) {
      const read = async () => {
        const [actual, expected] = await Promise.all([tab.run(command, chat), fresh.run(command, chat)]);
        return [actual, { ...expected, ...("isComplete" in expected && { isComplete: true }) }];
      };
      await assertEventually(read, `tab ${tabs.indexOf(tab)} and a new client in ${chat[0]}`);
    }
  }
}
await assertEventually(() => [removedTexts.filter((text) => storage.has(text)), []], "erased texts in the storage");
assert(storage.chats, "the storage has the chats");
await Promise.all([fresh, ...tabs].map((tab) => tab.close()));
console.log(JSON.stringify({ ...counts, stored: histories.flat().length, failures: model.failures.length }));
