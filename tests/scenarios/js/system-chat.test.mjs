/** The chat with the system account, on a server that stores a message to "" in a stray chat. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { WebSocket } from "ws";
import { PERSON, WukongClient } from "wukong-im-client";
import { signToken } from "wukong-im-client/backend";
import { WukongClient as ReleasedClient } from "./released-0.12/wukong-client.js";
import { until } from "./setup.mjs";
import { NODES, open, person, post, texts, untilSynced } from "./ways.mjs";

async function start(context, Client, uid, storage) {
  const token = await signToken(process.env.WUKONG_SECRET, uid);
  const client = new Client({ url: NODES, uid, token, WebSocket, storage });
  context.after(() => client.stop());
  await untilSynced(client, () => client.start());
  await open(client.chat(""));
  return client;
}

async function notify(client, ...notices) {
  for (const notice of notices) {
    await post(person(client.uid), undefined, notice);
  }
  await client.refresh();
}

test("replies under both names reach the chat of the notices", async (context) => {
  const client = await start(context, WukongClient, "ann");
  await notify(client, "one");
  await client.chat("").send("a");
  await client.chat("____system").send("b");
  await client.send("____system", PERSON, { type: 1, content: "c" });
  await notify(client, "two");
  const { messages } = client.chat("");
  assert.deepEqual(texts(messages), ["one", "a", "b", "c", "two"]);
  assert.ok(messages.every((each) => each.channelId === ""));
});

test("a page shows the notices that replies have hidden in the stored copy of an older client", async (context) => {
  const values = new Map();
  const storage = {
    getAllKeys: async () => [...values.keys()],
    getItem: async (key) => values.get(key) ?? null,
    setItem: async (key, value) => void values.set(key, value),
    removeItem: async (key) => void values.delete(key),
  };
  const old = await start(context, ReleasedClient, "bob", storage);
  await notify(old, "one");
  await old.chat("").send("a");
  await old.chat("").send("b");
  await post(person("bob"), undefined, "two");
  await post(person("bob"), undefined, "three");
  await until(() => [...values.values()].join().includes("three"));
  old.stop();
  assert.deepEqual(texts(old.chat("").messages), ["one", "b", "three"]);
  const client = await start(context, WukongClient, "bob", storage);
  await notify(client, "four");
  assert.deepEqual(texts(client.chat("").messages), ["one", "two", "three", "four"]);
});
