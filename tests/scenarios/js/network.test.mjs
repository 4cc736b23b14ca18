/** The client on slow, silent and broken networks. The tests wait for real time limits, so all run at once. */
import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { WukongClient } from "wukong-im-client";
import { createBackend, createHandler, signToken } from "wukong-im-client/backend";
import { Link } from "./link.mjs";
import { api, listen, until } from "./setup.mjs";
import { NODES, numbers, open, person, post, texts, untilSynced } from "./ways.mjs";

/** Takes 21 seconds at 128 kbit/s, which is more than any limit for silence. */
const LARGE = "x".repeat(250_000);
const SLOW_BYTES_PER_S = 16_000;
const endings = [];
after(() => {
  for (const end of endings) {
    end();
  }
});

const createUid = (name) => `${name}-${WukongClient.newNumber().slice(-8)}`;
const isOnline = async (uid) => (await api.userOnlinestatus([uid])).length > 0;

/** Returns a stopped client of a new user, with its `link`, and the reasons of its lost connections as `drops`. */
async function create(options = {}, link = new Link()) {
  const uid = options.uid ?? createUid("ann");
  const token = () => signToken(process.env.WUKONG_SECRET, uid);
  const login = options.backend ? {} : { url: await link.route(NODES[0]), uid, token };
  const client = Object.assign(new WukongClient({ ...login, ...options }), { link, drops: [] });
  client.on("state", ({ state, reason }) => state === "waiting" && client.drops.push(reason));
  endings.push(() => {
    client.stop();
    link.close();
  });
  return client;
}

async function logIn(options) {
  const client = await create(options);
  await untilSynced(client, () => client.start());
  return client;
}

/** Returns a user with whom this many others have a chat. */
async function createBusyUser(count) {
  const uid = createUid("ann");
  await Promise.all(numbers(1, count).map((number) => post(person(uid), `peer-${number}`, "hi")));
  return uid;
}

describe("the client", { concurrency: true }, () => {
  for (const way of ["connection", "forwarded"]) {
    test(`shows a slow list page by page, and a chat with a large message last (${way})`, async () => {
      const uid = await createBusyUser(100);
      await post(person(uid), "verbose", "x".repeat(40_000));
      const link = new Link({ downBytesPerS: 8_000, delayMs: 200 });
      const handler = createHandler(api, { authenticate: () => uid, wsUrl: await link.route(NODES[0]) });
      const backend = way === "forwarded" ? await link.route(await listen(handler)) : undefined;
      const client = await create({ uid, backend }, link);
      const counts = new Set();
      client.subscribe((chats) => counts.add(chats.length));
      client.start();
      await until(() => client.isLoaded);
      assert(link.passedBytes.down < 40_000, `${link.passedBytes.down} bytes before the first chats`);
      assert(!client.chats.some((chat) => chat.id === "verbose"));
      await until(() => client.chats.length === 101);
      assert(counts.size > 3);
      assert.deepEqual([client.chats[0].id, client.unread, client.drops], ["verbose", 101, []]);
    });
  }

  test("keeps its connection while a large message arrives slowly, and a call waits behind it", async () => {
    const client = await logIn();
    const chat = client.chat("ben");
    await open(chat);
    client.link.downBytesPerS = 10_000;
    await post(person(client.uid), "ben", LARGE);
    await until(() => client.link.passedBytes.down > 10_000);
    assert.deepEqual((await client.search("absent")).messages, []);
    assert.deepEqual([texts(chat.messages), client.drops], [[LARGE], []]);
  });

  test("keeps its connection while a large message leaves slowly", async () => {
    const client = await logIn();
    client.link.upBytesPerS = SLOW_BYTES_PER_S;
    await Promise.all([client.chat("ben").send(LARGE), client.chat("cy").send("later")]);
    assert.deepEqual(client.drops, []);
  });

  for (const direction of ["up", "down"]) {
    test(`soon notices a connection that dies in the middle of a large message (${direction})`, async () => {
      const client = await logIn();
      const { link } = client;
      await open(client.chat("ben"));
      link[`${direction}BytesPerS`] = SLOW_BYTES_PER_S;
      await (direction === "up" ? void client.chat("ben").send(LARGE) : post(person(client.uid), "ben", LARGE));
      await until(() => link.passedBytes[direction] > 30_000);
      link.strand();
      link[`${direction}BytesPerS`] = Infinity;
      const diedAtMs = Date.now();
      await until(() => client.drops.length > 0);
      assert(Date.now() - diedAtMs < 35_000, "a limit by the message's size would be 90 seconds");
      await until(() => client.chat("ben").lastMessage?.messageSeq === 1);
    });
  }

  test("sends the messages of other chats before it repeats a large one, and keeps each chat's order", async () => {
    const client = await logIn();
    const { link } = client;
    const stored = [];
    const send = (to, text) =>
      client.send(to, 1, { type: 1, content: text }).then(() => stored.push(`${to}: ${text.slice(0, 5)}`));
    link.upBytesPerS = SLOW_BYTES_PER_S;
    const sends = [send("ben", LARGE), send("ben", "after"), send("cy", "other")];
    await until(() => link.passedBytes.up > 20_000);
    link.cut();
    link.restore();
    await sends[2];
    assert(link.passedBytes.up < LARGE.length);
    link.upBytesPerS = Infinity;
    await Promise.all(sends);
    assert.deepEqual(stored, ["cy: other", "ben: xxxxx", "ben: after"]);
  });

  test("asks for a token again after a time limit, or at once when the network is back", async () => {
    for (const resumes of [false, true]) {
      const uid = createUid("ann");
      const reasons = [];
      let askedCount = 0;
      const token = () => (++askedCount === 1 ? new Promise(() => {}) : signToken(process.env.WUKONG_SECRET, uid));
      const client = await create({ uid, token });
      client.on("state", ({ reason }) => reason && reasons.push(reason));
      client.start();
      await until(() => (resumes && askedCount === 1 ? client.resume() : client.state === "connected"));
      assert.deepEqual(reasons, resumes ? [] : ["no answer to the request for a token"]);
    }
  });

  test("repeats a read that its back end never answers, with a smaller page", async () => {
    const uid = createUid("ann");
    const backend = createBackend(api, uid, { wsUrl: NODES });
    const sizes = [];
    await post(person(uid), "ben", "hi");
    const client = await logIn({
      backend: (name, body) =>
        name === "history" && sizes.push(body.page_bytes) === 1 ? new Promise(() => {}) : backend(name, body),
    });
    await open(client.chat("ben"));
    assert.equal(sizes[0], undefined);
    assert(sizes[1] < 256 * 1024);
  });

  test("repeats a request for profiles that fails or never ends", async () => {
    const answers = [
      () => Promise.reject(new Error("down")),
      () => new Promise(() => {}),
      () => ({ ben: { name: "Ben" } }),
    ];
    const client = await logIn({ profiles: () => answers.shift()() });
    let changesCount = 0;
    client.subscribe(() => changesCount++);
    client.profile("ben");
    await until(() => answers.length === 0 && changesCount > 1);
    assert.equal(client.profile("ben").name, "Ben");
  });

  test("goes offline in a pause once its message is stored, and catches up after it", async () => {
    const client = await logIn();
    const chat = client.chat("ben");
    await open(chat);
    const before = chat.send("before");
    client.pause();
    await before;
    await until(async () => !(await isOnline(client.uid)));
    await post(person(client.uid), "ben", "missed");
    const during = chat.send("during");
    client.reconnect();
    assert.deepEqual([client.state, client.drops], ["waiting", ["paused", "paused"]]);
    client.resume();
    await during;
    await until(() => texts(chat.messages).join() === "before,missed,during");
  });

  test("stops when the site's user has changed, and its logout spares the new user", async () => {
    const [ann, cy] = [createUid("ann"), createUid("cy")];
    const backend = await listen(createHandler(api, { authenticate: ({ headers }) => headers.user, wsUrl: NODES }));
    let user = ann;
    const client = await logIn({ backend, headers: () => ({ user }) });
    const other = await logIn({ backend, headers: { user: cy } });
    await post(person(cy), "ben", "only for Cy");
    user = cy;
    assert.equal(await client.refresh(), false);
    assert.deepEqual([client.state, client.chats], ["stopped", []]);
    await assert.rejects(client.logout(), { status: 409, code: "user_changed" });
    assert(await other.refresh());
  });

  test("logs in as a phone, whose logout leaves the browsers connected", async () => {
    const uid = createUid("ann");
    const readFlags = async () => (await api.userOnlinestatus([uid])).map((each) => each.device_flag).sort();
    await logIn({ backend: createBackend(api, uid, { wsUrl: NODES }) });
    const phone = await logIn({ backend: createBackend(api, uid, { wsUrl: NODES, deviceFlag: 0 }) });
    await logIn({ uid, deviceFlag: 2, token: () => signToken(process.env.WUKONG_SECRET, uid, { deviceFlag: 2 }) });
    assert.deepEqual(await readFlags(), [0, 1, 2]);
    await phone.logout();
    await until(async () => `${await readFlags()}` === "1,2");
  });
});
