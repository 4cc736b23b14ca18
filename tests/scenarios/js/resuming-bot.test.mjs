/** The example resuming_bot.mjs, which is killed while it handles several questions. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { api, until } from "./setup.mjs";
import { person, post } from "./ways.mjs";

const BOT = "resuming-bot";

async function readAnswers(uid, channel = person(BOT)) {
  const { messages } = await api.channelMessagesync({ ...channel, login_uid: uid, limit: 100 });
  return messages.filter((row) => row.from_uid === BOT).map((row) => row.payload.content.replace("you wrote: ", ""));
}

async function ask(uid, ...questions) {
  for (const question of questions) {
    await post(person(BOT), uid, question);
  }
}

test("a bot that is killed among its questions answers each of them once", async (context) => {
  const start = (script) => {
    const bot = spawn(process.execPath, [script, BOT], { stdio: ["ignore", "ignore", "inherit"] });
    context.after(() => bot.kill());
    return bot;
  };
  const readPosition = (uid) => JSON.parse(readFileSync("positions.json", "utf8"))[`1:${uid}`];
  const source = readFileSync("resuming_bot.mjs", "utf8");
  writeFileSync("stuck_bot.mjs", source.replace("sleep(500)", 'sleep(question.text === "hard" ? 1e6 : 0)'));
  await ask("early", "hard", "easy");
  const stuck = start("stuck_bot.mjs");
  await until(async () => (await readAnswers("early")).length > 0);
  await ask("live", "first", "hard", "easy");
  const root = await post(person(BOT), "threaded", "root");
  const thread = {
    channel_id: `t1/1/${root.message_idstr}/${Buffer.from(BOT).toString("base64url")}`,
    channel_type: 13,
  };
  await post(thread, "threaded", "hard");
  await post(thread, "threaded", "easy");
  await until(async () => (await readAnswers("threaded", thread)).length === 1);
  await until(async () => (await readAnswers("live")).length === 2 && readPosition("live") > 0);
  stuck.kill("SIGKILL");
  await once(stuck, "exit");
  assert.deepEqual(await readAnswers("early"), ["easy"]);
  await ask("late", "hard");

  start("resuming_bot.mjs");
  const expected = { early: ["easy", "hard"], live: ["easy", "first", "hard"], late: ["hard"] };
  for (const [uid, answers] of Object.entries(expected)) {
    await until(() => readPosition(uid) >= 2 * answers.length);
    assert.deepEqual((await readAnswers(uid)).sort(), answers);
  }
  await until(async () => (await readAnswers("threaded", thread)).length > 1);
  assert.deepEqual(await readAnswers("threaded", thread), ["easy", "hard"]);
});
