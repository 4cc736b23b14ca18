/**
 * A bot that answers several questions concurrently, and answers each once, even if it crashes.
 *
 * docs/javascript.md explains how to run it. Replace `think` with your own code.
 */
import { existsSync, readFileSync, renameSync, writeFileSync } from "node:fs";
import { setTimeout as sleep } from "node:timers/promises";
import { Refused, WukongClient } from "wukong-im-client";
import { signToken } from "wukong-im-client/backend";

const { WUKONG_WS = "ws://127.0.0.1:5200", WUKONG_SECRET } = process.env;
const [uid = "echo", file = "positions.json"] = process.argv.slice(2);
const CONCURRENT_LIMIT_COUNT = 20;
const SAVE_INTERVAL_MS = 1_000;

/** Returns the answer to a question. If it throws, the bot exits, and its next run gets the question again. */
async function think(question) {
  await sleep(500);
  return `you wrote: ${question.text}`;
}

let saved = existsSync(file) ? JSON.parse(readFileSync(file, "utf8")) : {};
const bot = new WukongClient({
  url: WUKONG_WS.split(","),
  uid,
  token: () => signToken(WUKONG_SECRET, uid),
  start: "unread",
  positions: saved,
});
const waiting = [];
const running = new Set();

const toPositionKey = (message) => `${message.channelType}:${message.channelId}`;

/** Saves the positions. They include unanswered questions, so each chat is set back to before its first one. */
function save() {
  saved = bot.positions;
  for (const question of [...running, ...waiting]) {
    const key = toPositionKey(question);
    saved[key] = Math.min(saved[key] ?? Infinity, question.messageSeq - 1);
  }
  // Renaming replaces the file in one step, so a crash can't leave half of it.
  writeFileSync(`${file}.new`, JSON.stringify(saved), { flush: true });
  renameSync(`${file}.new`, file);
}

async function answer(question) {
  const text = await think(question);
  // An answer marks its whole chat as read, after which only a saved position finds the other questions.
  if (!(toPositionKey(question) in saved)) {
    save();
  }
  try {
    // If the next run repeats this answer with the same text and number, the server doesn't store it again.
    await bot.chat(question.channelId, question.channelType).send(text, { clientMsgNo: `re-${question.messageId}` });
  } catch (error) {
    // Only a rejection by the server is final, as when the user has blocked the bot.
    if (!(error instanceof Refused && error.code > 0)) {
      throw error;
    }
    console.error(`the answer to ${question.fromUid} was rejected: ${error.message}`);
  }
}

async function answerWaiting() {
  while (waiting.length > 0 && running.size < CONCURRENT_LIMIT_COUNT) {
    const question = waiting.shift();
    running.add(question);
    await answer(question);
    running.delete(question);
  }
}

bot.on("message", (message) => {
  // A message that was edited or streamed after the bot left its chat has the type 0.
  const hasContent = !message.isRemoved && message.content?.type !== 0;
  // A bot that resumes also receives its earlier answers. Messages that aren't stored have no position.
  if (message.fromUid !== uid && message.messageSeq > 0 && hasContent) {
    waiting.push(message);
    void answerWaiting();
  }
});
bot.on("state", ({ state, reason }) => console.log(reason ? `${state}: ${reason}` : state));
bot.on("error", (error) => console.error(error.message));
bot.start();
setInterval(save, SAVE_INTERVAL_MS).unref();
