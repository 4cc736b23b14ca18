/** The client's options, users, pushes, and reactions to its page. */
import assert from "node:assert/strict";
import { encode } from "../src/client/payload.js";
import { BackendError, WukongClient } from "../src/wukong-client.js";
import { chatTest, failWith, quoteOf, textsOf } from "./chat-world.mjs";
import { rejectWith, setGlobal, settle, timedTest } from "./exact-clock.mjs";
import { LOGIN, ManualServer } from "./manual-server.mjs";

const tokenOf = (sub) => `head.${Buffer.from(JSON.stringify({ sub, name: "??????>>>>>>" })).toString("base64url")}.mac`;

function record(client, name) {
  const values = [];
  client.on(name, (value) => values.push(value));
  return values;
}

async function startByHand(options, loginResult) {
  const server = new ManualServer();
  const client = new WukongClient({ WebSocket: server.WebSocket, ...options });
  client.start();
  await server.answerLogin(loginResult);
  return { client, server, pushEvent: (type, data) => server.write({ method: "event", params: { type, data } }) };
}

const startWithoutChats = (options) => startByHand({ login: () => LOGIN, ...options });

/** Returns a function that fires an event of the page, and the list of its listeners. */
function openPage(context) {
  const [document, listeners] = [{}, []];
  setGlobal(context, "document", document);
  setGlobal(context, "addEventListener", (name, run, options) => listeners.push({ name, run, ...options }));
  const fire = (name, visibilityState = "visible") => {
    Object.assign(document, { visibilityState });
    for (const { run } of listeners.filter((each) => each.name === name && !each.signal.aborted)) {
      run();
    }
  };
  return { fire, listeners };
}

timedTest("wrong options are refused with advice", (_, context) => {
  for (const options of [undefined, { url: "ws://test" }, { uid: "ann" }]) {
    assert.throws(() => new WukongClient(options), /need the options/);
  }
  for (const name of ["chatCount", "previewBytes", "storageBytes"]) {
    for (const value of [-1, 1.5, "1", name === "chatCount" ? Number.NaN : Infinity]) {
      assert.throws(() => new WukongClient({ ...LOGIN, [name]: value }), new RegExp(`${name} must be`));
    }
  }
  assert.throws(() => new WukongClient({ login() {} }).chats, /need the options/);
  setGlobal(context, "WebSocket", undefined);
  assert.throws(() => new WukongClient({ ...LOGIN, chatCount: Infinity }).start(), /no WebSocket/);
});

timedTest("the option uid names the user at once, unless the app logs in and nothing is stored", () => {
  const uids = [{}, { backend() {} }, { login() {} }].map((each) => new WukongClient({ ...LOGIN, ...each }).uid);
  assert.deepEqual(uids, ["ann", "", ""]);
});

timedTest(
  "message numbers have 32 digits, and differ by their time where crypto is missing",
  async (clock, context) => {
    const crypto = { getRandomValues: (bytes) => bytes.fill(10) };
    setGlobal(context, "crypto", crypto);
    assert.equal(WukongClient.newNumber(), "0a".repeat(16));
    crypto.getRandomValues = undefined;
    const first = WukongClient.newNumber();
    await clock.pass(1);
    assert.match(first, /^8{20}[0-9a-f]{12}$/);
    assert.notEqual(WukongClient.newNumber(), first);
  },
);

timedTest("the login's kind of device comes before the option's", async () => {
  for (const [deviceFlag, expected] of [
    [0, 0],
    [undefined, 2],
  ]) {
    const { server } = await startByHand({ login: () => ({ ...LOGIN, deviceFlag }), deviceFlag: 2 });
    assert.equal(server.received("connect")[0].params.deviceFlag, expected);
  }
});

timedTest("a refused token stops only a client that cannot get another", async () => {
  const backend = async (name) =>
    name === "session" ? { ...LOGIN, calls: ["sync"] } : { chats: [], gone: [], rest: [] };
  for (const [options, state] of [
    [{}, "stopped"],
    [{ token: () => "a" }, "waiting"],
    [{ login: () => LOGIN }, "waiting"],
    [{ backend }, "waiting"],
  ]) {
    assert.equal((await startByHand({ ...LOGIN, ...options }, { reasonCode: 2 })).client.state, state);
  }
});

timedTest("a client asks for the hints that it needs", async () => {
  for (const [options, expected] of [
    [{}, []],
    [{ hints: true }, [{ enabled: true }]],
    [LOGIN, [{ enabled: true, chats: true, blocks: true, answers: true }]],
  ]) {
    const { server } = await startWithoutChats(options);
    assert.deepEqual(
      server.received("event").map((each) => JSON.parse(each.params.data)),
      expected,
    );
  }
});

timedTest("a client without chats passes on and acknowledges each push", async () => {
  const { client, server } = await startWithoutChats();
  const [messages, commands] = [record(client, "message"), record(client, "command")];
  const ids = { messageId: "9", messageSeq: 2 };
  const params = { ...ids, channelId: "____system", channelType: 1, fromUid: "____system" };
  await server.write({ method: "recv", params: { ...params, payload: encode(quoteOf({}, "copied")) } });
  await server.write({ method: "recv", params: { ...params, header: { syncOnce: true } } });
  const [{ channelId, fromUid, clientMsgNo, reply }] = messages;
  assert.deepEqual([channelId, fromUid, clientMsgNo, reply.text, commands.length], ["", "", "", "copied", 1]);
  assert.deepEqual(
    server.received("recvack").map((each) => each.params),
    [ids, ids],
  );
});

timedTest("hints and streams become events with exact ids, and other data is dropped", async () => {
  const { client, pushEvent } = await startWithoutChats({ hints: true });
  const [hints, changes, streams] = ["hints", "change", "stream"].map((name) => record(client, name));
  await pushEvent("message_updates.ready", '{"enabled":false}');
  for (const type of ["message_read", "chat_changed"]) {
    await pushEvent(type, '{"channel_id":"team","channel_type":2}');
  }
  const deltas = ["9007199254740993", '"9007199254740993"'].map(
    (id) => `{"message_id":${id},"type":"own","payload":{"message_id":1}}`,
  );
  for (const data of ["text", "null", ...deltas]) {
    await pushEvent("stream.delta", data);
  }
  assert.deepEqual(
    [hints, changes],
    [[{ enabled: false }], [{ channelId: "team", channelType: 2, type: "message_read" }]],
  );
  const exact = { type: "stream.delta", message_id: "9007199254740993", payload: { message_id: 1 } };
  assert.deepEqual(streams, [exact, exact]);
});

timedTest("a client without chats may resume as another user", async () => {
  const uids = ["ann", "bob"];
  const { client, server } = await startByHand({ login: () => ({ ...LOGIN, uid: uids.shift() }) });
  client.pause();
  client.resume();
  await server.answerLogin();
  assert.deepEqual([client.state, client.uid], ["connected", "bob"]);
});

timedTest("after each start, the page's events check the connection or connect at once", async (_, context) => {
  const { fire, listeners } = openPage(context);
  const { client, server } = await startWithoutChats();
  client.stop();
  assert.ok(listeners.every((each) => each.signal.aborted));
  client.start();
  for (const [name, state] of [
    ["online", "connecting"],
    ["visibilitychange", "connecting"],
    ["offline", "waiting"],
  ]) {
    await server.answerLogin();
    fire(name);
    assert.equal(server.received("ping").length, 1);
    client.reconnect();
    fire(name);
    assert.equal(client.state, state);
  }
});

chatTest("a page catches up when it is shown, and saves at once when it is hidden", async (world, team, context) => {
  const { fire } = openPage(context);
  const { client, chat } = await world.reload({ isOpen: true });
  team.store("missed");
  world.blocked = ["troll"];
  fire("visibilitychange");
  await world.pass(0);
  assert.deepEqual([textsOf(chat), client.blocked], [["missed"], ["troll"]]);
  team.post("latest");
  await world.pass(0);
  fire("visibilitychange", "hidden");
  await world.pass(0);
  assert.match(world.storedText, /latest/);
});

for (const [title, tokens, state, errors = []] of [
  [
    "a token of another user stops the client and erases its chats",
    [tokenOf("ann"), "opaque", tokenOf("bob")],
    "stopped",
  ],
  ["an expired login stops the client and erases its chats", ["opaque", null], "stopped", ["the login has expired"]],
  ["subjects that have never named the user are ignored", [tokenOf("17"), tokenOf("18")], "connected"],
  [
    "unsigned and broken tokens name nobody",
    [tokenOf("ann"), tokenOf("bob").replace(".mac", ""), "a.!.c"],
    "connected",
  ],
]) {
  chatTest(title, async (world, team) => {
    team.store("private");
    let token = tokens[0];
    const { client } = await world.reload({ token: async () => token });
    for (token of tokens.slice(1)) {
      assert.match(world.storedText, /private/);
      await world.whileDisconnected();
    }
    assert.deepEqual([client.state, client.uid, world.errors.splice(0)], [state, "ann", errors]);
    assert.equal(world.storedText.includes("private"), state === "connected");
  });
}

chatTest("a logout stops all tabs, which forget their chats and blocks", async (world, team) => {
  team.store("private");
  world.blocked = ["troll"];
  const options = { storage: world.storage, isOpen: true };
  const tabs = [await world.start(options), await world.start(options)];
  assert.deepEqual(await world.callsOf(() => tabs[0].client.logout()), []);
  for (const { client, chat } of tabs) {
    assert.deepEqual([client.state, client.blocked, textsOf(chat)], ["stopped", [], []]);
  }
  assert.deepEqual(world.errors.splice(0), ["logged out in another tab"]);
});

chatTest("only another user's tab makes a running client check its login", async (world, _, { mock }) => {
  const [{ storage }, token] = [world, mock.fn(() => "opaque")];
  await world.start({ storage, token });
  await world.start({ storage });
  assert.equal(token.mock.callCount(), 1);
  const { client } = await startByHand({ storage, login: () => ({ ...LOGIN, uid: "bob" }) });
  world.clients.push(client);
  client.start();
  await world.whileDisconnected(() => assert.equal(token.mock.callCount(), 2));
  await world.stop();
  await world.start({ storage, uid: "eve" });
  assert.equal(token.mock.callCount(), 3);
});

for (const calls of [
  ["sync", "blocked", "logout"],
  ["sync", "blocked"],
]) {
  chatTest(`a back end with the calls ${calls} is read before the login, and gets only those`, async (world) => {
    const made = new Set();
    const backend = async (name, body) => {
      made.add(name);
      return name === "session" ? { ...LOGIN, calls } : world.answer(name, body);
    };
    world.isOffline = true;
    const { client } = await world.start({ backend });
    assert.deepEqual([client.isLoaded, made.has("blocked")], [true, true]);
    world.isOffline = false;
    await world.callsOf(() => client.reconnect());
    assert.deepEqual([client.state, client.supports("mute")], ["connected", false]);
    await client.logout();
    assert.deepEqual(made, new Set(["session", ...calls]));
  });
}

for (const [kind, failure] of Object.entries({
  "status 403": new BackendError("no", 403),
  "status 404": new BackendError("no", 404),
  "status 500": new BackendError("no", 500),
  "an exception": new Error("no"),
})) {
  chatTest(`a backend that answers sync with ${kind} causes the remedy, and no retries`, async (world, _, { mock }) => {
    const warn = mock.method(console, "warn", () => {});
    const backend = async (name) => (name === "session" ? { ...LOGIN, calls: ["history"] } : Promise.reject(failure));
    const { client } = await world.start({ backend });
    assert.match(world.errors.splice(0)[0], /does not forward the call sync: forward it.*\(no\)$/);
    await world.pass(60_000);
    assert.deepEqual([client.state, world.errors, warn.mock.callCount()], ["connected", [], 1]);
  });
}

chatTest("a backend that lists no calls gets sync, also again after an outage", async (world, team) => {
  team.fill(1);
  const outages = [new BackendError("bad gateway", 502)];
  const backend = async (name, body) => {
    if (name === "sync" && outages.length > 0) {
      throw outages.pop();
    }
    return name === "session" ? LOGIN : world.answer(name, body);
  };
  const { client, chat } = await world.start({ backend });
  assert.deepEqual([client.state, chat.lastMessage.text], ["connected", "1"]);
});

chatTest("a new installation has none of the old blocks", async (world) => {
  world.blocked = ["troll"];
  const { client } = await world.start();
  world.hold("blocked");
  world.installation = "second";
  await world.whileDisconnected();
  assert.deepEqual(client.blocked, []);
});

chatTest("the list is read once at the start, and again when hints begin or blocks change", async (world) => {
  const { client } = await world.start();
  const countSyncs = () => world.calls.splice(0).filter((each) => each.name === "sync").length;
  assert.equal(countSyncs(), 1);
  for (const step of [
    () => client.block("troll"),
    () => world.pushEvent("blocks_changed"),
    () => world.pushEvent("message_updates.ready", { enabled: true, calls: ["sync"] }),
  ]) {
    await step();
    await world.pass(10_000);
    assert.equal(countSyncs(), 1);
  }
});

chatTest("a login whose first read fails announces no hints", async (world) => {
  world.answers.sync = failWith(500);
  const { client } = await world.start();
  const hints = record(client, "hints");
  await world.pass();
  world.answers = {};
  await world.pass(8_000);
  assert.deepEqual([client.state, hints.length], ["connected", 1]);
  world.errors = [];
});

for (const name of ["message", "update"]) {
  chatTest(`closed chats catch up only while "${name}" has a listener`, async (world, team) => {
    const { client } = await world.start();
    const readsHistory = async () =>
      (await world.callsOf(() => world.whileDisconnected(() => team.fill(3)))).includes("history");
    const leave = client.on(name, () => {});
    assert.equal(await readsHistory(), true);
    leave();
    assert.equal(await readsHistory(), false);
  });
}

chatTest("an agent gets all messages under its own uid, although their seqs collide", async (world, team) => {
  const { heard } = await world.start({ listens: true });
  for (const row of team.fill(2)) {
    team.push({ ...row, channel_id: "ann", channel_type: 11, message_seq: 1 });
  }
  await settle();
  assert.deepEqual(heard, ["1", "2"]);
});

chatTest("a stream reaches a chat of two once, whichever user its events name", async (world, _, { mock }) => {
  const { client } = await world.start();
  const onStream = mock.method(client.chat("bot").reader, "onStream", () => {});
  for (const [index, channel_id] of ["ann", "bot"].entries()) {
    world.pushEvent("stream.delta", { channel_id, channel_type: 1, from_uid: "bot" });
    await settle();
    assert.equal(onStream.mock.callCount(), index + 1);
  }
});

chatTest("a search names its chat and page, and its hits have their chat ids and originals", async (world, team) => {
  const reply = team.store(quoteOf(team.store("original"), "copy"));
  const { client, chat } = await world.start();
  world.answers.search = () => ({ messages: [reply, { ...team.rows[0], channel_id: "ann@bob", channel_type: 1 }] });
  world.calls = [];
  const { messages } = await client.search("word", { chat, cursor: "2" });
  assert.deepEqual(world.calls[0], { name: "search", text: "word", cursor: "2", ...team.fields });
  assert.deepEqual([messages[0].reply.text, messages[1].channelId], ["original", "bob"]);
});

chatTest("a search passes up to 10 hidden pages, but no empty or last one", async (world, team) => {
  world.blocked = ["troll"];
  const { client } = await world.start();
  const hidden = team.fill(1, "troll");
  for (const [messages, next, callsCount] of [
    [hidden, "more", 11],
    [[], "more", 1],
    [hidden, "", 1],
  ]) {
    world.answers.search = () => ({ messages, next });
    world.calls = [];
    assert.deepEqual([await client.search("word"), world.calls.length], [{ messages: [], next }, callsCount]);
  }
});

chatTest("subscribers see a profile that comes after a failure, and each state", async (world) => {
  let answer = rejectWith(500);
  const { client, chat } = await world.start({ profiles: (_, type) => answer(type) });
  const shown = {};
  client.subscribe(() => Object.assign(shown, { list: client.profile("bob").name, state: client.state }));
  chat.subscribe(() => Object.assign(shown, { chat: client.profile("bob").name }));
  await world.pass();
  answer = (type) => (type === 1 ? { bob: { name: "Bob" } } : {});
  await world.pass(8_000);
  assert.deepEqual(shown, { list: "Bob", chat: "Bob", state: "connected" });
  await world.stop();
  assert.deepEqual([shown.state, world.errors.splice(0)[0]], ["stopped", "status 500"]);
});

chatTest("a mute that has ended during a stop is shown as ended at the next start", async (world, team, { mock }) => {
  team.state.muted_until = Date.now() / 1000 + 4;
  const { client, chat } = await world.start({ isOpen: true });
  await world.stop();
  const listener = mock.fn();
  chat.subscribe(listener);
  await settle();
  listener.mock.resetCalls();
  await world.pass(5_000);
  assert.equal(listener.mock.callCount(), 0);
  world.isOffline = true;
  client.start();
  await settle();
  assert.equal(listener.mock.callCount(), 1);
});
