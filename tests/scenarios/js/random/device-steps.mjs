/**
 * The steps on a device, by subject. Each has a weight and a function.
 * The function gets the choices of `takeStep` in main.mjs, and may return further choices for the log.
 */
import { setTimeout as sleep } from "node:timers/promises";
import { ledger } from "./ledger.mjs";
import { homeOf, LIVE_ROOM, OTHERS, partnerOf, rootIdOf, STEADY, USERS } from "./world.mjs";

export function createContent({ dice, number }, word = "step") {
  return { type: 1, content: `${word} ${number}`, mention: { uids: [dice.pick([...USERS, "x", "y", "z"])] } };
}

function createMessage(step, word, clientMsgNo = `message-${step.number}`) {
  const { device, dice, chat } = step;
  ledger.onSend(device, chat, clientMsgNo);
  return { chat, clientMsgNo, content: createContent(step, word), share: dice.share(), isReply: dice.chance(0.25) };
}

/** Returns a step that takes a thread's chat instead of the thread. */
export const inHome = (run) => (step) => run({ ...step, chat: homeOf(step.chat) });

/** Users often open a thread to reply, and the other actions need its messages. */
const send = (word) => async (step) => {
  if (rootIdOf(step.chat) && step.dice.chance(0.5)) {
    await step.device.run("open", { chat: step.chat });
  }
  await step.device.run("send", createMessage(step, word));
};

/** The reply is stored before its original has a seq, and the page may end before it is stored again. */
async function replyAndLeave(step) {
  const { device, dice, number } = step;
  await device.run("send", createMessage(step));
  await device.run("send", { ...createMessage(step, "reply", `reply-${number}`), isReply: true });
  await sleep(dice.below(60));
  await device.leave();
}

/** Returns a step that runs one of the app's ACTIONS. choose: returns further fields. */
function act(name, choose = () => ({})) {
  return async (step) => {
    const { device, dice, chat } = step;
    const fields = { isOn: dice.chance(0.6), ...choose(step) };
    await device.run("act", { name, chat, share: dice.share(), ...fields });
    return fields;
  };
}

const edit = (word) => act("edit", (step) => ({ content: createContent(step, word) }));

function chooseBlocked({ dice, device }) {
  const uid = dice.pick(["troll", "troll", partnerOf(device.uid)]);
  ledger.blocks.add(`${device.uid} ${uid}`);
  return { uid };
}

function deleteChat(step) {
  // The server refuses to delete a live room.
  if (step.chat !== LIVE_ROOM) {
    ledger.deletedChats.add(`${step.device.uid} ${step.chat}`);
  }
  return act("deleteChat")(step);
}

async function changeNetwork({ device, dice }) {
  device.setNetwork(dice.pick(["good", "good", "slow", "slow", "stalled", "cut", "cut"]));
  await device.run("call", { method: "resume" });
  return device.network;
}

/** The frames that are under way, or held by a stall, are lost. */
async function dropConnection({ device }) {
  device.page.link.cut();
  device.setNetwork(device.network === "stalled" ? "slow" : device.network);
  await device.run("call", { method: "reconnect" });
  await device.run("call", { method: "resume" });
}

async function fillStorage({ device, dice }) {
  await device.setRoom(dice.pick([0, 1_000, 8_000, undefined, undefined]));
  return device.roomBytes;
}

export const DEVICE_STEPS = {
  messages: {
    send: [14, send()],
    discard: [1, ({ device, dice, chat }) => device.run("discard", { chat, share: dice.share() })],
    retry: [2, act("retry")],
  },
  changes: {
    edit: [4, edit()],
    recall: [2, act("recall")],
    react: [4, act("react", ({ dice }) => ({ emoji: dice.pick(["👍", "b", ""]) }))],
    pin: [3, act("pin")],
  },
  hook: {
    sendMasked: [3, send("card 1234")],
    editMasked: [1, edit("card 1234")],
    sendRefused: [1, send("rude")],
  },
  list: {
    markRead: [3, act("markRead")],
    markUnread: [1, inHome(act("markUnread"))],
    setSwitch: [2, inHome(act("setSwitch"))],
    deleteChat: [1, inHome((step) => step.chat !== STEADY && deleteChat(step))],
    follow: [4, (step) => rootIdOf(step.chat) && act("follow")(step)],
  },
  reading: {
    open: [5, ({ device, chat }) => device.run("open", { chat })],
    close: [4, ({ device, chat }) => device.run("close", { chat })],
    loadOlder: [2, act("loadOlder")],
    jump: [1, act("jump")],
    loadNewer: [1, act("loadNewer")],
  },
  blocks: {
    block: [3, act("block", chooseBlocked)],
    muteMember: [1, act("muteMember", ({ dice }) => ({ uid: dice.pick([...USERS, ...OTHERS]) }))],
  },
  network: {
    changeNetwork: [7, changeNetwork],
    dropConnection: [2, dropConnection],
    pause: [1, ({ device }) => device.run("call", { method: "pause" })],
  },
  pages: {
    leave: [3, ({ device }) => device.leave()],
    sendAndLeave: [2, (step) => step.device.leave(createMessage(step))],
    replyAndLeave: [1, replyAndLeave],
  },
  storage: {
    fillStorage: [1, fillStorage],
    evictStorage: [1, ({ device }) => device.evict()],
  },
};
