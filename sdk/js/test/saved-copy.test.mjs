/** When the copy of the chats is written, and how it shares its room. */
import assert from "node:assert/strict";
import { parseSnapshot, toHeaderLine, toLine } from "../src/client/storage/snapshot.js";
import { chatTest, idsOf, quoteOf, textsOf } from "./chat-world.mjs";
import { never, outboxTest } from "./outbox-world.mjs";

const KEY = 'wukong-chats:"ann"';
const recordsOf = (world, kind) =>
  parseSnapshot(world.values.get(KEY), "ann").records.flatMap((each) => each[kind] ?? []);
const refuse = () => Promise.reject(new Error("refused"));

for (const [length, delayMs] of [
  [1, 300],
  [100_000, 700],
]) {
  outboxTest(`each change of a copy with ${length} letters waits for ${delayMs} ms`, async ({ world, team }) => {
    team.post("x".repeat(length));
    for (const text of ["apple", "pear"]) {
      await world.pass();
      team.post(text);
      await world.pass(delayMs - 100);
      assert.ok(!world.storedText.includes(text));
      await world.pass(delayMs + 100);
      assert.ok(world.storedText.includes(text));
    }
  });
}

outboxTest(
  "a full sync replaces the copy of another tab, and a paused client does not",
  async ({ world, client, chat }) => {
    client.pause();
    await world.pass();
    world.values.set(KEY, "other");
    chat.send("a");
    chat.discard(chat.messages[1]);
    await world.pass();
    assert.equal(world.values.get(KEY), "other");
    client.resume();
    await world.pass();
    assert.equal(recordsOf(world, "entry").length, 1);
  },
);

for (const times of [2, 3]) {
  outboxTest(
    `after ${times} failed checks, the copy ${times < 3 ? "stays" : "is gone until the next start"}`,
    async ({ world, team, storage, context, client }) => {
      context.mock.method(storage, "getAllKeys", refuse, { times });
      team.post("a");
      await world.pass();
      await world.whileDisconnected();
      assert.deepEqual([world.values.has(KEY), world.errors.splice(0).length], [times < 3, times]);
      await world.stop();
      client.start();
      await world.pass();
      assert.ok(world.values.has(KEY));
    },
  );
}

outboxTest("an evicted copy comes back each time, and then the syncs end", async ({ world, team }) => {
  for (const text of ["apple", "pear"]) {
    world.values.clear();
    team.post(text);
    await world.pass(15_000);
    assert.ok(world.storedText.includes(text));
    assert.deepEqual(await world.callsOf(() => world.pass(10_000)), []);
  }
});

outboxTest(
  "a storage that takes nothing is left alone, and gets the whole copy after the next sync",
  async ({ world, team, storage, context }) => {
    const { mock } = context.mock.method(storage, "setItem", refuse);
    team.fill(30).map((row) => team.push(row));
    await world.pass(5_000);
    assert.ok(world.errors.splice(0).length > 1);
    team.post("a");
    await world.pass();
    assert.deepEqual([world.errors, world.values.size], [[], 0]);
    mock.restore();
    await world.whileDisconnected();
    assert.equal(recordsOf(world, "page")[0].messages.length, 32);
  },
);

chatTest("a write that is due leaves no copy behind in a storage that is given up", async (world, team, { mock }) => {
  const { storage } = world;
  const { removeItem } = storage;
  const row = team.store("secret");
  const { client } = await world.start({ storage, storageBytes: 1_900 });
  assert.match(world.storedText, /secret/);
  mock.method(storage, "setItem", refuse, { times: 1 });
  storage.removeItem = (key) => new Promise((resolve) => setTimeout(resolve, 200, key)).then(removeItem);
  void client.chat("team", 2).setMuted(true);
  await world.pass(0);
  void client.refresh();
  await world.pass();
  team.edit(row, "edited");
  await world.pass();
  assert.deepEqual(world.errors.splice(0), ["refused"]);
  assert.doesNotMatch(world.storedText, /secret/);
});

outboxTest("a storage that hangs holds up the list only briefly", async ({ world }) => {
  assert.ok((await world.reload({ storage: { ...world.storage, getItem: never } })).client.isLoaded);
});

outboxTest("a copy that arrives after the logout is not shown", async ({ world }) => {
  const getItem = (key) => new Promise((resolve) => setTimeout(resolve, 3_000, world.values.get(key)));
  const { client } = await world.reloadOffline({ storage: { ...world.storage, getItem } });
  await client.logout();
  await world.pass();
  assert.deepEqual([client.chats.length, client.isLoaded], [0, false]);
});

outboxTest("a logout removes the user's copy, and all copies if the user is unknown", async ({ world }) => {
  world.values.set('wukong-chats:"eve"', "copy").set("theme", "dark");
  await (await world.reload({ storageBytes: 0 })).client.logout();
  assert.equal(world.values.size, 2);
  await (await world.reload({ url: undefined, uid: undefined, backend: never })).client.logout();
  assert.deepEqual([...world.values.keys()], ["theme"]);
});

chatTest("no chat is stored if the blocks do not fit", async (world, team) => {
  team.fill(1);
  world.blocked = Array.from({ length: 300 }, (_, index) => `user-${index}`);
  await world.reload({ storageBytes: 4_000 });
  assert.deepEqual(recordsOf(world, "entry"), []);
});

chatTest("a chat keeps the newest messages that fit a tenth of the room, and all pins or none", async (world, team) => {
  for (const row of team.fill(20)) {
    team.pin(row);
  }
  await world.reload({ isOpen: true, storageBytes: 20_000 });
  const [{ messages, firstSeq, hasOlder, pins }] = recordsOf(world, "page");
  const { length } = JSON.stringify(messages);
  assert.ok(length > 1_500 && length < 2_020, `${length} bytes`);
  assert.deepEqual(
    [messages.at(-1).messageSeq, firstSeq, hasOlder, pins],
    [20, messages[0].messageSeq, true, undefined],
  );
});

chatTest("entries leave room for messages, and both for each name once", async (world) => {
  for (let index = 0; index < 40; index++) {
    world.group(`${index}`).fill(5);
  }
  const profile = { name: "Bob", avatar: "/bob" };
  const { client } = await world.reload({
    storageBytes: 20_000,
    profiles: () => ({ bob: { ...profile, phone: "1" } }),
  });
  client.profile("bob");
  await world.pass();
  await world.stop();
  const text = world.values.get(KEY);
  const [entriesEnd, pagesEnd] = ['{"page"', '{"profile"'].map((start) => text.indexOf(start));
  assert.ok(entriesEnd > 11_000 && entriesEnd < 12_010 && pagesEnd > 16_000 && pagesEnd < 18_010);
  assert.deepEqual(recordsOf(world, "profile"), [{ id: "bob", type: 1, profile }]);
});

chatTest("a short chat is stored whole, with the copies of its intact originals only", async (world, team) => {
  const row = team.store("intact");
  team.store(quoteOf(row, "intact"));
  team.store(quoteOf({ ...row, message_idstr: "1" }, "secret"));
  await world.reload({ isOpen: true });
  const [{ messages, originals, hasOlder }] = recordsOf(world, "page");
  assert.deepEqual([messages[1].content.reply.payload.content, originals, hasOlder], ["intact", [], false]);
  assert.doesNotMatch(world.storedText, /secret/);
});

chatTest("hidden messages do not count towards the stored 50", async (world, team) => {
  world.blocked = ["eve"];
  team.fill(2);
  await world.reload({ isOpen: true });
  team.fill(55, "eve").map((row) => team.push(row));
  await world.pass();
  assert.deepEqual(textsOf((await world.reloadOffline()).chat), ["1", "2"]);
});

outboxTest("an offline start has the server's time from the copy", async ({ world }) => {
  await world.stop();
  const { header } = parseSnapshot(world.values.get(KEY), "ann");
  world.values.set(KEY, toHeaderLine({ ...header, clockOffsetMs: 60_000 }).text);
  const { chat } = await world.reloadOffline({ keepFailed: true });
  chat.send("a");
  assert.equal(chat.messages[0].timestamp, Date.now() / 1000 + 60);
});

/** Stops the clients, and replaces the copy by one with these entries, as version 0.13 has written it. */
async function storeOldCopy(world, ...entries) {
  await world.reload();
  await world.stop();
  const { omitsStrayChat, ...header } = parseSnapshot(world.values.get(KEY), "ann").header;
  const lines = [toHeaderLine(header), ...entries.map((entry) => toLine({ entry }))];
  world.values.set(KEY, lines.map((line) => line.text).join(""));
}

chatTest("an old copy opens without the system account's chat, whose seqs may be wrong", async (world, team) => {
  team.fill(1);
  await storeOldCopy(world, team.entry, { ...team.entry, channel_id: "", channel_type: 1 });
  const { client } = await world.reloadOffline();
  assert.deepEqual(idsOf(client), ["team"]);
});

chatTest("an entry from a backend without sync opens, and its chat catches up on edits", async (world, team) => {
  const [first] = team.fill(1);
  const { cursor, members, ...entry } = structuredClone(team.entry);
  await storeOldCopy(world, { ...entry, tag: "made-locally" });
  const offline = await world.reloadOffline();
  assert.deepEqual([textsOf(offline.chat), offline.chat.memberCount], [["1"], 0]);
  team.edit(first, "edited");
  team.fill(1);
  const { chat } = await world.reload({ listens: true });
  assert.deepEqual([textsOf(chat), chat.memberCount], [["edited", "2"], 3]);
});
