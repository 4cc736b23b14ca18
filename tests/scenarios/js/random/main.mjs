/**
 * The random test of the client: rounds of random steps, each followed by a sync with checks.
 * SEED chooses the devices and the steps, and in virtual time also their timing. docs/design/js-client.md describes the test.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { ApiError } from "wukong-im-client/backend";
import { Device } from "./device.mjs";
import { DEVICE_STEPS } from "./device-steps.mjs";
import { Dice } from "./dice.mjs";
import { hashTraffic, input, OWNS_SERVER, startHook } from "./environment.mjs";
import { ledger } from "./ledger.mjs";
import { drawSize, LIMITS } from "./limits.mjs";
import { log } from "./log.mjs";
import { OPERATOR_STEPS } from "./operator-steps.mjs";
import { ChromiumPlatform, ContextPlatform, closeBrowser, MiniProgramPlatform } from "./platforms.mjs";
import { BACK_END_STEPS, writeDuringOutage } from "./server-steps.mjs";
import { checkWholeHistory, syncAndCheck } from "./sync.mjs";
import { chooseChatOrThread } from "./threads.mjs";
import { allChatsOf, chatsOf, createGroups, USERS, withThreads } from "./world.mjs";

const { SEED, WITHOUT = "" } = process.env;
const ROUNDS_COUNT = 5;
const ROUND_STEPS_COUNT = 50;
const FAILOVER_STEPS_LIMIT_COUNT = 600;
const FAILOVER_PAUSE_MS = 30;
/** An update of the app gives a page other options than those with which the storage was written. */
const UPDATE_PROBABILITY = 0.25;
const RUN_LIMIT_MS = 270_000;

let stepsCount = 0;

function drawSettings(dice) {
  const isForwarded = dice.chance(0.25);
  const options = {
    pageCount: drawSize(dice),
    // The build for WeChat keeps its limits, so it would correct the unread count of a short list only after 30 seconds.
    chatCount: OWNS_SERVER && !process.env.MINI_PROGRAM && dice.chance(0.5) ? drawSize(dice) : undefined,
    previewBytes: dice.pick([20, undefined]),
    keepFailed: dice.chance(0.7),
    quoteCopy: dice.chance(0.5),
  };
  const uses = { isListening: dice.chance(0.7), listsThreads: dice.chance(0.6) };
  return { options, isForwarded, ...uses, firstNode: dice.below(3), hasStorage: true };
}

function createDevice(uid, index) {
  const dice = new Dice(`${SEED} device ${index}`);
  const settings = drawSettings(dice);
  const isBrowser = "WUKONG_BROWSER" in process.env && uid === USERS[0];
  const Platform = process.env.MINI_PROGRAM ? MiniProgramPlatform : ContextPlatform;
  const delayMs = dice.pick([0, 1, 5, 25]);
  const platform = isBrowser ? new ChromiumPlatform() : new Platform({ delayMs });
  log.push(`${uid}${index}: ${platform.constructor.name}, whose storage takes ${delayMs} ms`);
  return new Device(`${uid}${index}`, uid, settings, platform);
}

/**
 * Returns the steps of this seed, each as often as its weight says. A seed leaves out some subjects and stresses
 * others, because in an even mix one step often repairs what another has broken.
 */
function chooseSteps() {
  const subjects = { ...DEVICE_STEPS, ...BACK_END_STEPS, ...(OWNS_SERVER && OPERATOR_STEPS) };
  return Object.entries(subjects).flatMap(([subject, steps]) => {
    const factor = OWNS_SERVER ? new Dice(`${SEED} ${subject}`).pick([0, 10, 10, 30]) : 10;
    const needsPage = subject in DEVICE_STEPS;
    return Object.entries(steps).flatMap(([name, [weight, run]]) =>
      Array(weight * factor).fill({ subject, name, run, needsPage }),
    );
  });
}

async function startPage(device, dice) {
  const openChats = withThreads(device.uid, chatsOf(device.uid)).filter(() => dice.chance(0.4));
  if (dice.chance(UPDATE_PROBABILITY)) {
    device.settings = drawSettings(dice);
  }
  log.push(`${device.name} starts a page with [${openChats}] and ${JSON.stringify(device.settings)}`);
  // In a cluster, a node that lags may push a message from before the login.
  const checksStart = OWNS_SERVER && device.isListening;
  await device.start(openChats, checksStart ? await ledger.readLastIds(device.uid, allChatsOf(device.uid)) : undefined);
}

/** busyIndex: half of a round's steps concern this chat, so that they meet. */
async function takeStep(busyIndex) {
  const number = ++stepsCount;
  // With dice of its own, a step whose choices depend on timing does not change the later steps.
  const dice = new Dice(`${SEED} step ${number}`);
  const { subject, name, run, needsPage } = dice.pick(steps);
  const device = dice.pick(devices);
  const home = dice.chance(0.5) ? chatsOf(device.uid)[busyIndex] : dice.pick(chatsOf(device.uid));
  await sleep(dice.pick([0, 0, 5, 30]));
  if (WITHOUT.split(",").includes(subject)) {
    return;
  }
  if (needsPage && !device.page) {
    return dice.chance(0.5) && startPage(device, dice);
  }
  const line = log.push(`${number}. ${device.name} ${name}`) - 1;
  try {
    const chat = await chooseChatOrThread(dice, home, device.uid);
    log[line] += ` in ${chat}`;
    const choices = await run({ dice, number, device, devices, chat });
    log[line] += choices == null ? "" : ` ${JSON.stringify(choices)}`;
  } catch (error) {
    if (!(error instanceof ApiError)) {
      throw error;
    }
    log[line] += ` is refused: ${error.message}`;
  }
}

/** A device without a page may stay away, and then has more to catch up on. */
async function sync(dice, returnProbability) {
  for (const device of devices.filter((each) => !each.page && dice.chance(returnProbability))) {
    await startPage(device, dice);
  }
  log.push("sync");
  await syncAndCheck(devices.filter((each) => each.page));
}

async function actWhileNodesAreKilled() {
  let isKilling = true;
  input.on("close", () => {
    isKilling = false;
  });
  console.log("ready");
  while (isKilling) {
    if (stepsCount < FAILOVER_STEPS_LIMIT_COUNT) {
      await takeStep(0);
    }
    await sleep(FAILOVER_PAUSE_MS);
  }
}

async function run() {
  const dice = new Dice(SEED);
  log.push(`limits: ${JSON.stringify(LIMITS)}`);
  await createGroups(dice);
  await sync(dice, 1);
  await (OWNS_SERVER ? startHook() : actWhileNodesAreKilled());
  for (let round = 1; round <= ROUNDS_COUNT; round++) {
    const busyIndex = dice.below(chatsOf(USERS[0]).length);
    if (OWNS_SERVER && round % 2 === 0) {
      log.push(`outage: ${await writeDuringOutage(new Dice(`${SEED} outage ${round}`), devices)}`);
    }
    for (let count = 0; count < ROUND_STEPS_COUNT; count++) {
      await takeStep(busyIndex);
    }
    await sync(dice, round === ROUNDS_COUNT ? 1 : 0.6);
  }
  await checkWholeHistory(devices);
}

// The bot runs in this process.
console.warn = (text) => ledger.onWarning(text);
const steps = chooseSteps();
const devices = [USERS[0], ...USERS].map(createDevice);
const interrupted = new Promise((_, reject) => {
  process.on("uncaughtException", reject);
  setTimeout(() => reject(new Error("the run hangs, or the machine is too busy")), RUN_LIMIT_MS);
});
try {
  await Promise.race([run(), interrupted]);
  console.log(JSON.stringify({ steps: stepsCount, messages: ledger.storedCount, traffic: hashTraffic?.() }));
} catch (error) {
  console.error(`SEED=${SEED}: ${error.stack}`);
  process.exitCode = 1;
}
if (process.exitCode || process.env.TRACE) {
  console.error(`\nSteps:\n${log.join("\n")}`);
}
await closeBrowser();
// Pages that have left still have timers.
process.exit();
