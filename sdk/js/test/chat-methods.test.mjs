/** What the methods of a chat send to the server, and what they make of its answers. */
import assert from "node:assert/strict";
import { chatTest, quoteOf } from "./chat-world.mjs";

chatTest("only with quoteCopy, a reply has a copy of the present text of its original", async (world, team) => {
  const row = team.store("old");
  for (const [quoteCopy, copy] of [
    [true, "new"],
    [undefined, undefined],
  ]) {
    const { chat } = await world.start({ isOpen: true, quoteCopy });
    const [replyTo] = chat.messages;
    team.edit(row, "new");
    await world.pass();
    await chat.send("yes", { replyTo });
    const { reply } = chat.lastMessage.content;
    assert.deepEqual([reply.message_seq, reply.payload?.content], [1, copy]);
  }
});

chatTest("typing is sent at most once in three seconds, and again after a message", async (world) => {
  const { chat } = await world.start();
  const sent = [];
  world.answers.send = (_, { header }) => void sent.push(header.noPersist ? "typing" : "text");
  chat.sendTyping();
  chat.sendTyping();
  await chat.send("hi");
  chat.sendTyping();
  await world.pass();
  assert.deepEqual(sent, ["typing", "text", "typing"]);
});

chatTest(
  "an edit names the version and epoch that the user saw, and keeps its id when it is repeated",
  async (world, team) => {
    team.edit(team.store("old", "ann"), "seen");
    world.epoch = "7";
    const { chat } = await world.start({ isOpen: true });
    const [seen] = chat.messages;
    for (const text of ["a", "a", "b"]) {
      await chat.edit(seen, text);
    }
    const [first, again, other] = world.calls.filter((each) => each.name === "edit");
    assert.deepEqual([first.version, first.epoch, again.request_id], ["1", "7", first.request_id]);
    assert.notEqual(other.request_id, first.request_id);
    await assert.rejects(chat.recall({ messageId: "" }), TypeError);
  },
);

chatTest("a refused change shows that its message is locked", async (world, team) => {
  team.fill(2, "ann");
  const { chat } = await world.start({ isOpen: true });
  world.answers.recall = () => Promise.reject({ code: 403, data: { code: "message_locked" } });
  await assert.rejects(chat.recall(chat.messages[1]));
  assert.deepEqual(
    chat.messages.map((each) => chat.mayRecall(each)),
    [true, false],
  );
});

chatTest("own pins show at once and in order, and an own change is read without its hint", async (world, team) => {
  const [one, two] = team.fill(2);
  team.pin(two);
  const { chat } = await world.start({ isOpen: true });
  world.answers.pin = () => world.silently(() => team.pin(one));
  const pinned = chat.pin(chat.messages[0]);
  const pinTexts = () => chat.pins.map((each) => each.text);
  assert.deepEqual(pinTexts(), ["1", "2"]);
  await pinned;
  assert.deepEqual(pinTexts(), ["1", "2"]);
  void chat.unpin(chat.messages[1]);
  assert.deepEqual(pinTexts(), ["1"]);
  await world.pass();
});

chatTest("a read mark has the epoch, covers only delivered messages, and never goes back", async (world, team) => {
  team.fill(2);
  world.epoch = "7";
  const { chat } = await world.start({ isOpen: true });
  team.store("lost");
  team.post("held");
  await world.pass(0);
  const marks = [chat.markRead(), chat.markRead({ messageSeq: 1 })];
  assert.deepEqual(chat.unread, 0);
  await Promise.all(marks);
  const { seq, epoch } = world.calls.findLast((each) => each.name === "read");
  assert.deepEqual([seq, epoch], [2, "7"]);
});

chatTest("the lists of a moderator have their cursors", async (world, team) => {
  const rows = team.fill(3);
  const { chat } = await world.start();
  world.answers.reports = (_, { below = 4 }) => ({
    reports: [{ message: rows[below - 2], count: 5 }],
    more: below > 3,
  });
  world.answers.mutes = () => ({ mutes: [{ uid: "bob", until: 0, by_operator: true }], next: "bob" });
  const { reports, next } = await chat.reportedMessages((await chat.reportedMessages()).next);
  assert.deepEqual([reports[0].message.text, reports[0].count, next], ["2", 5, ""]);
  assert.deepEqual(await chat.mutedMembers(), {
    mutes: [{ uid: "bob", until: Infinity, isByOperator: true }],
    next: "bob",
  });
});

chatTest(
  "fetched replies have their originals, and all forwarded reads hide a deleted chat's messages",
  async (world, team) => {
    team.store(quoteOf(team.store("real"), "forged"));
    const calls = [];
    const backend = async (name, body) => {
      calls.push(body);
      return name === "session" ? { url: "ws://test", uid: "ann", calls: ["sync"] } : world.answer(name, body);
    };
    const { chat } = await world.start({ isOpen: true, backend });
    assert.deepEqual((await chat.fetchMessages([2]))[0].reply.text, "real");
    assert.deepEqual([...new Set(calls.filter((each) => each.channel_id).map((each) => each.hide_deleted))], [1]);
  },
);

chatTest("a chat stays open until its last subscriber has left", async (world, team) => {
  const { chat, close } = await world.start({ isOpen: true });
  const closeOther = chat.subscribe(() => {});
  close();
  close();
  assert.deepEqual(await world.callsOf(() => team.hint("message_reacted")), ["changes"]);
  closeOther();
  assert.deepEqual(await world.callsOf(() => team.hint("message_reacted")), []);
});

chatTest("content that lacks an await is neither sent nor used for an edit", async (world) => {
  const { chat } = await world.start({ isOpen: true });
  await chat.send("hi");
  await assert.rejects(chat.send(Promise.resolve("new")), /await it/);
  await assert.rejects(chat.edit(chat.lastMessage, Promise.resolve("new")), /await it/);
});
