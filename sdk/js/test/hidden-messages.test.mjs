/** Messages that the user may no longer see: those that have expired, and those of a live room after a removal. */
import assert from "node:assert/strict";
import { parseSnapshot, toHeaderLine, toLine } from "../src/client/storage/snapshot.js";
import { chatTest, quoteOf, textsOf } from "./chat-world.mjs";

const LIVE = 9;

chatTest("a message leaves the screen, the pins, its quotes and the storage when it expires", async (world, team) => {
  const secret = team.store("secret", "bob", { expire: 30 });
  team.pin(secret);
  team.store(quoteOf(secret, "secret"));
  const { chat } = await world.start({ storage: world.storage });
  let shown;
  chat.subscribe((messages) => {
    shown = [messages.map((each) => each.reply?.state ?? each.text), chat.pins.length, chat.lastMessage.text];
  });
  team.post("pushed", "bob", { expire: 15 });
  await world.pass(12_000);
  assert.deepEqual(shown, [["secret", "found", "pushed"], 1, "pushed"]);
  await world.pass(4_000);
  assert.deepEqual(shown, [["secret", "found"], 1, "reply"]);
  assert.match(world.storedText, /secret/);
  await world.pass(14_000);
  assert.deepEqual(shown, [["missing"], 0, "reply"]);
  assert.doesNotMatch(world.storedText, /secret|pushed/);
});

chatTest("a closed chat shows an earlier message when its last one expires", async (world, team) => {
  team.store("stays");
  team.store("secret", "bob", { expire: 5 });
  const { client } = await world.start();
  let preview;
  client.subscribe(([chat]) => {
    preview = chat.lastMessage?.text;
  });
  assert.equal(preview, "secret");
  await world.pass(5_000);
  assert.equal(preview, "stays");
});

chatTest("loadOlder reads past pages whose messages have all expired", async (world, team) => {
  team.store("first");
  for (let count = 0; count < 800; count++) {
    team.store("secret", "bob", { expire: 1 }).timestamp -= 1;
  }
  team.store("last", "ann");
  const { chat } = await world.start({ isOpen: true });
  assert.deepEqual(textsOf(chat), ["last"]);
  chat.loadOlder();
  await world.pass();
  assert.deepEqual(textsOf(chat), ["first", "last"]);
});

chatTest("a message that has expired meanwhile is in no event, search or stored chat", async (world, team) => {
  team.store("stays");
  team.store("stored", "bob", { expire: 5 });
  await world.start({ isOpen: true, storage: world.storage });
  await world.stop();
  await world.pass(5_000);
  assert.deepEqual(textsOf((await world.reloadOffline({ isOpen: true })).chat), ["stays"]);

  const { client, chat, heard } = await world.start({ listens: true });
  await world.whileDisconnected(() => {
    team.store("missed", "bob", { expire: 1 }).timestamp -= 1;
    team.store("new");
  });
  world.answers.search = () => ({ messages: team.rows, next: "" });
  const found = [...(await client.search("s")).messages, ...(await chat.fetchMessages([1, 2, 3]))];
  assert.deepEqual([heard, found.map((each) => each.text)], [["new"], ["stays", "new", "stays"]]);
});

chatTest("the messages that 0.16 has stored are read again for their expiry", async (world, team) => {
  const row = team.store("secret");
  team.store("stays");
  await world.start({ isOpen: true, storage: world.storage });
  await world.stop();
  for (const [key, text] of world.values) {
    const { header, records } = parseSnapshot(text, "ann");
    const old = records.map((each) => (each.page ? { page: { ...each.page, hasExpiries: undefined } } : each));
    world.values.set(key, [toHeaderLine(header), ...old.map(toLine)].map((line) => line.text).join(""));
  }
  row.expire = 1;
  assert.deepEqual(textsOf((await world.reload({ isOpen: true })).chat), ["stays"]);
});

for (const isOpen of [true, false]) {
  chatTest(`a removed viewer loses a live room's messages until they are added again: ${isOpen}`, async (world) => {
    const room = Object.assign(world.group("show"), { isListed: false });
    room.fields.channel_type = LIVE;
    const { client } = await world.start();
    const chat = client.chat("show", LIVE);
    const listTexts = () => [chat.lastMessage?.text, chat.error?.code];
    if (isOpen) {
      chat.subscribe(() => {});
    }
    room.post("first");
    await world.pass();
    assert.deepEqual(listTexts(), ["first", undefined]);

    const refuse = () => Promise.reject({ code: 403, message: "removed", data: { code: "channel_not_accessible" } });
    world.answers = { history: refuse, changes: refuse };
    room.hint("chat_changed");
    await world.pass();
    assert.deepEqual([...listTexts(), textsOf(chat)], [undefined, "channel_not_accessible", []]);
    room.post("late");
    await world.pass();
    assert.deepEqual(textsOf(chat), []);

    world.answers = {};
    world.errors = [];
    room.post("again");
    await world.pass();
    assert.deepEqual(listTexts(), ["again", undefined]);
  });
}
