/** The steps of the back end and its bots, in the form of device-steps.mjs. */
import { setTimeout as sleep } from "node:timers/promises";
import { api } from "../setup.mjs";
import { person } from "../ways.mjs";
import { bot } from "./bot.mjs";
import { createContent } from "./device-steps.mjs";
import { ledger } from "./ledger.mjs";
import { CLOCK_SKEW_S, drawSize } from "./limits.mjs";
import {
  CHANGING_GROUPS,
  GROUPS,
  LIVE_ROOM,
  OTHERS,
  STEADY,
  strangers,
  toFields,
  toStoredFields,
  USERS,
} from "./world.mjs";

const OPEN_STREAMS_LIMIT_COUNT = 2;
const STRANGERS_LIMIT_COUNT = 10;
export const openStreams = new Set();

// -- messages

function chooseSender({ dice, chat, device }) {
  return GROUPS.includes(chat)
    ? { ...toFields(chat), from_uid: dice.pick(OTHERS) }
    : { ...person(device.uid), from_uid: "robot" };
}

export async function post(step, count) {
  const sender = chooseSender(step);
  const body = { ...sender, payload: createContent(step), header: { red_dot: 1 } };
  await Promise.all(Array.from({ length: count }, () => api.messageSend(body)));
  return { ...sender, count };
}

/** A stranger begins a chat with the user, or writes in it again. */
async function postAsStranger(dice, uid) {
  const sender = `stranger${dice.below(STRANGERS_LIMIT_COUNT)}`;
  const count = dice.pick([1, drawSize(dice)]);
  strangers[uid].add(sender);
  for (let index = 0; index < count; index++) {
    await api.messageSend({ ...person(uid), from_uid: sender, payload: "hello", header: { red_dot: 1 } });
  }
  return `${count} from ${sender} to ${uid}`;
}

/** Strangers write while all networks are cut, for longer than the client allows for the clocks of nodes. */
export async function writeDuringOutage(dice, devices) {
  const uid = dice.pick(USERS);
  const posts = [];
  for (const device of devices) {
    device.setNetwork("cut");
  }
  for (let count = 2 + drawSize(dice); count > 0; count--) {
    await sleep(count === 1 ? (CLOCK_SKEW_S + 1) * 1000 : 0);
    posts.push(await postAsStranger(dice, uid));
  }
  for (const device of devices.filter((each) => each.page)) {
    device.setNetwork(dice.pick(["good", "slow"]));
    await device.run("call", { method: "resume" });
  }
  return posts.join(", ");
}

async function erase({ dice, chat, device }) {
  const row = dice.pick((await ledger.readChannel(chat, device.uid)).slice(-8));
  if (row) {
    await api.messageErase({ ...toStoredFields(chat, device.uid), message_seq: row.message_seq });
  }
  return row?.message_seq;
}

async function applyRetention({ dice, chat, device }) {
  const fields = toStoredFields(chat, device.uid);
  const count = 1 + dice.below(8);
  ledger.hasSilentChange = true;
  await ledger.readChannel(chat, device.uid);
  await api.retentionSet({ ...fields, count });
  await api.retentionRun(fields);
  await api.retentionClear(fields);
  return count;
}

// -- streams

async function beginStream(step) {
  const stream = { fields: { ...chooseSender(step), client_msg_no: `stream-${step.number}` }, drafts: [""] };
  ledger.streams.set(stream.fields.client_msg_no, stream);
  await api.messageSend({ ...stream.fields, is_stream: 1, payload: { type: 1, content: "" }, header: { red_dot: 1 } });
  openStreams.add(stream);
  return stream.fields;
}

/** Returns a step that adds an event to a stream, or begins one. createEvent: returns the type and the payload. */
function continueStream(createEvent) {
  return async (step) => {
    const stream = [...openStreams][step.dice.below(OPEN_STREAMS_LIMIT_COUNT)];
    if (!stream) {
      return beginStream(step);
    }
    const [type, payload] = createEvent(stream.drafts, step);
    // After a failed request the stored text is unknown, so the writer gives up.
    openStreams.delete(stream);
    await api.messageEvent({ ...stream.fields, event_id: `${step.number}`, event_type: `stream.${type}`, payload });
    if (payload.kind === "text") {
      openStreams.add(stream);
    }
    return `${stream.fields.client_msg_no} ${type}`;
  };
}

function addWord(drafts, { dice, number }) {
  const delta = `${dice.pick(["w", "字", "🙂"])}${number} `;
  drafts.push(drafts.pop() + delta);
  return ["delta", { kind: "text", delta }];
}

function replaceDraft(drafts, { number }) {
  drafts.push(`anew${number} `);
  return ["snapshot", { kind: "text", text: drafts.at(-1) }];
}

function endStream(_, { dice }) {
  const type = dice.pick(["finish", "finish", "close", "error", "cancel"]);
  return [type, type === "error" ? { error: "the model has failed" } : {}];
}

// -- members and rules

/** Returns a step that calls a route for a group. choose: returns the other fields of the body. */
function changeGroup(route, choose) {
  return async (step) => {
    const body = { ...toFields(step.dice.pick(CHANGING_GROUPS)), ...choose(step) };
    await api[route](body);
    return body;
  };
}

const subscribers = ({ device }) => ({ subscribers: [device.uid] });
const uids = ({ device }) => ({ uids: [device.uid] });

/** As `changeGroup`, for a route that takes the group out of the user's list. */
function shutOut(route, choose, chats = CHANGING_GROUPS) {
  return async (step) => {
    const chat = step.dice.pick(chats);
    ledger.leftGroups.add(`${step.device.uid} ${chat}`);
    await api[route]({ ...toFields(chat), ...choose(step) });
    return chat;
  };
}

/** A live room sends no hint to a user who joins it, so a page that it has refused waits for its next message. */
async function addViewer(step) {
  // A permanent member stays one, so only a user who was removed becomes a temporary one.
  const body = { ...toFields(LIVE_ROOM), ...subscribers(step), temp_subscriber: step.dice.below(2) };
  await api.channelSubscriberAdd(body);
  await post({ ...step, chat: LIVE_ROOM }, 1);
  return body;
}

function chooseRule({ dice }) {
  const who = dice.pick(["members", "members", "moderators"]);
  const history = dice.pick(["all", "joined"]);
  const edit_seconds = dice.pick([0, null]);
  return dice.pick([{ history }, { history }, { post: who }, { pin: who }, { mention_all: who }, { edit_seconds }]);
}

export const BACK_END_STEPS = {
  posts: {
    post: [6, (step) => post(step, 1)],
    postAsStranger: [2, ({ dice, device }) => postAsStranger(dice, device.uid)],
    flood: [1, (step) => post(step, 5 + step.dice.below(20))],
  },
  deletion: {
    erase: [2, erase],
    retention: [1, (step) => step.chat !== STEADY && applyRetention(step)],
  },
  streams: {
    addWord: [12, continueStream(addWord)],
    replaceDraft: [1, continueStream(replaceDraft)],
    endStream: [3, continueStream(endStream)],
  },
  bot: { stopOrStartBot: [1, () => bot.stopOrStart()] },
  members: {
    removeMember: [1, shutOut("channelSubscriberRemove", subscribers)],
    addMember: [3, changeGroup("channelSubscriberAdd", subscribers)],
  },
  viewers: {
    removeViewer: [0.5, shutOut("channelSubscriberRemove", subscribers, [LIVE_ROOM])],
    addViewer: [2, addViewer],
  },
  denylist: {
    deny: [0.5, shutOut("channelBlacklistAdd", uids)],
    allow: [2, changeGroup("channelBlacklistRemove", uids)],
  },
  roles: {
    addModerator: [1, changeGroup("channelModeratorAdd", uids)],
    removeModerator: [0.5, changeGroup("channelModeratorRemove", uids)],
    setRule: [2, changeGroup("channelRules", chooseRule)],
    setData: [0.5, changeGroup("channelData", ({ number }) => ({ data: { number } }))],
    mute: [0.5, changeGroup("userMute", ({ device, dice }) => ({ uid: device.uid, seconds: dice.pick([0, 3_600]) }))],
    unmute: [1, changeGroup("userUnmute", ({ device }) => ({ uid: device.uid }))],
  },
};
