/** Storages, channels between tabs and sockets that throw, hang or lose their data. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Installation } from "../src/client/installation.js";
import { SafeStorage } from "../src/client/platform/safe-storage.js";
import { Tabs } from "../src/client/platform/tabs.js";
import { createIndexedDbStorage } from "../src/indexeddb.js";
import { WukongClient } from "../src/wukong-client.js";
import { chatTest } from "./chat-world.mjs";

function refuse() {
  throw new Error("refused");
}

function setGlobals(context, globals) {
  const before = Object.fromEntries(Object.keys(globals).map((name) => [name, globalThis[name]]));
  Object.assign(globalThis, globals);
  context.after(() => Object.assign(globalThis, before));
}

test("a storage that throws gives unknown, never missing", async () => {
  const errors = [];
  const storage = new SafeStorage({ getAllKeys: refuse, getItem: refuse, setItem: refuse }, (error) =>
    errors.push(error),
  );
  const results = [await storage.get("a"), await storage.has("a"), await storage.set("a", "1")];
  assert.deepEqual([results, errors.length], [[undefined, undefined, false], 3]);
});

chatTest("a write that hangs neither delays nor undoes a removal", async (world) => {
  world.values.set("a", "old");
  const setItem = (key, value) =>
    new Promise((resolve) => setTimeout(() => resolve(world.values.set(key, value)), 6_000));
  const storage = new SafeStorage({ ...world.storage, setItem }, (error) => world.errors.push(error.message));
  storage.set("a", "new");
  assert.equal(await storage.get("a"), "new");
  storage.remove("a");
  assert.equal(world.values.size, 0);
  await world.pass(7_000);
  assert.equal(world.values.size, 0);
  assert.match(world.errors.pop(), /did not respond/);
});

test("a write to IndexedDB is committed without waiting for its result", async (context) => {
  const steps = [];
  const transaction = { objectStore: () => ({ put: () => steps.push("put") }), commit: () => steps.push("commit") };
  const opening = { result: { transaction: () => transaction } };
  setGlobals(context, { indexedDB: { open: () => opening } });
  createIndexedDbStorage().setItem("a", "1");
  opening.onsuccess();
  await new Promise(setImmediate);
  assert.deepEqual(steps, ["put", "commit"]);
});

function openTabs(id, ...addresses) {
  const installation = new Installation();
  installation.onLogin(id);
  const tabs = new Tabs({ uid: "ann", installation }, addresses);
  tabs.open();
  return tabs;
}

test("a tab works alone if the browser refuses a channel", (context) => {
  setGlobals(context, { location: {}, BroadcastChannel: refuse });
  const tabs = openTabs();
  tabs.post("login");
  assert.equal(tabs.mayHaveOthers, false);
});

test("tabs tell servers apart by their ids, and without those by their addresses", (context) => {
  const channels = [];
  class BroadcastChannel {
    constructor() {
      channels.push(this);
    }

    postMessage(data) {
      channels[0].onmessage({ data });
    }
  }
  setGlobals(context, { location: {}, BroadcastChannel });
  const heard = [];
  openTabs("one", "/a").on("saved", ({ index }) => heard.push(index));
  channels[0].postMessage("no JSON");
  for (const [index, server] of [["one", "/b"], [undefined, "/a"], [], ["two", "/a"], [undefined, "/b"]].entries()) {
    openTabs(...server).post("saved", { index });
  }
  assert.deepEqual(heard, [0, 1, 2]);
});

test("the id is forgotten only after the restore of a backup that has none", () => {
  const installation = new Installation();
  for (const id of ["one", undefined]) {
    installation.onLogin(id);
    installation.onBackupRestored(true);
    assert.equal(installation.id, id);
  }
});

/** Starts a client without chats, whose sockets answer only the login and throw when they are closed. */
async function connect(world, reasonCode = 1, options = { login: () => ({ uid: "ann", url: ["a", "b"] }) }) {
  const sockets = [];
  class WebSocket {
    readyState = 1;
    close = refuse;

    constructor(url) {
      this.url = url;
      sockets.push(this);
      queueMicrotask(() => this.receive({ id: "connect", result: { reasonCode } }));
    }

    send() {}

    receive(frame) {
      this.onmessage({ data: JSON.stringify(frame) });
    }
  }
  const client = new WukongClient({ ...options, WebSocket });
  world.clients.push(client);
  client.start();
  await world.pass();
  return { client, sockets };
}

const BREAKS = {
  "an error": (socket) => socket.onerror({}),
  "a frame that is not JSON": (socket) => socket.onmessage({ data: "<html>" }),
  "a ban": (socket) => socket.receive({ method: "disconnect", params: { reasonCode: 12, reason: "banned" } }),
  "a ping without an answer": (_socket, _client, world) => world.pass(18_000),
  "a write that throws": (socket, client) => {
    socket.send = refuse;
    client.resume();
  },
};

for (const [title, breakSocket] of Object.entries(BREAKS)) {
  chatTest(`after ${title}, the client connects to the next address and ignores the old socket`, async (world) => {
    const { client, sockets } = await connect(world);
    await breakSocket(sockets[0], client, world);
    await world.pass();
    sockets[0].onclose({});
    assert.deepEqual([client.state, sockets.map((each) => each.url)], ["connected", ["a", "b"]]);
  });
}

chatTest("a logout by the server is final, also if it comes in parts", async (world) => {
  const { client, sockets } = await connect(world);
  sockets[0].receive({ method: "part", params: { text: '{"method":"disconnect",' } });
  sockets[0].receive({ method: "part", params: { text: '"params":{"reasonCode":12}}', end: true } });
  client.reconnect();
  assert.equal(client.state, "stopped");
});

chatTest("a refused token is final only if the app cannot give another", async (world) => {
  assert.equal((await connect(world, 2)).client.state, "waiting");
  assert.equal((await connect(world, 2, { url: "a", uid: "ann", token: "fixed" })).client.state, "stopped");
});

chatTest("a pause waits for open requests, and lasts until resume", async (world) => {
  const { client, sockets } = await connect(world);
  client.send("bob", 1, {});
  client.pause();
  assert.equal(client.state, "connected");
  sockets[0].receive({ id: "send-1", result: { reasonCode: 1 } });
  await world.pass();
  assert.equal(client.state, "waiting");
  client.resume();
  await world.pass(0);
  assert.equal(client.state, "connected");
});

chatTest("the first part of a frame does not outlive its connection", async (world) => {
  const { client, sockets } = await connect(world);
  sockets[0].receive({ method: "part", params: { text: '{"method":' } });
  sockets[0].onclose({});
  await world.pass();
  sockets[1].receive({ method: "part", params: { text: '{"id":"ping"}', end: true } });
  assert.equal(client.state, "connected");
});

chatTest("the delay before a reconnect is short again after each login", async (world) => {
  const { client, sockets } = await connect(world);
  for (let count = 0; count < 5; count++) {
    sockets.at(-1).onclose({});
    await world.pass(500);
    assert.equal(client.state, "connected");
  }
});

chatTest(
  "a client that was stopped and started connects as soon as the page is online",
  async (world, _team, context) => {
    const page = new EventTarget();
    setGlobals(context, { addEventListener: page.addEventListener.bind(page) });
    const { client, sockets } = await connect(world);
    client.stop();
    client.start();
    await world.pass();
    sockets[1].onclose({});
    page.dispatchEvent(new Event("online"));
    assert.equal(client.state, "connecting");
  },
);

test("a tab that was closed and opened has one open channel", (context) => {
  const channels = new Set();
  class BroadcastChannel {
    constructor() {
      channels.add(this);
    }

    close() {
      channels.delete(this);
    }
  }
  setGlobals(context, { location: {}, BroadcastChannel });
  const tabs = openTabs();
  tabs.close();
  tabs.open();
  assert.equal(channels.size, 1);
});

chatTest("a slow upload is ended only when it makes no more progress", async (world, _team, context) => {
  let request;
  class XMLHttpRequest {
    upload = {};
    abort = context.mock.fn();

    open() {}

    send() {
      request ??= this;
    }
  }
  setGlobals(context, { XMLHttpRequest });
  const { chat } = await world.start({ keepFailed: true, upload: () => ({ uploadUrl: "/put", url: "/a" }) });
  chat.sendFile(new File(["bytes"], "a.txt"));
  for (const loaded of [1, 2, 3]) {
    await world.pass(20_000);
    request.upload.onprogress({ loaded, total: 5 });
  }
  assert.equal(request.abort.mock.callCount(), 0);
  await world.pass(31_000);
  assert.equal(request.abort.mock.callCount(), 1);
});
