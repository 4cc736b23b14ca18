/** The steps of the operator, in the form of device-steps.mjs. They replace the server's data. */
import { api } from "../setup.mjs";
import { person } from "../ways.mjs";
import { askOperator } from "./environment.mjs";
import { ledger } from "./ledger.mjs";
import { members } from "./members.mjs";
import { openStreams, post } from "./server-steps.mjs";
import { call, chatsOf, createGroups, GROUPS, homeOf, roots, toFields, USERS, withThreads } from "./world.mjs";

/** The request to the operator that returns the server to its last backup or disk snapshot. */
let wayBack;
/** The result of `readEnds` at the last snapshot. */
let endsInSnapshot;
/** The members at the last backup or snapshot. */
let membersInCopy;

async function whileCutOff(devices, action) {
  for (const device of devices) {
    device.page?.link.cut();
  }
  try {
    await action();
  } finally {
    for (const device of devices) {
      device.setNetwork(device.network);
    }
  }
}

/** Replaces the server's data. The networks are cut meanwhile, so that the ledger sees each acknowledged message. */
function replaceData(devices, request, thenWrite) {
  return whileCutOff(devices, async () => {
    await ledger.readAllChannels();
    await Promise.all(devices.map(request === "roll_back" ? excuseLostChanges : endExcuses));
    ledger.onDataReplaced();
    members.restore(request === "install" ? undefined : membersInCopy);
    openStreams.clear();
    wayBack = undefined;
    await askOperator(request);
    await thenWrite();
  });
}

/** Returns, by chat, where a user's messages and their changes end. Both are undefined if the user is no member. */
async function readEnds(uid) {
  const read = async (chat) => {
    const page = await call(uid, "history", { ...toFields(chat), limit: 1 }).catch(() => ({}));
    return [chat, { lastSeq: page.last_seq, cursor: page.cursor }];
  };
  return Object.fromEntries(await Promise.all(withThreads(uid, chatsOf(uid)).map(read)));
}

/** A rollback keeps the epoch, so only a lost message tells a chat of lost changes (docs/javascript.md#after-a-restore). */
async function excuseLostChanges(device) {
  const screen = device.page && (await device.run("describe"));
  const findKept = (chat) => endsInSnapshot[device.uid][chat] ?? { lastSeq: 0 };
  const showsLostMessage = (chat) => {
    const { messages = [], lastMessage = [] } = screen?.chats[chat] ?? {};
    return messages.concat(lastMessage).some((each) => each.messageSeq > findKept(chat).lastSeq);
  };
  for (const [chat, { cursor }] of Object.entries(await readEnds(device.uid))) {
    if (cursor !== findKept(chat).cursor && !showsLostMessage(chat) && !showsLostMessage(homeOf(chat))) {
      device.chatsWithLostChanges.add(chat);
    }
  }
}

/** After a restore or a new installation, a client drops all its messages. */
function endExcuses(device) {
  device.chatsWithLostChanges.clear();
}

/** Each chat then gets a message to lose, so that most devices need no excuse. */
async function takeSnapshot() {
  await askOperator("take_snapshot");
  endsInSnapshot = Object.fromEntries(await Promise.all(USERS.map(async (uid) => [uid, await readEnds(uid)])));
  // Rules and mutes don't stop the system account, and a block stops only one of two users.
  const people = [...USERS, "robot"];
  const pairs = people.flatMap((to) =>
    people.filter((uid) => uid !== to).map((uid) => ({ ...person(to), from_uid: uid })),
  );
  const send = (fields) => api.messageSend({ ...fields, payload: "after the snapshot" });
  await Promise.allSettled([...GROUPS.map(toFields), ...pairs].map(send));
}

/** Copies the server's data, or returns to that copy. New messages then reuse seqs before the devices are back. */
async function copyOrReturn(step) {
  const { devices, dice } = step;
  const request = wayBack;
  membersInCopy = request ? membersInCopy : members.copy();
  if (request) {
    await replaceData(devices, request, async () => {
      // The root of a thread may be lost, and the server then refuses the reply.
      for (const chat of withThreads(step.device.uid, chatsOf(step.device.uid))) {
        await post({ ...step, chat }, dice.pick([0, 1, 2, 3, 8]));
      }
    });
  } else if (dice.chance(0.4)) {
    await askOperator("back_up");
    wayBack = "restore";
  } else {
    await whileCutOff(devices, takeSnapshot);
    wayBack = "roll_back";
  }
  return request ?? `copy for ${wayBack}`;
}

function install({ devices, dice }) {
  return replaceData(devices, "install", async () => {
    roots.clear();
    await createGroups(dice);
    ledger.installation++;
  });
}

export const OPERATOR_STEPS = {
  backups: { copyOrReturn: [2, copyOrReturn] },
  installations: { install: [0.3, install] },
};
