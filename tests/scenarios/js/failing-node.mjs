/** Connects to the first node of WUKONG_API. A line on the standard input says that this node has failed. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { WukongClient } from "wukong-im-client";
import { createBackend, signToken, WukongApi } from "wukong-im-client/backend";
import { until } from "./setup.mjs";

setTimeout(() => assert.fail("the program hangs"), 180_000);
const { WUKONG_API, WUKONG_SECRET: tokenSecret } = process.env;
const nodes = WUKONG_API.split(",").map((url) => new WukongApi({ url }));
const addresses = await Promise.all(nodes.map(async (node) => (await node.getRoute()).ws_addr));
const createApi = (timeoutMs = 3_000) => new WukongApi({ url: WUKONG_API, timeoutMs });
const [listed, forwarded, routed] = ["listed", "forwarded", "routed"].map((name) => `${name}-${process.pid}`);
const router = createApi();
const clients = [
  { url: addresses, uid: listed, token: () => signToken(tokenSecret, listed) },
  { backend: createBackend(createApi(), forwarded, { tokenSecret }) },
  {
    login: async () => ({
      url: (await router.getRoute()).ws_addr,
      uid: routed,
      token: await signToken(tokenSecret, routed),
    }),
  },
].map((options) => Object.assign(new WukongClient(options), { texts: [] }));
for (const client of clients) {
  client.on("message", (message) => client.texts.push(message.text));
  client.start();
}
await until(() => clients.every((client) => client.state === "connected"));
console.log("connected");
await once(process.stdin, "data");

/** The SDK leaves these retries to its caller. They never succeed if it stays on the failed node. */
const retry = (request) =>
  until(() =>
    request().then(
      () => true,
      () => false,
    ),
  );
const group = { channel_id: `team-${process.pid}`, channel_type: 2, subscribers: [listed] };
const [patient, impatient, sender] = [createApi(), createApi(600_000), createApi()];
await Promise.all([
  retry(() => patient.channelSubscriberAdd(group)),
  retry(() => impatient.channelSubscriberAdd(group, { signal: AbortSignal.timeout(2_000) })),
  ...clients.map((client) => client.send("shop", 1, { type: 1, content: "hello" })),
]);
for (const payload of ["sale", "sale", "end"]) {
  await retry(() =>
    sender.messageSendbatch({ from_uid: "shop", subscribers: [listed, forwarded], payload, client_msg_no: payload }),
  );
}
// The third client has no chats, so it doesn't fetch what it misses during a reconnect.
for (const { texts } of clients.slice(0, 2)) {
  await until(() => texts.includes("end"));
  assert.deepEqual(texts, ["sale", "end"]);
}
process.exit();
