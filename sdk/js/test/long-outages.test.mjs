/** The event "message" after an outage in which more chats have changed than a page or the list holds. */
import assert from "node:assert/strict";
import { errorCode } from "../src/wukong-client.js";
import { chatTest, failWith, idsOf, quoteOf, textsOf } from "./chat-world.mjs";

const IDS = [..."abcdefghijklmnop"];

/** Each group gets a message that is not pushed, and the last group gets it over a minute later. */
async function missMessages(world) {
  for (const id of IDS) {
    await world.pass(id === IDS.at(-1) ? 62_000 : 0);
    world.group(id).store(id);
  }
  await world.whileDisconnected();
}

for (const chatCount of [100, 3]) {
  chatTest(`new chats on all pages are delivered, while the list keeps its limit of ${chatCount}`, async (world) => {
    world.pageCount = 2;
    const { client, heard } = await world.start({ listens: true, chatCount });
    const lengths = [];
    client.subscribe((chats) => lengths.push(chats.length));
    await missMessages(world);
    assert.deepEqual([heard.toSorted(), client.unread], [IDS, IDS.length]);
    assert.ok(Math.max(...lengths) <= chatCount);
    const calls = await world.callsOf(() => world.whileDisconnected());
    assert.deepEqual([calls.sort(), heard.length], [["blocked", "sync"], IDS.length]);
  });
}

chatTest("a failed search beyond the list is repeated, and a push meanwhile skips nothing", async (world) => {
  const { heard } = await world.start({ listens: true, chatCount: 1 });
  world.answers.sync = (page, { limit }) => (limit > 1 ? failWith(500)() : page);
  await missMessages(world);
  world.group("a").post("z");
  await world.pass();
  world.answers = {};
  await world.whileDisconnected();
  assert.deepEqual(heard.sort(), [...IDS, "z"]);
  assert.ok(world.errors.splice(0).length > 0);
});

chatTest("an old chat beyond the list delivers only new messages, without reading its history", async (world, team) => {
  team.fill(1_000);
  world.group("quiet").fill(1);
  world.group("top").fill(1);
  await world.pass(100);
  const { client, heard } = await world.start({ listens: true, chatCount: 1 });
  await world.whileDisconnected(() => {
    team.fill(2);
    team.state.read_seq = 1_001;
    world.group("top").store("top");
  });
  assert.deepEqual([heard, idsOf(client)], [["top", "1001", "1002"], ["top"]]);
  assert.ok(world.calls.filter((each) => each.name === "history" && each.channel_id === "team").length <= 3);
});

chatTest("a bot that resumes finds the new chats beyond its list that are read", async (world) => {
  const options = { listens: true, start: "unread", chatCount: 1 };
  const { positions } = (await world.start(options)).client;
  await world.stop();
  await missMessages(world);
  for (const id of IDS) {
    world.group(id).state.read_seq = 1;
  }
  assert.deepEqual((await world.start({ ...options, positions })).heard.sort(), IDS);
});

chatTest("more chats with new messages than the longest list holds cause an error", async (world) => {
  const { client, heard } = await world.start({ listens: true, chatCount: 1 });
  const codes = [];
  client.on("error", (error) => codes.push(errorCode(error)));
  world.answers.sync = (page, body) => (body.limit > 5 ? world.answer("sync", { ...body, limit: 5 }) : page);
  await missMessages(world);
  assert.deepEqual([heard.length, codes, world.errors.splice(0).length], [5, ["limit_reached"], 1]);
});

chatTest("an open chat beyond a stored list delivers nothing from before the start", async (world, team) => {
  team.fill(1);
  await world.reload({ isOpen: true });
  await world.stop();
  team.fill(2);
  world.group("top").fill(1);
  await world.pass(100);
  const release = world.hold("changes");
  const { heard } = await world.reload({ isOpen: true, listens: true, chatCount: 1 });
  await release();
  assert.deepEqual(heard, []);
});

chatTest("a resent message that was stored long ago does not deliver the messages after it", async (world, team) => {
  const { chat } = await world.reload({ storageBytes: 0 });
  world.hold("send");
  chat.send("mine").catch(() => {});
  await world.pass();
  team.fill(2);
  world.answers = {};
  const release = world.hold("sync");
  const { heard } = await world.reload({ storageBytes: 0, listens: true });
  await release();
  assert.deepEqual(heard, []);
});

chatTest("a resent message that the user may no longer read does not stay", async (world, team) => {
  const first = await world.reload({ storageBytes: 0 });
  world.hold("send");
  first.chat.send("mine").catch(() => {});
  await world.pass();
  team.state.first_seq = 2;
  world.answers = {};
  const release = world.hold("sync");
  const { chat } = await world.reload({ storageBytes: 0, listens: true });
  await release();
  assert.deepEqual(textsOf(chat), []);
});

chatTest("a reply that overtakes the first sync of a stored chat delivers no older messages", async (world, team) => {
  const [one] = team.fill(1);
  await world.reload();
  await world.stop();
  team.fill(2);
  const release = world.hold("sync");
  const { heard } = await world.reload({ listens: true });
  team.post(quoteOf(one));
  await world.pass();
  await release();
  assert.deepEqual(heard, ["reply"]);
});

chatTest("a push in a stored chat that the first list omits delivers no older messages", async (world, team) => {
  team.fill(1);
  await world.reload();
  await world.stop();
  team.fill(2);
  world.group("top").fill(1);
  await world.pass(100);
  const release = world.hold("sync");
  const { heard } = await world.reload({ listens: true, chatCount: 1 });
  team.post("live");
  await world.pass();
  await release();
  assert.deepEqual(heard, ["live"]);
});

chatTest("a message that was sent and edited before a stored start is not delivered", async (world, team) => {
  team.fill(1);
  await world.reload();
  await world.stop();
  team.edit(team.fill(3)[1], "edited");
  const release = world.hold("sync");
  const { heard } = await world.reload({ isOpen: true, listens: true });
  await release();
  assert.deepEqual(heard, []);
});

chatTest("a start through a back end with another installation's copy delivers nothing old", async (world, team) => {
  const session = { url: "ws://test", uid: "ann", calls: ["sync"] };
  const backend = async (name, body) => (name === "session" ? session : world.answer(name, body));
  team.fill(1);
  await world.reload({ backend });
  world.installation = "second";
  const { chat, heard } = await world.reload({ backend, listens: true });
  assert.deepEqual([heard, textsOf(chat)], [[], ["1"]]);
});

chatTest("a listener with another installation's copy gets no event twice through a back end", async (world, team) => {
  const session = { url: "ws://test", uid: "ann", calls: ["sync"] };
  const backend = async (name, body) => {
    const answer = name === "session" ? session : world.answer(name, body);
    return world.answers[name]?.(answer) ?? answer;
  };
  team.fill(2);
  await world.reload({ backend });
  world.installation = "second";
  // The socket stays closed while the back end answers.
  world.isOffline = true;
  let socket;
  class WebSocket extends world.socketClass {
    constructor() {
      super();
      socket = this;
    }
  }
  const { client, heard } = await world.reload({ backend, WebSocket, listens: true });
  team.store("before the login");
  await client.refresh();
  socket.onopen({});
  await world.pass();
  team.post("after the login");
  await world.pass();
  assert.deepEqual(heard, ["after the login"]);
});

/** Starts a listener with a back end and an open chat that has had two events. Later sockets wait for `open`. */
async function startWithSlowSocket(world, team) {
  const session = { url: "ws://test", uid: "ann", calls: ["sync"] };
  const backend = async (name, body) => (name === "session" ? session : structuredClone(world.answer(name, body)));
  let socket;
  class WebSocket extends world.socketClass {
    constructor() {
      super();
      socket = this;
    }
  }
  const device = await world.start({ backend, WebSocket, listens: true, isOpen: true });
  team.post("a");
  team.post("b");
  await world.pass();
  world.isOffline = true;
  const open = () => {
    socket.onopen({});
    return world.pass();
  };
  return { ...device, open };
}

function installAnew(world, team) {
  world.installation = "second";
  team.rows = [];
  team.store("new");
}

chatTest("a listener that reconnects gets no event through a back end before the login", async (world, team) => {
  const { client, heard, open } = await startWithSlowSocket(world, team);
  await world.whileDisconnected(() => installAnew(world, team));
  await client.refresh();
  await world.pass();
  assert.deepEqual(heard, ["a", "b"]);
  await open();
  assert.deepEqual(heard, ["a", "b", "new"]);
});

chatTest("what a back end has read from a new installation does not repeat after the login", async (world, team, t) => {
  t.mock.method(console, "warn", () => {});
  const { client, heard, open } = await startWithSlowSocket(world, team);
  // The connection to the old server still seems open.
  installAnew(world, team);
  await client.refresh();
  await world.pass();
  assert.deepEqual(heard, ["a", "b", "new"]);
  await world.whileDisconnected(() => team.store("missed"));
  await open();
  assert.deepEqual(heard, ["a", "b", "new", "missed"]);
});
