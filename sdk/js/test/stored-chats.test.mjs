/** What the stored copy of the chats has, and how a start continues from it. */
import assert from "node:assert/strict";
import { chatTest, failWith, idsOf, quoteOf, textsOf } from "./chat-world.mjs";

chatTest(
  "an offline start has the newest 50 messages with their pins, quotes, badge and names",
  async (world, team) => {
    const [one, two] = team.fill(70);
    team.pin(one);
    team.store(quoteOf(two));
    const first = await world.reload({ isOpen: true, profiles: () => ({ bob: { name: "Bob" } }) });
    await first.chat.loadOlder();
    first.client.profile("bob");
    await first.chat.send("mine");
    team.post("last");
    await world.pass();
    const { client, chat } = await world.reloadOffline({ profiles: () => new Promise(() => {}) });
    assert.deepEqual(textsOf(chat), textsOf(first.chat).slice(-50));
    assert.deepEqual([client.isLoaded, chat.isLoaded, chat.hasOlder, client.unread], [true, true, true, 1]);
    assert.deepEqual(
      [chat.pins[0].text, chat.messages.at(-3).reply.text, client.profile("bob").name],
      ["1", "2", "Bob"],
    );
    const online = await world.reload({ isOpen: true });
    await online.chat.loadOlder();
    assert.deepEqual(online.chat.messages.length, 73);
  },
);

chatTest("the first ten chats are read ahead, and not again while they stay the same", async (world) => {
  for (const id of "abcdefghijkl") {
    world.group(id).fill(30);
  }
  await world.reload();
  assert.deepEqual(
    (await world.reloadOffline()).client.chats.map((chat) => chat.messages.length),
    [...Array(10).fill(20), 1, 1, 0],
  );
  assert.deepEqual((await world.callsOf(() => world.reload())).sort(), ["blocked", "sync"]);
});

chatTest("a start reads what has happened since, without events for older messages", async (world, team) => {
  const [one] = team.fill(2);
  await world.reload();
  await world.stop();
  team.fill(2);
  team.react(one, "bob", "x");
  const { chat, heard } = await world.reload({ isOpen: true, listens: true });
  team.post("live");
  await world.pass();
  assert.deepEqual(
    [textsOf(chat), heard, chat.messages[0].reactions.length],
    [["1", "2", "3", "4", "live"], ["live"], 1],
  );
});

for (const isChecked of [false, true]) {
  const title = `a push ${isChecked ? "after" : "before"} the check of a stored chat beyond the list is delivered once`;
  chatTest(title, async (world, team) => {
    team.fill(1);
    const options = { listens: true, chatCount: 1 };
    await world.reload(options);
    await world.stop();
    const newer = world.group("newer");
    newer.fill(1);
    const releases = [world.hold("sync"), ...(isChecked ? [] : [world.hold("history")])];
    const { heard } = await world.reload(options);
    team.post("live");
    await world.pass();
    await Promise.all(releases.map((release) => release()));
    // The chat leaves the list once more, and returns.
    await world.whileDisconnected(() => newer.store("other"));
    team.post("later");
    await world.pass();
    assert.deepEqual(heard, ["live", "other", "later"]);
  });
}

chatTest("a stored chat that has delivered a push does not repeat it after leaving the list", async (world, team) => {
  team.fill(1);
  await world.reload({ listens: true });
  const release = world.hold("sync");
  await world.stop();
  team.isListed = false;
  const { heard } = await world.reload({ listens: true });
  team.post("live");
  await world.pass();
  delete world.answers.sync;
  // The answer that has waited is lost with its connection.
  await world.whileDisconnected();
  await release();
  team.isListed = true;
  await world.whileDisconnected(() => team.store("later"));
  assert.deepEqual(heard, ["live", "later"]);
});

chatTest("a message that is sent again before the first sync makes no later old one new", async (world, team) => {
  // The chat is empty, so it has no mark that would hold the acknowledgement back.
  const { chat } = await world.reload({ isOpen: true });
  world.answers.send = () => new Promise(() => {});
  chat.send("arrives").catch(() => {});
  await world.pass();
  await world.stop();
  team.store("old");
  world.answers = {};
  const release = world.hold("sync");
  const { heard } = await world.reload({ listens: true });
  await release();
  assert.deepEqual(heard, []);
});

chatTest("a jump before the first sync causes no events for messages from before the start", async (world, team) => {
  team.fill(30);
  await world.reload();
  await world.stop();
  team.state.first_seq = 29;
  team.fill(2);
  const releases = ["sync", "history", "changes"].map((name) => world.hold(name));
  const { chat, heard } = await world.reload({ listens: true });
  const jump = chat.jumpTo({ messageSeq: 1 });
  await releases[1]();
  await jump;
  chat.subscribe(() => {});
  await Promise.all(releases.map((release) => release()));
  team.post("live");
  await world.pass();
  assert.deepEqual(heard, ["live"]);
});

chatTest("a last message is stored whole although its entry has only a preview", async (world, team) => {
  team.fill(1);
  world.answers.sync = (page) => ({ ...page, chats: page.chats.map((each) => ({ ...each, message_cut: true })) });
  world.answers.pins = () => new Promise(() => {});
  await world.reload({ isOpen: true });
  assert.deepEqual(textsOf((await world.reloadOffline({ isOpen: true })).chat), ["1"]);
});

chatTest("a stored chat that is far behind reads only its newest messages", async (world, team) => {
  team.fill(2);
  await world.reload();
  await world.stop();
  team.fill(200);
  world.calls = [];
  const { chat, heard } = await world.reload({ listens: true });
  assert.deepEqual([chat.messages.length, heard, world.calls.filter((each) => each.above)], [20, [], []]);
});

const LOSSES = {
  "an edit": (team) => team.edit(team.rows[0], "new"),
  retention: (team) => Object.assign(team.state, { first_seq: 2 }),
  leaving: (team) => Object.assign(team, { isListed: false }),
  "a restore": (team, world) => {
    world.epoch = "1";
    team.rows = [];
    team.fill(2);
  },
};
for (const [cause, lose] of Object.entries(LOSSES)) {
  for (const isOpen of [true, false]) {
    chatTest(
      `after ${cause}, a text and its quoted copy leave the storage of ${isOpen ? "an open" : "a closed"} chat`,
      async (world, team) => {
        team.store(quoteOf(team.store("secret"), "secret"));
        await world.reload();
        await world.stop();
        assert.match(world.storedText, /secret/);
        lose(team, world);
        await world.reload({ isOpen });
        assert.doesNotMatch(world.storedText, /secret/);
      },
    );
  }
}

chatTest("messages are not stored beside an entry whose edits they lack", async (world, team) => {
  const row = team.store("secret");
  team.fill(1);
  await world.reload({ listens: true });
  const release = world.hold("changes");
  team.edit(row, "new");
  await world.pass();
  assert.doesNotMatch(world.storedText, /secret/);
  await release();
  assert.deepEqual(textsOf((await world.reloadOffline()).chat), ["new", "2"]);
});

chatTest("an entry is stored without a last message that was edited since", async (world, team) => {
  const row = team.store("secret");
  team.state.read_seq = 1;
  await world.reload({ isOpen: true });
  team.edit(row, "new");
  await world.pass();
  assert.doesNotMatch(world.storedText, /secret/);
  assert.deepEqual(textsOf((await world.reloadOffline()).chat), ["new"]);
  team.isListed = false;
  assert.deepEqual(idsOf((await world.reload()).client), []);
});

chatTest("a changed chat on a later page of the list loses its stored messages at once", async (world, team) => {
  const row = team.store("secret");
  await world.reload();
  await world.stop();
  team.edit(row, "new");
  world.group("other").fill(1);
  world.pageCount = 1;
  world.answers.sync = (page, { channel_id }) => (channel_id ? new Promise(() => {}) : page);
  await world.reload();
  assert.doesNotMatch(world.storedText, /secret/);
});

chatTest("a small copy keeps to its limit, and still has the total of unread messages", async (world) => {
  for (const id of "abcdefghijkl") {
    world.group(id).fill(5);
  }
  await world.reload({ storageBytes: 4_000 });
  const { client } = await world.reloadOffline();
  assert.ok([...world.values.values()].join("").length <= 4_000);
  assert.ok(client.chats.length < 12);
  assert.deepEqual([idsOf(client)[0], client.unread], ["l", 60]);
});

chatTest("muted chats that do not fit into the copy add nothing to the total of unread messages", async (world) => {
  for (const id of "abcdefghijkl") {
    world.group(id).fill(5);
  }
  world.group("a").state.muted = true;
  await world.reload({ storageBytes: 4_000 });
  const { client } = await world.reloadOffline();
  assert.deepEqual([idsOf(client).includes("a"), client.unread], [false, 55]);
});

chatTest("a damaged line is ignored, and read from the server", async (world, team) => {
  team.store("right");
  team.fill(1);
  await world.reload();
  await world.stop();
  for (const [key, text] of world.values) {
    world.values.set(key, text.replace("right", "wrong"));
  }
  assert.deepEqual(textsOf((await world.reloadOffline()).chat), ["2"]);
  assert.deepEqual(textsOf((await world.reload({ isOpen: true })).chat), ["right", "2"]);
});

chatTest("a logout and a refused list remove the copy", async (world, team) => {
  team.store("secret");
  const { client, chat } = await world.reload();
  await client.logout();
  await world.pass();
  assert.doesNotMatch(world.storedText, /secret/);
  assert.deepEqual([idsOf(client), textsOf(chat), client.isLoaded], [[], [], false]);
  await world.reload();
  world.answers.sync = failWith(403);
  await world.reload();
  assert.doesNotMatch(world.storedText, /secret/);
  assert.ok(world.errors.splice(0).length > 0);
});

chatTest("a client with a start of its own, or without room, stores no chats", async (world, team) => {
  team.store("secret");
  for (const options of [{ positions: {} }, { start: "unread" }, { storageBytes: 0 }]) {
    await world.reload(options);
    assert.doesNotMatch(world.storedText, /secret/);
  }
});

chatTest("a stored unread line moves if another device has read on, but not for an own mark", async (world, team) => {
  team.fill(4);
  await world.reload();
  team.state.read_seq = 2;
  assert.deepEqual((await world.reload({ isOpen: true })).chat.firstUnreadSeq, 3);
  const release = world.hold("sync");
  const { chat } = await world.reload({ isOpen: true });
  void chat.markRead();
  await release();
  assert.deepEqual(chat.firstUnreadSeq, 3);
});

chatTest("a full storage loses the old copy, and gets a smaller one", async (world, team) => {
  const row = team.store("secret");
  await world.reload();
  await world.stop();
  team.edit(row, "new");
  for (const id of "abcdefghijkl") {
    world.group(id).fill(5);
  }
  const { storage } = world;
  const setItem = (key, value) =>
    value.length > 5_000 ? Promise.reject(new Error("full")) : storage.setItem(key, value);
  await world.reload({ storage: { ...storage, setItem } });
  await world.pass();
  assert.doesNotMatch(world.storedText, /secret/);
  assert.deepEqual(idsOf((await world.reloadOffline()).client)[0], "l");
  world.errors.length = 0;
});

chatTest("only changes are written, the last ones when the client stops", async (world, team) => {
  const { storage } = world;
  let writesCount = 0;
  const setItem = (key, value) => {
    writesCount++;
    return storage.setItem(key, value);
  };
  const { chat } = await world.reload({ storage: { ...storage, setItem } });
  writesCount = 0;
  chat.jumpToEnd();
  await world.pass();
  assert.deepEqual(writesCount, 0);
  team.post("last");
  await world.pass(0);
  assert.deepEqual(textsOf((await world.reloadOffline()).chat), ["last"]);
});

chatTest("a slow storage does not bring back a chat after the first sync", async (world, team) => {
  team.fill(1);
  await world.reload();
  team.isListed = false;
  const getItem = (key) => new Promise((resolve) => setTimeout(resolve, 1_500, world.values.get(key) ?? null));
  const { client } = await world.reload({ storage: { ...world.storage, getItem } });
  await world.pass();
  assert.deepEqual(idsOf(client), []);
});

chatTest("with stored blocks, a start does not wait for the server's", async (world, team) => {
  await world.reload();
  team.store("new");
  world.hold("blocked");
  assert.deepEqual(textsOf((await world.reload()).chat), ["new"]);
});

chatTest("a copy with Chinese text keeps to its limit in bytes", async (world) => {
  for (const id of "abcdefghijkl") {
    world.group(id).fill(1);
  }
  const profiles = () => ({ bob: { name: "汉".repeat(30_000) } });
  const { client } = await world.reload({ storageBytes: 80_000, profiles });
  client.profile("bob");
  await world.pass();
  await world.stop();
  const sizeBytes = Buffer.byteLength([...world.values.values()].join(""));
  assert.ok(sizeBytes > 0 && sizeBytes <= 80_000, `${sizeBytes} bytes`);
});

chatTest("an edit of the text keeps the digits of 64-bit numbers, also in a stored message", async (world, team) => {
  const toJson = (text) => `{"type":1,"content":"${text}","ids":[9007199254740993,-9223372036854775807,1.5,"7"]}`;
  team.store("", "ann", { payload: btoa(toJson("old")) });
  await world.reload({ isOpen: true });
  const { chat } = await world.reload({ isOpen: true });
  await chat.edit(chat.messages[0], "9007199254740995");
  assert.equal(atob(world.calls.find((each) => each.name === "edit").payload), toJson("9007199254740995"));
});
