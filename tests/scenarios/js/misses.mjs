/** Adds members while messages are sent, until the standard input ends. Meanwhile the test kills nodes. */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { GROUP, WukongClient } from "wukong-im-client";
import { api, connect, serve, until } from "./setup.mjs";

const PAUSE_MS = 200;
const nodes = process.env.WUKONG_WS.split(",");
// Clients begin on different nodes.
const backends = await Promise.all(nodes.map((_, at) => serve({ wsUrl: [...nodes.slice(at), ...nodes.slice(0, at)], onError() {} })));
const clients = await Promise.all(Array.from({ length: 9 }, (_, at) => connect(backends[at % nodes.length], `user-${at}`)));
const senders = clients.slice(0, 3), groups = [];
let isRunning = true, logins = 0;
for (const client of clients) client.on("hints", () => logins++);
process.stdin.on("end", () => isRunning = false).resume();

async function repeat(request) {
  for (;;) {
    try {
      return await request();
    } catch (error) {
      if (error.code !== 15 && !(error.status === 0 || error.status >= 500)) throw error;
      await sleep(100);
    }
  }
}

/** Each sent message is noted with those whose add had succeeded before it was sent. */
async function fillGroup() {
  const group = { id: `group-${groups.length}`, members: [...senders], sent: [] }, place = { channel_id: group.id, channel_type: GROUP };
  groups.push(group);
  await repeat(() => api.channel({ ...place, subscribers: senders.map(each => each.uid) }));
  const send = async sender => {
    const owed = group.members.filter(each => each !== sender), clientMsgNo = WukongClient.newNumber();
    const { messageSeq } = await repeat(() => sender.chat(group.id, GROUP).send(clientMsgNo, { clientMsgNo }));
    group.sent.push({ messageSeq, text: clientMsgNo, owed });
  };
  for (const client of clients.slice(senders.length)) {
    const add = async () => {
      await repeat(() => api.channelSubscriberAdd({ ...place, subscribers: [client.uid] }));
      group.members.push(client);
      await send(senders[0]);
    };
    await Promise.all([add(), ...senders.map(send), sleep(PAUSE_MS)]);
  }
}

console.log("ready");
await Promise.all([0, 1].map(async () => { do await fillGroup(); while (isRunning); }));

let deliveries = 0;
for (const { id, sent } of groups) {
  sent.sort((a, b) => a.messageSeq - b.messageSeq);
  const { message_seq: last } = await api.getChannelMaxMessageSeq({ channel_id: id, channel_type: GROUP });
  assert.deepEqual(sent.map(each => each.messageSeq), Array.from({ length: last }, (_, at) => at + 1), `${id} stores each message once`);
  for (const client of clients) {
    await until(() => client.positions[`${GROUP}:${id}`] === last);
    const got = client.received.filter(each => each.channelId === id);
    // A message that was sent during the add may arrive too.
    const owed = sent.filter(each => each.owed.includes(client) || (!senders.includes(client) && each.messageSeq >= got[0]?.messageSeq));
    assert.deepEqual(got.map(each => each.text), owed.map(each => each.text), `${client.uid} in ${id}`);
    deliveries += got.length;
  }
}
for (const client of clients) client.stop();
console.log(JSON.stringify({ groups: groups.length, messages: groups.flatMap(each => each.sent).length, deliveries, logins }));
