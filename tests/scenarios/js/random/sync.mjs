/** The sync after each round of steps: the networks heal, and each device must come to show what a new one shows. */
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { api } from "../setup.mjs";
import { bot } from "./bot.mjs";
import { compareScreens, dropEarlierRepliers, findUnstored } from "./compare.mjs";
import { ledger } from "./ledger.mjs";
import { log } from "./log.mjs";
import { readNewDevice } from "./new-device.mjs";
import { ChromiumPlatform } from "./platforms.mjs";
import { allChatsOf, LIVE_ROOM, toFields, withThreads } from "./world.mjs";

const SETTLE_MS = Number(process.env.SETTLE_MS ?? 30_000);
const FIRST_PAUSE_MS = 50;
const PAUSE_LIMIT_MS = 2_000;
/** A page may begin an action by itself, such as an unread mark, after a new device has read the server. */
const STALE_AFTER_MS = 1_600;

/** The results of `readNewDevice` in this sync. */
const newDevices = new Map();
/** By uid, the threads that are open on one of the user's devices. */
let openThreads;

async function forgetNewDevices(devices) {
  newDevices.clear();
  openThreads = new Map();
  for (const device of devices) {
    const threads = await device.run("listOpenThreads");
    openThreads.set(device.uid, new Set(threads).union(openThreads.get(device.uid) ?? new Set()));
  }
}

async function getNewDevice(device) {
  newDevices.set(device.uid, newDevices.get(device.uid) ?? readNewDevice(device, openThreads.get(device.uid)));
  return newDevices.get(device.uid);
}

/** Repeats a check of all devices until it returns no problems. Throws those that remain. */
async function settle(devices, stage, check) {
  log.push(`check: ${stage}`);
  const endMs = Date.now() + SETTLE_MS;
  const checkDevice = async (device) => (await check(device)).map((each) => `${device.name}, ${stage}: ${each}`);
  for (let pauseMs = FIRST_PAUSE_MS; ; pauseMs = Math.min(2 * pauseMs, PAUSE_LIMIT_MS)) {
    const isLast = Date.now() > endMs;
    const problems = (await Promise.all(devices.map(checkDevice))).flat();
    if (ledger.faults.size > 0) {
      throw new Error([...ledger.faults].join("\n"));
    }
    if (problems.length === 0) {
      return;
    }
    if (isLast) {
      throw new Error(problems.join("\n"));
    }
    await sleep(pauseMs);
    if (pauseMs >= STALE_AFTER_MS) {
      newDevices.clear();
    }
  }
}

async function checkIdle(device) {
  await device.run("discardFailed");
  const { state, pending, chats } = await device.run("describe");
  if (state !== "connected") {
    await device.run("call", { method: "resume" });
    return [`it is ${state}`];
  }
  const isBusy = (message) => message.state !== "sent" || message.isChanging;
  const busy = Object.values(chats).flatMap((chat) => chat.messages.filter(isBusy));
  const stored = await device.run("listStoredActions");
  return [...pending, ...stored, ...busy.map((each) => `"${each.text}"`)].map((each) => `${each} still waits`);
}

async function checkSent(device) {
  if ([...ledger.checkMessages(device)].length > 0) {
    await ledger.readAllChannels();
  }
  return [...ledger.checkMessages(device)];
}

async function refresh(device) {
  return (await device.run("call", { method: "refresh" })) ? [] : ["a read has failed"];
}

/**
 * chatCount: the number of chats at the top of the list that the device must have. Default: all that its option allows
 * reduce: returns the part of a screen that is compared.
 */
async function checkScreen(device, chatCount = device.chatCount, reduce = (screen) => screen) {
  const { screen: fresh, problems } = await getNewDevice(device);
  await device.run("discardFailed");
  const screen = await device.run("describe");
  const options = { chatCount, excused: device.chatsWithLostChanges };
  const findFirstSeq = (chat) => fresh.chats[chat]?.firstSeq ?? fresh.firstSeqs.get(chat);
  const missed = device.page.events.findMissed(allChatsOf(device.uid), findFirstSeq);
  return [...compareScreens(reduce(screen), reduce(fresh), options), ...missed, ...problems];
}

async function checkOfflineStart(device) {
  const { screen: fresh } = await getNewDevice(device);
  const copy = await device.copyOffline();
  await copy.start();
  await nextTurn();
  for (const chat of (await copy.run("describe")).list) {
    await copy.run("open", { chat });
  }
  const screen = await copy.run("describe");
  await copy.leave();
  const isPartial = device.roomBytes !== undefined;
  const unstored = isPartial ? [] : findUnstored(screen, await device.run("describe"), fresh);
  const options = { isOffline: true, isPartial, chatCount: device.chatCount, excused: device.chatsWithLostChanges };
  const problems = [...compareScreens(screen, fresh, options), ...unstored];
  if (problems.length > 0 && device.hasStorageFailed && device.platform instanceof ChromiumPlatform) {
    // Chromium leaves writes hanging at an eviction, and their timeout halves the copy until the next full sync.
    await refresh(device);
  }
  return problems;
}

function noteSync(device) {
  device.page.installation = ledger.installation;
  device.page.generation = ledger.generation;
  device.hasStorageFailed = device.roomBytes !== undefined;
  if (device.isListening && !device.page.events.hasStarted) {
    throw new Error(`${device.name} has not reported its start`);
  }
}

/** Without a listener, a live room that has grown back to its old length needs its next message (docs/javascript.md). */
async function revealLossInLiveRoom(devices) {
  if (devices.some(({ page, isListening }) => !isListening && (page.generation ?? 0) !== ledger.generation)) {
    await api.messageSend({ ...toFields(LIVE_ROOM), payload: "after the loss" });
  }
}

/** devices: those that have a page. The checks open no chat on them, because that would repair what is stale. */
export async function syncAndCheck(devices) {
  for (const device of devices) {
    device.setNetwork("good");
    await device.run("call", { method: "resume" });
  }
  await settle(devices, "outbox", checkIdle);
  await revealLossInLiveRoom(devices);
  await ledger.readAllChannels();
  await settle(devices, "outbox", checkSent);
  await forgetNewDevices(devices);
  // The later stages run after a difference too, because they show whether it outlives a refresh and a reload.
  const differences = [];
  const collect = (error) => differences.push(error.message);
  if (!ledger.hasSilentChange) {
    const check = (device) => checkScreen(device, device.chatCount ? 0 : Infinity, dropEarlierRepliers);
    await settle(devices, "screen before refresh()", check).catch(collect);
  }
  ledger.hasSilentChange = false;
  await settle(devices, "refresh()", refresh);
  await settle(devices, "screen", checkScreen).catch(collect);
  await settle(devices, "offline start", checkOfflineStart).catch(collect);
  await settle([{ name: "bot" }], "events", () => bot.check()).catch(collect);
  if (differences.length > 0) {
    throw new Error(differences.join("\n"));
  }
  devices.forEach(noteSync);
}

export async function checkWholeHistory(devices) {
  const load = (device) => device.run("loadEverything", { chats: withThreads(device.uid, allChatsOf(device.uid)) });
  await Promise.all(devices.map(load));
  await forgetNewDevices(devices);
  await settle(devices, "whole history", checkScreen);
}
