/** What the tests of the entry `backend` share. tests/scenarios/js runs it against real servers and frameworks. */
import { WukongApi } from "../src/backend.js";
import { setGlobal } from "./exact-clock.mjs";

export const SECRET = "a secret of exactly 32 bytes ...";
export const OK = { status: 200 };

export const group = (id) => ({ channel_id: id, channel_type: 2 });
export const toBase64 = (value) => Buffer.from(JSON.stringify(value)).toString("base64");
export const refuse = (status, body = {}, headers = {}) => new Response(JSON.stringify(body), { status, headers });

/**
 * Replaces `fetch` by `server.answer`, which gets each request, and returns JSON, its text, or a Response.
 * Returns that server, with its `requests` and an `api` for it.
 */
export function serve(context, answer = () => OK, options = {}) {
  const server = { answer, requests: [], api: new WukongApi({ url: "http://a.test", ...options }) };
  setGlobal(context, "fetch", async (url, init) => {
    const { host, pathname, search } = new URL(url);
    const json = typeof init.body === "string" ? JSON.parse(init.body) : undefined;
    const request = { ...init, url, host, path: pathname + search, json };
    server.requests.push(request);
    const result = await server.answer(request);
    return result instanceof Response
      ? result
      : new Response(typeof result === "string" ? result : JSON.stringify(result));
  });
  return server;
}

/** As `serve`, for /user/call. answers: by the name of a call, its answer or a function that gets the request's JSON. */
export function serveCalls(context, answers = {}) {
  const server = serve(context, ({ json }) => {
    const answer = answers[json.call] ?? {};
    return typeof answer === "function" ? answer(json) : answer;
  });
  return Object.assign(server, { takeCalls: () => server.requests.splice(0).map((each) => each.json) });
}
