/** Uses the JavaScript SDK for rows/sdks.py, which describes the input and the output. */
import assert from "node:assert/strict";
import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

const job = JSON.parse(process.argv[2]);
const { WukongClient, GROUP, PERSON } = await import(pathToFileURL(`${job.checkout}/sdk/js/wukong-client.js`));
const { WukongApi } = await import(pathToFileURL(`${job.checkout}/sdk/js/backend.js`));
const api = new WukongApi({ url: job.api });

async function logIn(uid) {
  const client = new WukongClient({ url: job.ws, uid, token: job.token });
  client.start();
  await client.refresh();
  return client;
}

const pairs = await Promise.all(
  job.pairs.map(async (uids) => {
    const [sender, receiver] = await Promise.all(uids.map(logIn));
    const pair = { chat: sender.chat(uids[1]), arrival: Promise.withResolvers() };
    receiver.on("message", (message) => pair.arrival.resolve(message));
    return pair;
  }),
);

/** Each operation gets the number of its caller and a size. */
const operations = {
  async message(caller, size) {
    const pair = pairs[caller];
    pair.arrival = Promise.withResolvers();
    await pair.chat.send("x".repeat(size));
    assert.equal((await pair.arrival.promise).text.length, size);
  },

  async send(caller, size) {
    const chat = { from_uid: job.reader, channel_id: `absent${caller}`, channel_type: PERSON };
    assert.ok((await api.messageSend({ ...chat, payload: "x".repeat(size) })).message_id);
  },

  async history(_caller, size) {
    const chat = { login_uid: job.reader, channel_id: job.group, channel_type: GROUP };
    assert.equal((await api.channelMessagesync({ ...chat, limit: size })).messages.length, size);
  },
};

async function measure(operation, size, seconds) {
  const startedMs = performance.now();
  const cpuBefore = process.cpuUsage();
  let count = 0;
  async function call(_pair, caller) {
    while (performance.now() < startedMs + 1000 * seconds) {
      await operations[operation](caller, size);
      count++;
    }
  }
  await Promise.all(pairs.map(call));
  const { user, system } = process.cpuUsage(cpuBefore);
  return [count, (performance.now() - startedMs) / 1000, (user + system) / 1e6];
}

for await (const line of createInterface({ input: process.stdin })) {
  console.log(JSON.stringify(await measure(...JSON.parse(line))));
}
process.exit();
