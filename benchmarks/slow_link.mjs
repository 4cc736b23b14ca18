/** The client of slow_link.py, which passes its options as JSON. */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { signToken, WukongApi } from "../sdk/js/backend.js";
import { PERSON, WukongClient } from "../sdk/js/wukong-client.js";
import { Link } from "../tests/scenarios/js/link.mjs";
import { MemoryStorage } from "../tests/scenarios/js/storages.mjs";

const { url, secret, chats, kbits, delay_ms: delayMs } = JSON.parse(process.argv[2]);
const MISSED_COUNT = 5;
const TIMEOUT_MS = 300_000;
const TEXT = "See you at the station at six. I will bring the tickets.";
const api = new WukongApi({ url, timeoutMs: TIMEOUT_MS });
const storage = new MemoryStorage();

function show(name, value, target = "") {
  console.log(`${name.padEnd(50)}${value.toFixed(2).padStart(10)}${target && `   target: at most ${target}`}`);
}

async function writeFromMany(count) {
  const write = (_, index) =>
    api.messageSend({ channel_id: "alice", channel_type: PERSON, from_uid: `colleague-${index}`, payload: TEXT });
  await Promise.all(Array.from({ length: count }, write));
}

/** Starts a client. `until` resolves to the seconds from then to a condition. */
async function start() {
  const link = new Link({ upBytesPerS: kbits * 125, downBytesPerS: kbits * 125, delayMs });
  const address = await link.route((await api.getRoute()).ws_addr);
  const client = new WukongClient({ url: address, uid: "alice", token: await signToken(secret, "alice"), storage });
  client.on("state", ({ state, reason }) => state === "waiting" && console.log(`connection lost: ${reason}`));
  const startedAtMs = performance.now();
  const until = async (condition) => {
    for (; !condition(); await sleep(5)) {
      assert(performance.now() < startedAtMs + TIMEOUT_MS, `never true: ${condition}`);
    }
    return (performance.now() - startedAtMs) / 1000;
  };
  client.start();
  return { client, link, until };
}

await writeFromMany(chats);
const first = await start();
show("first start: first chats s", await first.until(() => first.client.chats.length > 0), "10");
show("first start: chats in the first page", first.client.chats.length);
show("first start: all chats s", await first.until(() => first.client.chats.length === chats));
show("first start: KB received", first.link.passedBytes.down / 1000);
const openChat = (client) => client.chat("colleague-0");
openChat(first.client).subscribe(() => {});
await first.until(() => openChat(first.client).isLoaded);
await first.client.refresh();
first.client.stop();
await first.until(() => storage.chats?.[1].split("\n").length > chats);

await writeFromMany(MISSED_COUNT);
await writeFromMany(1);
const [{ messageId }] = openChat(first.client).messages;
await api.messageRevoke({ channel_id: "alice", channel_type: PERSON, login_uid: "colleague-0", message_id: messageId });
const later = await start();
const chat = openChat(later.client);
chat.subscribe(() => {});
show("later start: all stored chats s", await later.until(() => later.client.chats.length === chats));
show("later start: KB received until then", later.link.passedBytes.down / 1000, "0");
show("later start: list up to date s", await later.until(() => later.client.unread >= chats + MISSED_COUNT), "5");
const isCurrent = () => chat.messages.length === 3 && chat.messages[0].isRemoved;
show("later start: open chat up to date s", await later.until(isCurrent), "5");
show("later start: KB received", later.link.passedBytes.down / 1000);
later.client.stop();
