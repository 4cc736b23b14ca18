/** The events "message" and "command": each once, in order, and from the right beginning. */
import assert from "node:assert/strict";
import { GROUP } from "../src/wukong-client.js";
import { chatTest, failWith, idsOf, quoteOf, textsOf } from "./chat-world.mjs";

chatTest(
  "pushes that repeat or overtake each other are delivered once, in order, and all acknowledged",
  async (world, team) => {
    team.fill(1);
    const { heard } = await world.start({ listens: true });
    const [two, three] = team.fill(2);
    assert.deepEqual(await world.callsOf(() => [three, two, three].map((row) => team.push(row))), []);
    assert.deepEqual(
      [heard, world.acknowledged],
      [
        ["2", "3"],
        [3, 2, 3],
      ],
    );
  },
);

chatTest("a lost push is read, also if the first attempts fail", async (world, team) => {
  const { heard } = await world.start({ listens: true });
  world.answers.history = failWith(500);
  team.store("lost");
  team.post("next");
  await world.pass();
  assert.deepEqual(heard, []);
  assert.ok(world.errors.splice(0).length > 0);
  world.answers = {};
  await world.pass(5_000);
  assert.deepEqual(heard, ["lost", "next"]);
});

chatTest("a listener gets all that it has missed, also in an open chat that is far behind", async (world, team) => {
  const { heard } = await world.start({ listens: true, isOpen: true });
  await world.whileDisconnected(() => team.fill(350));
  assert.deepEqual(
    heard,
    team.rows.map((row) => `${row.message_seq}`),
  );
});

chatTest("a chat that began while the client was away is delivered from the user's joining on", async (world) => {
  const { heard } = await world.start({ listens: true });
  await world.whileDisconnected(() => {
    world.group("new").fill(3);
    Object.assign(world.group("new").state, { begin_seq: 1, read_seq: 2 });
  });
  assert.deepEqual(heard, ["2", "3"]);
});

chatTest("a push in an unknown chat waits for the sync after a login", async (world) => {
  const { heard } = await world.start({ listens: true });
  const release = world.hold("sync");
  await world.whileDisconnected(() => world.group("new").store("missed"));
  world.group("new").post("live");
  await world.pass();
  assert.deepEqual(heard, []);
  await release();
  assert.deepEqual(heard, ["missed", "live"]);
});

chatTest("after that sync, new chats deliver at once and share a call for their entries", async (world) => {
  const { client, heard } = await world.start({ listens: true });
  await world.whileDisconnected();
  const calls = await world.callsOf(async () => {
    for (const id of "abcde") {
      world.group(id).store("before joining");
      world.group(id).post(id);
      await world.pass(0);
    }
    assert.deepEqual([heard.join(""), idsOf(client).join("")], ["abcde", "edcbateam"]);
  });
  assert.deepEqual([calls, world.calls[0].chats.length], [["sync"], 5]);
});

chatTest("later messages do not wait for deleted or refused ones", async (world, team) => {
  const { chat, heard } = await world.start({ listens: true });
  await world.whileDisconnected(() => {
    team.fill(4);
    team.state.first_seq = 3;
  });
  world.answers.history = failWith(403);
  team.store("refused");
  team.post("next");
  await world.pass();
  assert.deepEqual([heard, chat.error.status, world.errors.splice(0)], [["3", "4", "next"], 403, ["status 403"]]);
});

chatTest("a client continues from the positions of an earlier one", async (world, team) => {
  team.fill(1);
  const { client } = await world.start();
  await world.stop();
  team.fill(2);
  assert.deepEqual((await world.start({ listens: true, positions: client.positions })).heard, ["2", "3"]);
});

chatTest("a program that resumes gets the chats that have begun meanwhile, and no older ones", async (world, team) => {
  team.fill(2);
  world.group("top").fill(1);
  const options = { listens: true, chatCount: 1 };
  const { positions } = (await world.start(options)).client;
  await world.stop();
  team.fill(2);
  world.group("new").store("new");
  world.group("new").state.read_seq = 1;
  assert.deepEqual((await world.start({ ...options, positions })).heard.sort(), ["3", "4", "new"]);
});

chatTest("the positions of version 0.16 name the chats and the start", async (world, team) => {
  team.fill(2);
  world.group("other").store("old");
  await world.pass();
  const positions = { "2:team": 1, "0:since": Math.floor(Date.now() / 1000) };
  world.group("other").store("new");
  world.group("other").state.read_seq = 2;
  assert.deepEqual((await world.start({ listens: true, start: "unread", positions })).heard.sort(), ["2", "new"]);
});

chatTest("the start is exact, also in the positions", async (world, team) => {
  team.isListed = false;
  const { message_idstr: id } = team.store("old");
  const { client, heard } = await world.start({ listens: true });
  const { positions } = client;
  await world.whileDisconnected(() => {
    team.isListed = true;
    team.store("new", "bob", { message_idstr: `${BigInt(id) + 1n}` });
  });
  assert.deepEqual([heard, (await world.start({ listens: true, positions })).heard], [["new"], ["new"]]);
});

for (const options of [{}, { chatCount: 1 }]) {
  chatTest(`a node without last_id gives a start for the options ${JSON.stringify(options)}`, async (world, team) => {
    world.answers.sync = ({ last_id, ...page }) => page;
    team.fill(2);
    team.isListed = false;
    world.group("pinned").fill(1);
    world.group("top").fill(1);
    const { heard } = await world.start({ listens: true, ...options });
    await world.whileDisconnected(() => {
      team.isListed = true;
      team.fill(2);
      world.group("new").store("new");
    });
    assert.deepEqual(heard.sort(), ["3", "4", "new"]);
  });
}

chatTest("a chat whose id has a colon continues from its position", async (world) => {
  const group = world.group("order:17");
  group.fill(1);
  const { client } = await world.start();
  await world.stop();
  group.fill(2);
  assert.deepEqual((await world.start({ listens: true, positions: client.positions })).heard, ["2", "3"]);
});

chatTest("a bot's positions count only in their own installation", async (world, team) => {
  const restart = async (previous) => {
    const positions = previous?.client.positions;
    await world.stop();
    return world.start({ listens: true, start: "unread", positions });
  };
  team.fill(2);
  const second = await restart(await restart());
  assert.deepEqual(second.heard, []);
  world.installation = "second";
  team.rows = [];
  team.fill(3);
  const third = await restart(second);
  assert.deepEqual(third.heard, ["1", "2", "3"]);
  assert.deepEqual((await restart(third)).heard, []);
});

chatTest("a client that starts with the unread messages finds them on later pages too", async (world, team) => {
  world.pageCount = 1;
  for (const group of [team, world.group("other")]) {
    group.fill(2);
    group.state.read_seq = 1;
  }
  assert.deepEqual((await world.start({ listens: true, start: "unread" })).heard, ["2", "2"]);
  assert.deepEqual(world.calls[0].unread, "all");
});

chatTest("no message falls between a full sync and a later page of the list", async (world, team) => {
  world.pageCount = 1;
  team.store("old");
  world.group("other").store("old");
  world.answers.sync = () => {
    world.answers = {};
    team.fill(2);
  };
  assert.deepEqual((await world.start({ listens: true })).heard, ["2", "3"]);
});

chatTest("an old chat that returns to a limited list does not deliver its read messages", async (world, team) => {
  team.fill(3);
  team.state.read_seq = 3;
  await world.pass(100_000);
  world.group("other").fill(1);
  const { client, heard } = await world.start({ listens: true, chatCount: 1 });
  const release = world.hold("history");
  await world.whileDisconnected(() => [team.store("new"), team.store("newer")]);
  assert.deepEqual(client.positions["2:team"], undefined);
  await release();
  assert.deepEqual([heard, client.positions["2:team"]], [["new", "newer"], 5]);
});

chatTest("after a restore, new messages with used seqs are delivered", async (world, team) => {
  team.fill(3);
  const { chat, heard } = await world.start({ listens: true });
  await world.whileDisconnected(() => {
    team.rows.length = 1;
  });
  team.post("new");
  await world.pass();
  assert.deepEqual([heard, textsOf(chat)], [["new"], ["1", "new"]]);
});

chatTest("a reply waits for its original, unless that cannot be read", async (world, team) => {
  const [one, two] = team.fill(3);
  const { client } = await world.start();
  const quotes = [];
  client.on("message", ({ reply }) => quotes.push([reply.state, reply.text]));
  team.post(quoteOf(one, "forged"));
  await world.pass(0);
  assert.deepEqual(quotes, [["found", "1"]]);
  world.answers.messages = failWith(500);
  team.post(quoteOf(two, "forged"));
  await world.pass();
  assert.deepEqual([quotes[1], world.errors.splice(0)], [["loading", ""], ["status 500"]]);
});

chatTest("a message that is not stored is delivered, but not shown", async (world, team) => {
  const { chat, heard } = await world.start({ listens: true });
  team.post("passing", "bob", { message_seq: 0 });
  await world.pass();
  assert.deepEqual([heard, textsOf(chat)], [["passing"], []]);
});

chatTest("an own message that a read finds before its acknowledgement shows once", async (world, team) => {
  const { chat, heard } = await world.start({ listens: true });
  const release = world.hold("send");
  void chat.send("mine");
  await world.pass(0);
  team.post("yours");
  await world.pass();
  await release();
  assert.deepEqual([textsOf(chat), heard], [["mine", "yours"], ["yours"]]);
});

chatTest("a user is typing until their message comes, or for six seconds", async (world, team) => {
  const { chat } = await world.start();
  for (const uid of ["ann", "bob", "cat"]) {
    team.post({ cmd: "typing" }, uid, { header: { sync_once: 1 }, message_seq: 0 });
  }
  team.rows = [];
  await world.pass();
  assert.deepEqual(chat.typing, ["bob", "cat"]);
  team.post("done");
  await world.pass();
  assert.deepEqual(chat.typing, ["cat"]);
  await world.pass();
  assert.deepEqual(chat.typing, []);
});

chatTest("a live room begins with its first push, and catches up without an entry", async (world, team) => {
  team.isListed = false;
  team.fields.channel_type = 9;
  team.fill(2);
  const { client, heard } = await world.start({ listens: true });
  assert.deepEqual(await world.callsOf(() => team.post("live")), []);
  await world.whileDisconnected(() => team.fill(60));
  assert.deepEqual([heard.slice(0, 2), heard.length, idsOf(client), client.unread], [["live", "4"], 61, ["team"], 61]);
  await world.whileDisconnected(() => {
    team.rows.length = 1;
  });
  team.post("after a restore");
  await world.pass();
  assert.deepEqual(heard.at(-1), "after a restore");
});

chatTest("a command in the history is delivered as a command, and is not shown", async (world, team) => {
  const { client, chat, heard } = await world.start({ listens: true });
  const names = [];
  client.on("command", ({ content }) => names.push(content.cmd));
  await world.whileDisconnected(() => team.store({ cmd: "ring" }, "bob", { header: { sync_once: 1 } }));
  assert.deepEqual([names, heard, textsOf(chat)], [["ring"], [], []]);
});

chatTest("the system's command unreadClear makes the chat read its badge", async (world, team) => {
  team.fill(1);
  const { chat } = await world.start();
  team.state.read_seq = 1;
  world.group("commands").post({ cmd: "unreadClear", param: team.fields }, "____system", { header: { sync_once: 1 } });
  await world.pass();
  assert.deepEqual(chat.unread, 0);
});

chatTest("a block does not hide a chat of two", async (world, team) => {
  world.blocked = ["bob"];
  team.fields.channel_type = 1;
  const { heard } = await world.start({ listens: true });
  team.post("earlier");
  await world.pass();
  assert.deepEqual(heard, ["earlier"]);
});

chatTest("a chat that is opened before its entry has come still delivers all its messages", async (world) => {
  const { client, heard } = await world.start({ listens: true });
  world.group("new").fill(2);
  client.chat("new", GROUP).subscribe(() => {});
  await world.pass();
  assert.deepEqual(heard, ["1", "2"]);
});

chatTest("a push that overtakes the first sync after a stored start is delivered", async (world, team) => {
  team.fill(1);
  await world.reload();
  await world.stop();
  team.store("old");
  const row = team.store("live");
  const release = world.hold("sync");
  const { heard } = await world.reload({ isOpen: false, listens: true });
  team.push(row);
  await release();
  assert.deepEqual(heard, ["live"]);
});

chatTest("each command of a user who keeps typing counts for six seconds", async (world, team) => {
  const { chat } = await world.start();
  for (let count = 0; count < 2; count++) {
    team.post({ cmd: "typing" }, "bob", { header: { sync_once: 1 }, message_seq: 0 });
    team.rows = [];
    await world.pass(4_000);
    assert.deepEqual(chat.typing, ["bob"]);
  }
});

chatTest("over a thousand pushed commands do not repeat when the history has them too", async (world, team) => {
  const { client, heard } = await world.start({ listens: true });
  let count = 0;
  client.on("command", () => count++);
  for (let index = 0; index < 1_010; index++) {
    team.post({ cmd: "move" }, "bob", { header: { sync_once: 1 } });
  }
  team.post("bye");
  await world.pass();
  assert.deepEqual([count, heard], [1_010, ["bye"]]);
});

chatTest("a bot that lists only unread chats gets the messages of those beyond its number of chats", async (world) => {
  const ids = ["a", "b", "c"];
  for (const id of ids) {
    world.group(id).store(id);
  }
  const { heard } = await world.start({ listens: true, start: "unread", unreadOnly: true, chatCount: 1 });
  assert.deepEqual([heard.sort(), world.errors], [ids, []]);
});
