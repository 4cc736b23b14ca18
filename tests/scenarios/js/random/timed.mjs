/** The real network, the pre-send hook, and the requests to the Python test that owns the server. */
import { once } from "node:events";
import { createServer } from "node:http";
import { createInterface } from "node:readline";
import { json } from "node:stream/consumers";

export { WebSocket } from "ws";
export { Link } from "../link.mjs";
export { listen } from "../setup.mjs";

export const input = createInterface({ input: process.stdin });

/** request: a method of Operator in test_js_random.py. */
export async function askOperator(request) {
  console.log(request);
  await once(input, "line");
}

/** The hook masks card numbers, and refuses rude messages. */
export async function startHook() {
  const server = createServer(async (request, response) => {
    // A server that is killed leaves its request unfinished.
    const { payload = "" } = await json(request).catch(() => ({}));
    const text = atob(payload);
    const masked = text.replaceAll("card 1234", "card ****");
    response.end(JSON.stringify(text.includes('"rude') ? { reason: 100 } : { payload: btoa(masked) }));
  });
  await once(server.listen(Number(process.env.HOOK_PORT), "127.0.0.1"), "listening");
}
