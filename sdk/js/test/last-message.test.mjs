/** Which message is a chat's preview, and gives its place in the list, while an own one waits or has failed. */
import assert from "node:assert/strict";
import { idsOf } from "./chat-world.mjs";
import { never, OPTIONS, outboxTest } from "./outbox-world.mjs";

const MUTED = { code: 25 };

async function sendRefused(world, chat, text) {
  world.rewrite = () => {
    throw MUTED;
  };
  chat.send(text);
  await world.pass(0);
  world.rewrite = (json) => json;
  assert.deepEqual([chat.lastMessage.text, chat.lastMessage.state], [text, "failed"]);
}

outboxTest("a later message replaces a failed one in the list, also after a reload", async (test) => {
  const { world, team, client, chat } = test;
  await sendRefused(world, chat, "refused");
  await world.pass(5_000);
  world.group("other").post("hello");
  await world.pass(5_000);
  assert.deepEqual([idsOf(client), chat.lastMessage.text], [["other", "team"], "refused"]);
  team.post("later");
  await world.pass();
  assert.deepEqual([idsOf(client), chat.lastMessage.text], [["team", "other"], "later"]);
  const reloaded = await world.reload(OPTIONS);
  assert.deepEqual([idsOf(reloaded.client), reloaded.chat.lastMessage.text], [["team", "other"], "later"]);
  assert.equal(reloaded.chat.messages.at(-1).text, "refused");
});

outboxTest("within one second, the order of events decides", async ({ world, team, chat }) => {
  team.post("before");
  await world.pass(0);
  await sendRefused(world, chat, "refused");
  team.post("after");
  await world.pass(0);
  assert.equal(chat.lastMessage.text, "after");
  await sendRefused(world, chat, "refused again");
  await chat.send("accepted");
  assert.equal(chat.lastMessage.text, "accepted");
});

outboxTest("an older message that the client had missed does not replace it", async ({ world, team, client, chat }) => {
  team.store("missed");
  await world.pass();
  await sendRefused(world, chat, "refused");
  await client.refresh();
  assert.deepEqual([chat.messages.length, chat.lastMessage.text], [3, "refused"]);
});

outboxTest("after a restore, a later message with a seq that was seen replaces it", async ({ world, team, chat }) => {
  await sendRefused(world, chat, "refused");
  await world.whileDisconnected(() => {
    world.epoch = "1";
    team.rows = [];
    team.store("later");
  });
  assert.equal(chat.lastMessage.text, "later");
});

outboxTest(
  "a slow upload is the last message until another member writes",
  async ({ world, team, chat }) => {
    chat.send("before");
    chat.sendFile(new File(["bytes"], "a.txt"));
    await world.pass();
    assert.deepEqual([team.rows.length, chat.lastMessage.content.name], [2, "a.txt"]);
    team.post("later");
    await world.pass();
    assert.equal(chat.lastMessage.text, "later");
  },
  { upload: never },
);
