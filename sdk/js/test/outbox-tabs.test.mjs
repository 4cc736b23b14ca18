/** How tabs and later starts share the actions. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Installation } from "../src/client/installation.js";
import { createPlatform } from "../src/client/platform/platform.js";
import { failWith, textsOf } from "./chat-world.mjs";
import { never, OPTIONS, outboxTest, setGlobal, statesOf, storedIn, waitingKeys, watch } from "./outbox-world.mjs";

function openTabs(options, uid = "ann") {
  const { tabs } = createPlatform(options, { uid, installation: new Installation() });
  const heard = [];
  for (const type of ["saved", "login"]) {
    tabs.on(type, () => heard.push(type));
  }
  tabs.open();
  return Object.assign(tabs, { heard });
}

const slowReader = (world) => (key) => new Promise((resolve) => setTimeout(resolve, 3_000, world.values.get(key)));

test("a message reaches the user's other open tabs, and a login those of all users", async () => {
  const storage = {};
  const sender = openTabs({ storage, url: "a" });
  assert.ok(!sender.mayHaveOthers);
  const all = [
    sender,
    openTabs({ storage }),
    openTabs({}),
    openTabs({ storage, url: "b" }),
    openTabs({ storage }, "eve"),
  ];
  sender.post("saved");
  sender.post("login");
  all[1].close();
  await new Promise(setImmediate);
  assert.deepEqual(
    all.map((each) => each.heard.join()),
    ["", "", "", "saved,login", "login"],
  );
});

test("a closed tab still reaches the only other one", async () => {
  const storage = {};
  const [closed, other] = [openTabs({ storage }), openTabs({ storage })];
  closed.close();
  closed.post("saved");
  await new Promise(setImmediate);
  assert.deepEqual(other.heard, ["saved"]);
});

test("a closed page reaches those that share an address, and leaves no channel open", (context) => {
  const channels = new Set();
  class Channel {
    constructor() {
      channels.add(this);
    }

    close = () => channels.delete(this);
    postMessage = (data) => [...channels].map((each) => each !== this && each.onmessage({ data }));
  }
  setGlobal(context, "location", {});
  setGlobal(context, "BroadcastChannel", Channel);
  const [sender, ...others] = [{ url: ["a", "b"] }, { url: "b" }, { backend: never }, { backend: "c", url: "a" }].map(
    (each) => openTabs(each),
  );
  sender.open();
  sender.post("saved");
  assert.equal(channels.size, 4);
  sender.close();
  sender.post("saved");
  assert.deepEqual([others.map((each) => each.heard.length), channels.size], [[2, 2, 0], 3]);
});

test("the id of a login outlasts a slower copy, and a restore that is noticed offline", () => {
  const installation = new Installation();
  installation.onCopyLoaded("one");
  installation.onBackupRestored(false);
  assert.equal(installation.onLogin("two"), "one");
  installation.onCopyLoaded("one");
  assert.equal(installation.onLogin("two"), undefined);
});

outboxTest("another tab shows a failure, and can retry it", async ({ world, team, chat, openTab }) => {
  const other = await openTab();
  world.answers.send = () => team.rows.pop() && { reasonCode: 25 };
  chat.send("a");
  await world.pass();
  assert.equal(other.chat.messages[1].error.code, 25);
  world.answers = {};
  other.chat.retry(other.chat.messages[1]);
  await world.pass();
  assert.deepEqual([statesOf(chat), waitingKeys(world)], [["sent", "sent"], []]);
});

outboxTest(
  "a change that was handed over rejects with the other tab's error",
  async ({ world, client, chat, openTab }) => {
    world.answers.pin = failWith(403);
    client.pause();
    const outcome = watch(chat.pin(chat.messages[0]));
    await openTab();
    assert.deepEqual(
      [outcome.error.name, outcome.error.status, Boolean(chat.messages[0].isPinned)],
      ["BackendError", 403, false],
    );
    assert.match(world.errors.pop(), /pin has failed/);
  },
);

outboxTest(
  "a hook's reason reaches the tab that has handed a change over",
  async ({ world, client, chat, openTab }) => {
    world.answers.react = () => Promise.reject({ code: 403, data: { code: "message_refused", reason: 100 } });
    client.pause();
    const outcome = watch(chat.react(chat.messages[0], "darn"));
    await openTab();
    assert.deepEqual([outcome.error.code, outcome.error.reason], ["message_refused", 100]);
    assert.match(world.errors.pop(), /react has failed/);
  },
);

outboxTest(
  "only the other tab gets an event for a message",
  async ({ world, chat, heard, openTab }) => {
    const other = await openTab();
    chat.send("a");
    await world.pass();
    assert.deepEqual([heard, other.heard], [[], ["a"]]);
  },
  { listens: true },
);

outboxTest("a tab that has taken an action unnoticed gets 15 seconds", async ({ world, team, client, chat }) => {
  client.pause();
  chat.send("a");
  await world.pass();
  const [key] = waitingKeys(world);
  world.values.set(key, JSON.stringify({ ...JSON.parse(world.values.get(key)), tab: "unreachable" }));
  client.resume();
  await world.pass(14_900);
  assert.equal(team.rows.length, 1);
  await world.pass();
  assert.equal(team.rows.length, 2);
});

outboxTest("a message that another tab has given up unnoticed is not sent", async ({ world, team, client, chat }) => {
  client.pause();
  chat.send("a");
  await world.pass();
  const [key] = waitingKeys(world);
  world.values.set(key, JSON.stringify({ ...JSON.parse(world.values.get(key)), failure: { code: 25 } }));
  client.resume();
  await world.pass();
  assert.deepEqual([team.rows.length, chat.messages[1].error.code], [1, 25]);
});

outboxTest(
  "a lost message waits half a second for an explanation, and is not written again",
  async ({ world, client, chat }) => {
    client.pause();
    chat.send("a");
    await world.pass();
    world.values.clear();
    client.resume();
    await world.pass(400);
    assert.equal(chat.messages[1].state, "sending");
    await world.pass(200);
    assert.deepEqual([chat.messages[1].state, waitingKeys(world)], ["failed", []]);
  },
);

outboxTest(
  "a new message follows those that a slow storage is still loading",
  async ({ world, team, client, chat }) => {
    client.pause();
    chat.send("a");
    const storage = { ...world.storage, getItem: slowReader(world) };
    const next = await world.reload({ ...OPTIONS, storage });
    next.chat.send("b");
    await world.pass();
    assert.deepEqual(textsOf(next.chat), ["old", "a", "b"]);
    await world.pass(7_000);
    assert.deepEqual(
      storedIn(team).map((each) => each.content),
      ["old", "a", "b"],
    );
  },
);

for (const [title, interrupt] of Object.entries({
  "another tab discards it": (chat) => chat.discard(chat.messages[1]),
  "the client stops": (_, loading) => loading.stop(),
})) {
  outboxTest(
    `a stored message does not appear if ${title} while it loads`,
    async ({ world, storage, client, chat, openTab }) => {
      client.pause();
      chat.send("a");
      storage.getItem = slowReader(world);
      const other = await openTab();
      interrupt(chat, other.client);
      await world.pass();
      assert.deepEqual(textsOf(other.chat), ["old"]);
    },
  );
}

outboxTest("a storage that always fails is asked for the actions three times", async ({ world }) => {
  await world.reload({
    storage: { ...world.storage, getAllKeys: () => Promise.reject(new Error("broken")) },
    storageBytes: 0,
  });
  // Each attempt lists the actions and the files.
  for (let count = 0; count < 4; count++) {
    await world.whileDisconnected();
  }
  assert.equal(world.errors.splice(0).length, 6);
});

outboxTest(
  "a client that starts again sends the messages that its stop has failed",
  async ({ world, team, client, chat }) => {
    for (const text of "ab") {
      client.pause();
      chat.send(text);
      await world.stop();
      assert.equal(statesOf(chat).at(-1), "failed");
      client.start();
      await world.pass();
      assert.equal(storedIn(team).at(-1).content, text);
    }
  },
);

outboxTest("a stored message that the chat already has is not sent again", async ({ world, context, chat }) => {
  world.answers.send = context.mock.fn(never);
  chat.send("a");
  const next = await world.reload({ ...OPTIONS, storage: { ...world.storage, getItem: slowReader(world) } });
  await world.pass();
  assert.deepEqual(
    [statesOf(next.chat), waitingKeys(world), world.answers.send.mock.callCount()],
    [["sent", "sent"], [], 1],
  );
});

outboxTest(
  "a tab that finds another's message shows it once, and ends it when that tab is gone",
  async ({ world, client, chat, openTab }) => {
    world.answers.send = never;
    chat.send("a");
    const other = await openTab();
    assert.deepEqual([statesOf(other.chat), waitingKeys(world).length], [["sent", "sent"], 1]);
    client.stop();
    await world.pass(3_000);
    assert.deepEqual([statesOf(other.chat), waitingKeys(world)], [["sent", "sent"], []]);
  },
);

outboxTest(
  "a closed tab's message that was sent does not return as failed after a new installation",
  async ({ world, team, client, chat, openTab }) => {
    world.answers.send = never;
    chat.send("a");
    const other = await openTab();
    client.stop();
    await world.whileDisconnected(() => {
      world.installation = "second";
      team.rows = [];
      other.client.resume();
    });
    assert.deepEqual([statesOf(other.chat), waitingKeys(world)], [[], []]);
  },
);

outboxTest(
  "a silent tab has a second to answer, and what the storage has lost is not taken over",
  async ({ world, team, client, chat, openTab }) => {
    const other = await openTab();
    // A tab that is alone would not ask.
    await openTab({ uid: "eve", storageBytes: 0 });
    client.pause();
    chat.send("kept");
    chat.send("lost");
    client.stop();
    await world.pass(1_000);
    assert.equal(team.rows.length, 1);
    world.values.delete(waitingKeys(world)[1]);
    await world.pass(3_000);
    assert.deepEqual(statesOf(other.chat), ["sent", "sent", "failed"]);
  },
);

outboxTest(
  "a message that is too old fails at an offline start, and a retry sends it",
  async ({ world, team, context, client, chat }) => {
    client.pause();
    chat.send("a");
    await world.stop();
    context.mock.timers.tick(25 * 3_600_000);
    assert.match((await world.reloadOffline(OPTIONS)).chat.messages[1].error.message, /24 hours/);
    const next = (await world.reload(OPTIONS)).chat;
    await next.retry(next.messages[1]);
    assert.equal(team.rows.length, 2);
  },
);

outboxTest(
  "an action of version 0.6 belongs to the installation of the stored chats",
  async ({ world, team, client, chat }) => {
    client.pause();
    chat.send("a");
    await world.stop();
    const [key] = waitingKeys(world);
    world.values.set(key, JSON.stringify({ ...JSON.parse(world.values.get(key)), installation: undefined }));
    world.isOffline = true;
    const next = await world.reload(OPTIONS);
    Object.assign(world, { isOffline: false, installation: "second" });
    await world.pass(20_000);
    assert.deepEqual([team.rows.length, statesOf(next.chat)], [1, ["sent", "failed"]]);
  },
);
