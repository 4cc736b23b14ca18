/** What a chat shows of blocked users, and how it reads past their messages. */
import assert from "node:assert/strict";
import { chatTest, failWith, idsOf, quoteOf, textsOf } from "./chat-world.mjs";

function flood(world, team, count) {
  world.blocked = ["troll"];
  team.store("hello");
  return team.fill(count, "troll");
}

chatTest("a chat is loaded only when it has read past a flood", async (world, team) => {
  flood(world, team, 160);
  team.store("bye");
  const { chat } = await world.start();
  const screens = new Set();
  chat.subscribe(() => chat.isLoaded && screens.add(textsOf(chat).join()));
  await world.pass();
  assert.deepEqual([...screens], ["hello,bye"]);
});

for (const [count, preview, order] of [
  [1, "hello", "other,team"],
  [200, "hello", "other,team"],
  [499, "hello", "other,team"],
  [500, undefined, "team,other"],
]) {
  chatTest(
    `old, new and offline devices agree on previews and order after ${count} hidden messages`,
    async (world, team) => {
      flood(world, team, 0);
      await world.pass();
      world.group("other").store("later");
      const old = await world.start();
      for (const row of team.fill(count, "troll")) {
        team.push(row);
      }
      await world.pass();
      for (const { client, chat } of [
        old,
        await world.reload({ storageBytes: 3_000_000 }),
        await world.reloadOffline(),
      ]) {
        assert.deepEqual([chat.lastMessage?.text, idsOf(client).join()], [preview, order]);
      }
    },
  );
}

chatTest("beyond the limit, a blank chat marks nothing until loadOlder has found a message", async (world, team) => {
  flood(world, team, 800);
  const { client, chat } = await world.start({ isOpen: true });
  assert.ok(!(await world.callsOf(() => client.refresh())).includes("history"));
  await chat.markRead();
  assert.deepEqual([textsOf(chat), chat.unread], [[], 801]);
  await chat.loadOlder();
  await chat.markRead();
  assert.deepEqual([textsOf(chat), chat.unread], [["hello"], 0]);
});

chatTest("the pushes of a blocked user are not unread", async (world, team) => {
  flood(world, team, 0);
  const { chat } = await world.start();
  for (const row of [...team.fill(3, "troll"), team.store("bye"), ...team.fill(1, "troll")]) {
    team.push(row);
  }
  await world.pass();
  assert.equal(chat.unread, 2);
});

for (const [change, before, after, unread] of [
  ["begun", [], ["troll"], 0],
  ["ended", ["troll"], [], 1],
]) {
  chatTest(
    `a block that has ${change} offline decides whether a push before its read is unread`,
    async (world, team) => {
      team.store("hello");
      team.state.read_seq = 1;
      world.blocked = before;
      const { chat } = await world.start();
      const release = world.hold("blocked");
      await world.whileDisconnected(() => Object.assign(world, { blocked: after }));
      team.post("push", "troll");
      world.answers.sync = (answer) => ({ ...answer, chats: answer.chats.map((each) => ({ ...each, unread })) });
      await world.pass();
      await release();
      assert.equal(chat.unread, unread);
    },
  );
}

chatTest("a blank chat can be marked if all of its unread messages are hidden", async (world, team) => {
  flood(world, team, 800);
  team.state.read_seq = 700;
  const { chat } = await world.start({ isOpen: true });
  await chat.markRead();
  assert.deepEqual(chat.unread, 0);
});

chatTest("a block on another device fills an open chat again, and its end shows all", async (world, team) => {
  team.store("hello");
  team.fill(60, "troll");
  const { chat } = await world.start({ isOpen: true });
  for (const [blocked, count] of [
    [["troll"], 1],
    [[], 61],
  ]) {
    world.blocked = blocked;
    world.pushEvent("blocks_changed");
    await world.pass();
    assert.deepEqual(chat.messages.length, count);
  }
});

chatTest("loadNewer and jumpTo pass hidden pages", async (world, team) => {
  flood(world, team, 200);
  team.fill(200);
  const { chat } = await world.start({ isOpen: true });
  await chat.jumpTo({ messageSeq: 100 });
  assert.deepEqual(textsOf(chat)[0], "202");
  await chat.jumpTo({ messageSeq: 1 });
  await chat.loadNewer();
  assert.deepEqual(textsOf(chat).slice(0, 2), ["hello", "202"]);
});

chatTest("a search passes pages that have only hidden hits", async (world, team) => {
  flood(world, team, 2);
  const { client } = await world.start();
  world.answers.search = (_, { cursor = "2" }) => ({ messages: [team.rows[cursor]], next: `${cursor - 1}` });
  assert.deepEqual(
    (await client.search("any")).messages.map((each) => each.text),
    ["hello"],
  );
});

chatTest("a chat stops reading on if older messages are refused", async (world, team) => {
  flood(world, team, 60);
  world.answers.history = (page, { below }) => (below ? failWith(403)() : page);
  const { chat } = await world.start({ isOpen: true });
  assert.deepEqual([chat.isLoaded, chat.hasOlder, chat.error], [true, false, undefined]);
});

chatTest("the events, pins, reactions and quotes of a blocked user are hidden", async (world, team) => {
  const [spam] = flood(world, team, 1);
  team.pin(spam);
  team.react(team.rows[0], "troll", "x");
  const { chat, heard } = await world.start({ isOpen: true, listens: true });
  team.post("more", "troll");
  team.post(quoteOf(spam, "copy"));
  await world.pass();
  assert.deepEqual(
    [heard, chat.pins, chat.messages[0].reactions, chat.lastMessage.reply.state],
    [["reply"], [], [], "missing"],
  );
  assert.deepEqual(await chat.fetchMessages([2]), []);
});

chatTest("read marks and the unread line skip hidden messages", async (world, team) => {
  flood(world, team, 2);
  team.fill(1);
  team.state.read_seq = 1;
  const { chat } = await world.start({ isOpen: true });
  assert.deepEqual(chat.firstUnreadSeq, 4);
  await chat.markRead(chat.messages[0]);
  assert.deepEqual(team.state.read_seq, 3);
});

chatTest("nothing shows before the blocks are known", async (world, team) => {
  flood(world, team, 1);
  const release = world.hold("blocked");
  const { chat } = await world.start({ isOpen: true });
  assert.deepEqual(textsOf(chat), []);
  await release();
  assert.deepEqual(textsOf(chat), ["hello"]);
});

chatTest("an older list of blocks does not undo a block", async (world) => {
  const { client } = await world.start();
  const release = world.hold("blocked");
  world.pushEvent("blocks_changed");
  await world.pass();
  world.blocked = ["troll"];
  await client.block("troll");
  await release();
  assert.deepEqual(client.blocked, ["troll"]);
  await client.unblock("troll");
  assert.deepEqual(client.blocked, []);
});

chatTest("the blocks are read page by page, and again after a failure", async (world) => {
  world.answers.blocked = failWith(500);
  const { client } = await world.start();
  world.answers.blocked = (_, { cursor }) => (cursor ? { uids: ["a"], next: "" } : { uids: ["b"], next: "2" });
  await world.pass(5_000);
  assert.deepEqual(client.blocked, ["a", "b"]);
  assert.ok(world.errors.splice(0).length > 0);
});

chatTest("a search keeps the visible hits of a page that also has hidden ones", async (world, team) => {
  flood(world, team, 1);
  const { client } = await world.start();
  world.answers.search = (_, { cursor }) => (cursor ? { messages: [], next: "" } : { messages: team.rows, next: "2" });
  const { messages, next } = await client.search("any");
  assert.deepEqual([messages.map((each) => each.text), next], [["hello"], "2"]);
});

chatTest("fetched messages and search results hide the quotes and reactions of a blocked user", async (world, team) => {
  const [spam] = flood(world, team, 1);
  const reply = team.store(quoteOf(spam, "copy"));
  team.react(reply, "troll", "x");
  const { client, chat } = await world.start();
  world.answers.search = () => ({ messages: [reply], next: "" });
  const [fetched] = await chat.fetchMessages([3]);
  for (const message of [fetched, (await client.search("any")).messages[0]]) {
    assert.deepEqual([message.reply.state, message.reply.text], ["missing", ""]);
  }
  assert.deepEqual(fetched.reactions, []);
});

chatTest("the event stream omits what a blocked user streams", async (world, team) => {
  flood(world, team, 0);
  const { client } = await world.start();
  const senders = [];
  client.on("stream", (event) => senders.push(event.from_uid));
  for (const from_uid of ["troll", "bot"]) {
    world.pushEvent("stream.delta", { ...team.fields, from_uid, client_msg_no: from_uid });
  }
  await world.pass();
  assert.deepEqual(senders, ["bot"]);
});

for (const [cause, undo] of Object.entries({
  "this device": (_, client) => client.unblock("troll"),
  "another device": (world) => world.pushEvent("blocks_changed"),
})) {
  chatTest(`the late answer to a block does not undo a later unblock by ${cause}`, async (world) => {
    const { client } = await world.start();
    const release = world.hold("block");
    void client.block("troll");
    await world.pass();
    await undo(world, client);
    await world.pass();
    await release();
    assert.deepEqual(client.blocked, []);
  });
}

chatTest(
  "the cut preview of an entry does not keep an opened chat from reading past hidden messages",
  async (world, team) => {
    flood(world, team, 0);
    world.answers.sync = (page) => ({ ...page, chats: page.chats.map((entry) => ({ ...entry, message_cut: true })) });
    const { chat } = await world.start({ pageCount: 1 });
    team.post("hidden", "troll");
    chat.subscribe(() => {});
    await world.pass();
    assert.deepEqual(textsOf(chat), ["hello"]);
  },
);
