/** A page's search through the handler. The environment names a server that has indexed only Eve's newer message. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { createHandler, WukongApi } from "../../../sdk/js/backend.js";
import { WukongClient } from "../../../sdk/js/wukong-client.js";

const api = new WukongApi({ url: process.env.WUKONG_API, token: process.env.WUKONG_TOKEN });

for (const [title, rules] of Object.entries({ without: {}, with: { allow: () => true } })) {
  test(`${title} rules, a search has the hits so far, and the next page fails after one request`, async (context) => {
    const [errors, users] = [[], []];
    const authenticate = () => users.push("eve") && "eve";
    const options = { authenticate, grants: ["read", "search"], onError: (error) => errors.push(error), ...rules };
    const server = createServer(createHandler(api, options)).listen(0, "127.0.0.1");
    context.after(() => server.close().closeAllConnections());
    await once(server, "listening");
    const client = new WukongClient({ backend: `http://127.0.0.1:${server.address().port}`, WebSocket: class {} });
    const { messages, next, incomplete } = await client.search("ibis");
    assert.deepEqual([messages.map((each) => each.text), incomplete], [["ibis new"], true]);
    await assert.rejects(client.search("ibis", { cursor: next }), {
      status: 503,
      code: "unavailable",
      incomplete: true,
    });
    assert.deepEqual([users.length, errors], [2, []]);
  });
}
