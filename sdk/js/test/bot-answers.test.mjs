/** What a chat and the elements show of bots: their messages, their unfinished answers, and stopping those. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { chooseAnswers, listTypists } from "../src/elements/answer-lines.js";
import { chatTest } from "./chat-world.mjs";

const describe = (answers) => answers.map(({ botUid, questionId, state }) => `${botUid} ${questionId} ${state}`);

function show(world, state, fields = {}) {
  const answer = { bot_uid: "bot", message_id: "1", state, is_asker: true };
  world.pushEvent("answer_state", { ...world.group("team").fields, ...answer, ...fields });
  return world.pass(0);
}

async function startWithGrant(world, options) {
  const device = await world.start(options);
  world.pushEvent("message_updates.ready", { enabled: true, calls: ["sync", "blocked", "stop_answer"] });
  await world.pass();
  return device;
}

chatTest("only the server marks a message as a bot's, in pushes, the history and previews", async (world, team) => {
  team.store({ type: 1, content: "forged", bot: 1, isBot: true });
  team.store("stored", "bot", { bot: 1 });
  assert.equal((await world.start()).chat.lastMessage.isBot, true);
  const { chat } = await world.reload({ isOpen: true, storageBytes: 3_000_000 });
  const { message_idstr: messageId, message_seq: messageSeq, payload, timestamp } = team.store("pushed", "bot");
  const pushed = { messageId, messageSeq, payload, timestamp, channelId: "team", channelType: 2, fromUid: "bot" };
  world.notify("recv", { ...pushed, isBot: true });
  await world.pass(0);
  assert.deepEqual(
    chat.messages.map((each) => each.isBot),
    [undefined, true, true],
  );
});

chatTest("a bot's cancelled stream is stopped until it is recalled, and other ends are errors", async (world, team) => {
  const ending = (status) => ({ event_meta: { completed: true, events: [{ event_key: "main", status }] } });
  const stopped = team.store("half", "bot", { bot: 1, ...ending("cancelled") });
  team.store("half", "bot", { bot: 1, ...ending("error") });
  team.store("half", "bob", ending("cancelled"));
  const { chat } = await world.start({ isOpen: true });
  assert.deepEqual(
    chat.messages.map((each) => [each.isStopped, each.streamError]),
    [
      [true, undefined],
      [undefined, "error"],
      [undefined, "cancelled"],
    ],
  );
  team.change(stopped, { revoke: 1, event_meta: undefined });
  await world.pass();
  assert.deepEqual([chat.messages[0].isRemoved, chat.messages[0].isStopped], [true, undefined]);
});

chatTest("an answer follows the server's states, and its bot counts as typing while it thinks", async (world) => {
  const { chat, client } = await startWithGrant(world);
  client.on("stream", () => assert.fail("a state is no part of a stream"));
  for (const state of ["thinking", "failed", "thinking", "writing"]) {
    await show(world, state);
    assert.deepEqual(chat.pendingAnswers, [{ botUid: "bot", questionId: "1", mayStop: true, state }]);
    assert.deepEqual(chat.typing, state === "thinking" ? ["bot"] : []);
  }
  await show(world, "ended");
  assert.deepEqual(chat.pendingAnswers, []);
});

chatTest("a repeated state changes nothing, and one that is not repeated ends after 6 seconds", async (world) => {
  const { chat } = await world.start();
  await show(world, "thinking");
  const { pendingAnswers, typing } = chat;
  await world.pass(5_000);
  await show(world, "thinking");
  await world.pass(5_000);
  assert.ok(chat.pendingAnswers === pendingAnswers && chat.typing === typing);
  await world.pass(1_500);
  assert.deepEqual([chat.pendingAnswers, chat.typing], [[], []]);
});

chatTest("only the asker may stop, and only with the grant", async (world) => {
  const without = await world.start();
  await show(world, "thinking");
  assert.equal(without.chat.pendingAnswers[0].mayStop, false);
  const { chat } = await startWithGrant(world);
  await show(world, "thinking", { is_asker: false });
  assert.equal(chat.pendingAnswers[0].mayStop, false);
});

chatTest("a stop names the question and the bot, and ends only that answer", async (world, team) => {
  team.answers.stop_answer = () => ({ status: 200 });
  const { chat } = await startWithGrant(world);
  await show(world, "writing");
  await show(world, "thinking", { bot_uid: "parrot" });
  await show(world, "failed", { message_id: "2" });
  await world.callsOf(() => void chat.stopAnswer(chat.pendingAnswers[0]));
  assert.deepEqual(world.calls, [{ name: "stop_answer", ...team.fields, message_id: "1", bot_uid: "bot" }]);
  assert.deepEqual(describe(chat.pendingAnswers), ["parrot 1 thinking", "bot 2 failed"]);
});

chatTest("a blocked bot and a stream's event of the same type show no answer", async (world) => {
  world.blocked = ["bot"];
  const { chat } = await world.start();
  await show(world, "thinking");
  await show(world, "thinking", { bot_uid: undefined });
  assert.deepEqual([chat.pendingAnswers, chat.typing], [[], []]);
});

chatTest("a chat keeps 20 answers, and makes room for the user's own", async (world) => {
  const { chat } = await startWithGrant(world);
  for (let id = 1; id <= 25; id++) {
    await show(world, "failed", { message_id: `${id}`, is_asker: id === 23 });
  }
  const ids = chat.pendingAnswers.map((each) => Number(each.questionId));
  assert.deepEqual([ids.length, ids[0], ids.at(-2), ids.at(-1)], [20, 2, 20, 23]);
});

const answer = (botUid, questionId, state, mayStop = false) => ({ botUid, questionId, state, mayStop });

test("each bot gets one line: the user's own answer first, and work before a failure", () => {
  const answers = Object.freeze([
    answer("a", "1", "failed"),
    answer("a", "2", "thinking"),
    answer("b", "2", "thinking"),
    answer("b", "3", "failed", true),
    answer("c", "3", "failed", true),
    answer("c", "4", "writing", true),
    answer("d", "2", "failed"),
  ]);
  assert.deepEqual(describe(chooseAnswers(answers)), ["c 4 writing", "b 3 failed", "a 2 thinking"]);
});

test("a streamed answer that the user cannot stop has no line", () => {
  assert.deepEqual(chooseAnswers([answer("a", "1", "writing")]), []);
});

test("a thinking bot is not also named as typing", () => {
  assert.deepEqual(listTypists({ typing: ["bob", "a"], pendingAnswers: [answer("a", "1", "thinking")] }), ["bob"]);
});
