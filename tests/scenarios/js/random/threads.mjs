/** The choice of threads. Steps take a thread in the place of its chat, so that each feature also runs in threads. */
import { Dice } from "./dice.mjs";
import { OWNS_SERVER } from "./environment.mjs";
import { ledger } from "./ledger.mjs";
import { addThread, LIVE_ROOM, threadsOf } from "./world.mjs";

const { SEED, WITHOUT = "" } = process.env;
const drawShare = () => (OWNS_SERVER ? new Dice(`${SEED} threads`).pick([0, 0.2, 0.4, 0.6]) : 0.3);
const STEPS_SHARE = WITHOUT.split(",").includes("threads") ? 0 : drawShare();
const NEW_THREAD_PROBABILITY = 0.1;
const ROOTS_COUNT = 4;

/** Returns a user's chat, or in a share of the steps one of its last two threads. A new one has no reply yet. */
export async function chooseChatOrThread(dice, chat, uid) {
  if (chat === LIVE_ROOM || !dice.chance(STEPS_SHARE)) {
    return chat;
  }
  const thread = dice.pick(threadsOf(uid, [chat]).slice(-2));
  if (thread && !dice.chance(NEW_THREAD_PROBABILITY)) {
    return thread;
  }
  const root = dice.pick((await ledger.readChannel(chat, uid)).slice(-ROOTS_COUNT));
  return root ? addThread(chat, uid, root.message_idstr) : chat;
}
