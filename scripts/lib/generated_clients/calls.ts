// Calls a cluster through the types from openapi-typescript. scripts/test-generated-clients compiles and runs this file.
import assert from "node:assert/strict";
import createClient from "openapi-fetch";
import type { paths } from "./wukong.js";

const headers = { token: process.env.WK_BACKENDTOKEN };
const nodes = process.argv.slice(2).map((baseUrl) => createClient<paths>({ baseUrl, headers }));
const [api] = nodes;
const group = { channel_id: "lunch", channel_type: 2 };
const payload = btoa('{"type":1,"content":"hello"}');

await api.POST("/channel", { body: { ...group, subscribers: ["alice"] } });
await api.POST("/channel/subscriber_add", { body: { ...group, subscribers: ["bob"] } });

// Each node gets the same request, as it would in retries.
const ids = new Set<string>();
for (const node of nodes) {
  const sent = await node.POST("/message/send", { body: { ...group, from_uid: "alice", client_msg_no: "1", payload } });
  assert(sent.data?.reason === 1 && "data" in sent.data, JSON.stringify(sent));
  ids.add(sent.data.data.message_idstr);
}
assert.equal(ids.size, 1);

const history = await api.POST("/channel/messagesync", { body: { ...group, login_uid: "bob", limit: 10 } });
const stored = history.data?.messages.map((message) => [message.message_idstr, message.payload]);
assert.deepEqual(stored, [[...ids, payload]]);

const online = await api.POST("/user/onlinestatus", { body: ["bob"] });
assert.equal(online.data?.length, 0);

// @ts-expect-error: The payload is required.
const rejected = await api.POST("/message/send", { body: group });
assert.equal(rejected.error?.status, 400);
