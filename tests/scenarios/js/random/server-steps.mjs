/** The steps of the back end and its bots, in the form of device-steps.mjs. */
import { setTimeout as sleep } from "node:timers/promises";
import { api } from "../setup.mjs";
import { person } from "../ways.mjs";
import { BOT_UID, bot } from "./bot.mjs";
import { createContent, inHome } from "./device-steps.mjs";
import { ledger } from "./ledger.mjs";
import { CLOCK_SKEW_S, drawSize } from "./limits.mjs";
import { members } from "./members.mjs";
import { chooseChatOrThread } from "./threads.mjs";
import {
  CHANGING_GROUPS,
  GROUPS,
  isInGroup,
  LIVE_ROOM,
  OTHERS,
  rootIdOf,
  STEADY,
  strangers,
  toFields,
  toStoredFields,
  USERS,
  withThreadId,
  withThreads,
} from "./world.mjs";

const OPEN_STREAMS_LIMIT_COUNT = 2;
const STRANGERS_LIMIT_COUNT = 10;
export const openStreams = new Set();

// -- messages

function chooseSender({ dice, chat, device }) {
  return isInGroup(chat)
    ? { ...toFields(chat), from_uid: dice.pick(OTHERS) }
    : { ...toFields(chat), ...person(device.uid), from_uid: rootIdOf(chat) ? toFields(chat).channel_id : "robot" };
}

export async function post(step, count) {
  const sender = chooseSender(step);
  const body = { ...sender, payload: createContent(step), header: { red_dot: 1 } };
  await Promise.all(Array.from({ length: count }, () => api.messageSend(body)));
  return { ...sender, count };
}

async function postCommand({ chat, device }) {
  const isGroup = GROUPS.includes(chat);
  const target = isGroup ? toFields(chat) : { ...person(device.uid), from_uid: "robot" };
  const sent = await api.messageSend({ ...target, payload: { type: 99, cmd: "ping" }, header: { sync_once: 1 } });
  ledger.onCommand(sent.message_id, ...(isGroup ? [chat] : ["1:robot", device.uid]));
  return { ...target, id: sent.message_id };
}

/** A stranger begins a chat with the user, or writes in it again. A reply does not move that chat up in the list. */
async function postAsStranger(dice, uid) {
  const sender = `stranger${dice.below(STRANGERS_LIMIT_COUNT)}`;
  const count = dice.pick([1, drawSize(dice)]);
  const chat = strangers[uid].has(sender) ? await chooseChatOrThread(dice, `1:${sender}`, uid) : `1:${sender}`;
  const fields = { ...toFields(chat), ...person(uid), from_uid: sender };
  strangers[uid].add(sender);
  // A restore or retention may have removed the root of a known thread.
  const allowLostRoot = (error) => (fields.thread_root_message_id && error.reason === 5) || Promise.reject(error);
  for (let index = 0; index < count; index++) {
    await api.messageSend({ ...fields, payload: "hello", header: { red_dot: 1 } }).catch(allowLostRoot);
  }
  return `${count} in ${chat} to ${uid}`;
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
  await Promise.all(withThreads(device.uid, [chat]).map((each) => ledger.readChannel(each, device.uid)));
  await api.retentionSet({ ...fields, count });
  await api.retentionRun(fields);
  ledger.onRetention(chat, device.uid, count);
  await api.retentionClear(fields);
  return count;
}

// -- streams

async function beginStream(step) {
  const stream = {
    fields: { ...withThreadId(chooseSender(step)), client_msg_no: `stream-${step.number}` },
    drafts: [""],
  };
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

const uids = ({ device }) => ({ uids: [device.uid] });
const chooseMember = ({ dice, device }) => dice.pick([device.uid, device.uid, BOT_UID]);
const memberUids = (step) => ({ uids: [chooseMember(step)] });

/** Returns a step that adds or removes a member. A message often comes right before that, or right after. */
function changeMember(chats, isAdded) {
  return async (step) => {
    const { dice } = step;
    const [chat, uid] = [dice.pick(chats), chooseMember(step)];
    const near = await chooseChatOrThread(dice, chat, uid);
    const send = () => api.messageSend({ ...toFields(near), payload: `near ${step.number}` });
    // A live room sends no hint to a user who joins it, so a page that it has refused waits for its next message.
    const needsMessage = isAdded && chat === LIVE_ROOM && uid !== BOT_UID;
    // A permanent member stays one. The server removes a temporary one who is offline.
    const isTemporary = isAdded && chat === LIVE_ROOM && dice.chance(0.3);
    const isMember = isTemporary ? members.isMemberAt(uid, chat, Infinity) || undefined : isAdded;
    const body = { ...toFields(chat), subscribers: [uid], ...(isTemporary && { temp_subscriber: 1 }) };
    await (dice.chance(0.4) && send());
    await members.change(uid, chat, isMember, () => api[`channelSubscriber${isAdded ? "Add" : "Remove"}`](body));
    await ((dice.chance(0.4) || needsMessage) && send());
    return body;
  };
}

async function setRule({ dice }) {
  const chat = dice.pick(CHANGING_GROUPS);
  const who = dice.pick(["members", "members", "moderators"]);
  const history = dice.pick(["all", "joined"]);
  const edit_seconds = dice.pick([0, null]);
  const rule = dice.pick([
    { history },
    { history },
    { post: who },
    { pin: who },
    { mention_all: who },
    { edit_seconds },
  ]);
  if (rule.history === "joined") {
    ledger.groupsWithHiddenHistory.add(chat);
  }
  await api.channelRules({ ...toFields(chat), ...rule });
  return { chat, ...rule };
}

export const BACK_END_STEPS = {
  posts: {
    post: [6, (step) => post(step, 1)],
    postAsStranger: [2, ({ dice, device }) => postAsStranger(dice, device.uid)],
    flood: [1, (step) => post(step, 5 + step.dice.below(20))],
  },
  deletion: {
    erase: [2, erase],
    retention: [1, inHome((step) => step.chat !== STEADY && applyRetention(step))],
  },
  streams: {
    addWord: [12, continueStream(addWord)],
    replaceDraft: [1, continueStream(replaceDraft)],
    endStream: [3, continueStream(endStream)],
  },
  commands: { postCommand: [4, inHome(postCommand)] },
  bot: {
    stopOrStartBot: [3, () => bot.stopOrStart()],
    readAsBot: [1, ({ dice }) => bot.readElsewhere(dice)],
  },
  members: {
    removeMember: [2, changeMember(CHANGING_GROUPS, false)],
    addMember: [4, changeMember(CHANGING_GROUPS, true)],
  },
  viewers: {
    removeViewer: [0.7, changeMember([LIVE_ROOM], false)],
    addViewer: [2, changeMember([LIVE_ROOM], true)],
  },
  denylist: {
    deny: [1, changeGroup("channelBlacklistAdd", memberUids)],
    allow: [2, changeGroup("channelBlacklistRemove", memberUids)],
  },
  roles: {
    addModerator: [1, changeGroup("channelModeratorAdd", uids)],
    removeModerator: [0.5, changeGroup("channelModeratorRemove", uids)],
    setRule: [2, setRule],
    setData: [0.5, changeGroup("channelData", ({ number }) => ({ data: { number } }))],
    mute: [0.5, changeGroup("userMute", ({ device, dice }) => ({ uid: device.uid, seconds: dice.pick([0, 3_600]) }))],
    unmute: [1, changeGroup("userUnmute", ({ device }) => ({ uid: device.uid }))],
  },
};
