/** Answers that overtake each other, arrive together, or are on their way while the chat changes. */
import assert from "node:assert/strict";
import { chatTest, failWith, textsOf } from "./chat-world.mjs";

chatTest("a first page that a later entry overtakes leaves no gap", async (world, team) => {
  team.fill(3);
  let answerSync;
  const isSyncDue = new Promise((resolve) => {
    answerSync = resolve;
  });
  world.answers.sync = (_, body) => isSyncDue.then(() => world.answer("sync", body));
  const release = world.hold("history");
  const { chat } = await world.start();
  chat.subscribe(() => {});
  await world.pass(0);
  team.fill(2);
  answerSync();
  await world.pass(0);
  await release();
  assert.deepEqual(textsOf(chat), ["1", "2", "3", "4", "5"]);
});

chatTest("a page from before an edit is dropped if it arrives together with the new entry", async (world, team) => {
  const [first] = team.fill(2);
  const releasePage = world.hold("history");
  const { chat } = await world.start({ storage: world.storage });
  const releaseEntry = world.hold("sync");
  team.edit(first, "edited");
  await world.pass();
  await Promise.all([releasePage(), releaseEntry()]);
  assert.notEqual(textsOf(chat)[0], "1");
});

chatTest("a first page is read again if it arrives together with a new epoch", async (world, team) => {
  team.fill(3);
  const { client, chat } = await world.start();
  const [releasePage, releaseEntry] = [world.hold("history"), world.hold("sync")];
  world.epoch = "1";
  chat.subscribe(() => {});
  void client.refresh();
  await world.pass();
  await Promise.all([releasePage(0), releaseEntry()]);
  assert.deepEqual(textsOf(chat), ["1", "2", "3"]);
});

chatTest("a chat that is opened during its preload reads what has changed since the request", async (world, team) => {
  const [first] = team.fill(2);
  const release = world.hold("history");
  const { chat } = await world.start({ storage: world.storage });
  team.react(first, "bob", "x");
  await world.pass();
  chat.subscribe(() => {});
  await release();
  assert.deepEqual(chat.messages[0].reactions, [{ uid: "bob", emoji: "x" }]);
});

chatTest("an edit removes a mention whose entry is still on its way", async (world, team) => {
  team.fill(1);
  team.state.read_seq = 1;
  const { client, chat } = await world.start({ isOpen: true });
  const row = team.store("@ann");
  team.state.mention_seq = row.message_seq;
  const release = world.hold("sync");
  void client.refresh();
  await world.pass();
  delete team.state.mention_seq;
  team.edit(row, "nobody");
  await world.pass();
  await release();
  assert.equal(chat.isMentioned, false);
});

chatTest("a refusal that a restore overtakes does not skip to the last seq from before it", async (world, team) => {
  const [first] = team.fill(10);
  const { client, chat } = await world.start({ isOpen: true });
  let refuse;
  world.answers.changes = () =>
    new Promise((resolve) => {
      refuse = resolve;
    }).then(failWith(403));
  team.react(first, "bob", "x");
  await world.pass();
  delete world.answers.changes;
  world.epoch = "1";
  team.rows.length = 1;
  void client.refresh();
  await world.pass();
  const release = world.hold("history");
  refuse();
  await world.pass();
  assert.equal(chat.unread, 1);
  assert.equal(world.errors.splice(0).length, 1);
  await release();
});

chatTest("a first page without read counts gets them if the chat's entry overtakes it", async (world, team) => {
  team.fill(1, "ann");
  team.isListed = false;
  const release = world.hold("history");
  await world.start({ isOpen: true });
  world.calls = [];
  team.isListed = true;
  team.hint("chat_changed");
  await world.pass();
  await release();
  assert.ok(world.calls.some(({ name, counts }) => name === "changes" && counts));
});
