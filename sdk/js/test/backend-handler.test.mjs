/** The HTTP handler: which requests it takes, what it tells the page, and its adapters for frameworks. */
import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { Readable } from "node:stream";
import { test } from "node:test";
import { createHandler } from "../src/backend.js";
import { group, refuse, serveCalls } from "./backend-world.mjs";
import { defer, settle } from "./exact-clock.mjs";

const realFetch = fetch;
const BODY = JSON.stringify(group("小组"));
const JSON_TYPE = { "content-type": "application/json" };
const HEADERS = {
  "Content-Type": "application/json; charset=utf-8",
  "Cache-Control": "no-store",
  "X-Content-Type-Options": "nosniff",
};

/** Returns a handler whose server answers `history` with the user and the id of the chat. */
function start(context, options) {
  const server = serveCalls(context, { history: ({ uid, body }) => [uid, body.channel_id] });
  const errors = [];
  const onError = (error) => errors.push(error.message);
  const handle = createHandler(server.api, { authenticate: async () => "ann", onError, ...options });
  async function post(name = "history", fields = {}) {
    const init = { method: "POST", headers: JSON_TYPE, body: BODY, ...fields };
    const response = await handle(new Request(`http://app.test/chat/${name}`, init));
    return { status: response.status, json: await response.json() };
  }
  return { server, errors, handle, post };
}

/** Returns a request of node:http. isRead: a middleware has taken its body. */
async function createNodeRequest(isRead = false) {
  const bytes = Buffer.from(BODY);
  // The first chunk ends within a character.
  const stream = Readable.from([bytes.subarray(0, 16), bytes.subarray(16)]);
  if (isRead) {
    await stream.toArray();
  }
  return Object.assign(stream, { method: "POST", url: "/chat/history", headers: JSON_TYPE });
}

test("the handler needs `authenticate`, and checks its options at once", (context) => {
  const { api } = serveCalls(context);
  for (const options of [undefined, {}, { authenticate: "ann" }]) {
    assert.throws(() => createHandler(api, options), /needs a function/);
  }
  assert.throws(() => start(context, { grants: ["history"] }), /read, write, pin/);
  assert.throws(() => start(context, { tokenSecret: "" }), /wukong.tokenSecret/);
});

test("the last part of the path names the call, and `authenticate` its user", async (context) => {
  const { post, server } = start(context, { authenticate: ({ headers }) => headers.get("user"), grants: ["read"] });
  for (const user of ["ann", "bob"]) {
    const answer = await post("any/history?next=/a/b", { headers: { ...JSON_TYPE, user } });
    assert.deepEqual(answer, { status: 200, json: [user, "小组"] });
  }
  assert.deepEqual(server.takeCalls()[0].grants, ["read"]);
  for (const headers of [JSON_TYPE, { ...JSON_TYPE, user: "" }]) {
    const json = { msg: "log in first", code: "not_logged_in" };
    assert.deepEqual(await post("history", { headers, body: "{" }), { status: 401, json });
  }
  assert.deepEqual(server.requests, []);
});

test("a page learns at once that the store of files is full", async (context) => {
  const { post, server, errors } = start(context, { grants: ["upload"] });
  server.answer = () => refuse(507, { code: "store_full", msg: "no room" });
  const { status, json } = await post("upload");
  assert.deepEqual([status, json.code, server.requests.length, errors], [507, "store_full", 1, []]);
});

test("a request that another site's form could make is refused before the login is checked", async (context) => {
  const users = [];
  const { post } = start(context, { authenticate: () => users.push("ann") && "ann" });
  const withType = (type) => post("history", { headers: { "content-type": type } });
  for (const type of ["", "text/plain", "text/plain; application/json", "application/jsonp", "multipart/form-data"]) {
    assert.equal((await withType(type)).status, 415, type);
  }
  for (const fields of [{ method: "GET", body: null }, { method: "PUT" }, { headers: {}, body: Buffer.from(BODY) }]) {
    assert.equal((await post("history", fields)).status, 415);
  }
  assert.deepEqual(users, []);
  for (const type of ["application/json;charset=utf-8", "Application/JSON ; a=b"]) {
    assert.equal((await withType(type)).status, 200, type);
  }
});

test("a body must be a JSON object of up to 1 MiB", async (context) => {
  const { post, errors } = start(context);
  const padTo = (sizeBytes) => BODY + " ".repeat(sizeBytes - Buffer.byteLength(BODY));
  for (const [body, status] of [
    [padTo(1 << 20), 200],
    [padTo((1 << 20) + 1), 413],
    ["{", 400],
    ["null", 400],
    [null, 400],
  ]) {
    assert.equal((await post("history", { body })).status, status);
  }
  assert.deepEqual(errors, []);
});

test("the client's scripts need no login", async (context) => {
  const { handle, post } = start(context, { authenticate: () => null });
  const response = await handle(new Request("http://app.test/chat/wukong-client.js?v=1"));
  assert.deepEqual([response.status, response.headers.get("Content-Type")], [200, "text/javascript; charset=utf-8"]);
  assert.match(await response.text(), /WukongClient/);
  assert.match(await (await handle(new Request("http://app.test/chat/wukong-media.js"))).text(), /prepareMedia/);
  assert.equal((await post("wukong-client.js")).status, 401);
});

test("the page gets the refusals of its call, and they are not logged", async (context) => {
  const { post, server, errors } = start(context, { isMember: ({ channelId }) => channelId === "小组" });
  const json = { msg: "why", code: "some_code", retry_after_ms: 5 };
  for (const status of [400, 403, 404, 409, 413, 422, 429]) {
    server.answer = () => refuse(status, json);
    assert.deepEqual(await post(), { status, json });
  }
  const ofHook = { msg: "why", code: "message_refused", reason: 100 };
  server.answer = () => refuse(403, ofHook);
  assert.deepEqual(await post(), { status: 403, json: ofHook });
  assert.equal((await post("constructor")).json.code, "unknown_call");
  assert.equal((await post("read", { body: JSON.stringify(group("other")) })).json.code, "channel_not_accessible");
  assert.deepEqual(errors, []);
});

test("only the log gets the faults of the server and of the back end", async (context) => {
  const allow = ({ call }) => call !== "session" || Promise.reject(Object.assign(new Error("mine"), { status: 403 }));
  const { post, server, errors } = start(context, { allow });
  const json = { msg: "the chat is not available now; see the backend's log for the cause", code: "unavailable" };
  for (const status of [401, 405, 500]) {
    server.answer = () => refuse(status, { msg: "internal address", code: "internal" });
    assert.deepEqual(await post("logout"), { status: 503, json });
    assert.match(errors.pop(), /internal address/);
  }
  assert.deepEqual([await post("session"), errors.splice(0)], [{ status: 500, json }, ["mine"]]);
});

test("by default, faults go to console.error", async (context) => {
  const { mock } = context.mock.method(console, "error", () => {});
  const { post } = start(context, { onError: undefined, authenticate: () => Promise.reject(new Error("down")) });
  assert.deepEqual([(await post()).status, mock.calls[0].arguments[0].message], [500, "down"]);
});

test("behind node:http, the handler answers, also to a body that is too large", async (context) => {
  const server = createServer(start(context).handle);
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close().closeAllConnections());
  const post = (body, headers = JSON_TYPE) =>
    realFetch(`http://127.0.0.1:${server.address().port}/history`, { method: "POST", headers, body });
  const response = await post(BODY);
  assert.deepEqual(await response.json(), ["ann", "小组"]);
  for (const [name, value] of Object.entries(HEADERS)) {
    assert.equal(response.headers.get(name), value);
  }
  assert.equal((await post(Buffer.from(BODY), {})).status, 415);
  assert.equal((await post(" ".repeat(2 << 20))).status, 413);
});

/** Functions that pass a request to the handler as a framework does, and resolve to the answer. */
const FRAMEWORKS = {
  async Express(handle, request, body) {
    const sent = {};
    const writeHead = (status, headers) => Object.assign(sent, { status, headers });
    const end = (text) => Object.assign(sent, { text });
    assert.equal(await handle(Object.assign(request, { body }), { writeHead, end }), undefined);
    return sent;
  },
  async Fastify(handle, raw, body) {
    const sent = {};
    const [code, headers, send] = ["status", "headers", "text"].map(
      (name) => (value) => Object.assign(sent, { [name]: value }),
    );
    const request = { method: raw.method, url: raw.url, headers: raw.headers, raw, body };
    assert.equal(await handle(request, { code, headers, send }), undefined);
    return sent;
  },
  async Koa(handle, req, body) {
    const sent = {};
    const set = (headers) => Object.assign(sent, { headers });
    const context = { method: req.method, url: req.url, headers: req.headers, req, request: { body }, set };
    assert.equal(await handle(context, function next() {}), undefined);
    return { ...sent, status: context.status, text: context.body };
  },
};

for (const [name, pass] of Object.entries(FRAMEWORKS)) {
  test(`behind ${name}, the handler reads the body or takes it from a parser`, async (context) => {
    const { handle, errors } = start(context);
    const expected = { status: 200, headers: HEADERS, text: '["ann","小组"]' };
    // Express 4 sets an empty body if its parser skips the request.
    assert.deepEqual(await pass(handle, await createNodeRequest(), {}), expected);
    for (const body of [JSON.parse(BODY), BODY, Buffer.from(BODY)]) {
      assert.deepEqual(await pass(handle, await createNodeRequest(true), body), expected);
    }
    assert.equal((await pass(handle, await createNodeRequest(true), "{")).status, 400);
    assert.equal((await pass(handle, await createNodeRequest(true), undefined)).status, 500);
    assert.match(errors.join(), /^the request's body was read before .* pass Fastify's request and reply/);
  });
}

test("the handler ends only after Fastify has sent its reply", async (context) => {
  const [isSending, isSent] = [defer(), defer()];
  const steps = [];
  const reply = { code() {}, headers() {}, send: () => isSending.resolve() ?? isSent };
  const handled = start(context).handle(await createNodeRequest(), reply);
  handled.then(() => steps.push("ended"));
  await isSending;
  await settle();
  isSent.resolve(steps.push("sent"));
  await handled;
  assert.deepEqual(steps, ["sent", "ended"]);
});

test("a framework's own class may stand for Request, but its body must be unread", async (context) => {
  const { handle, errors } = start(context);
  const request = new Request("http://app.test/history", { method: "POST", headers: JSON_TYPE, body: BODY });
  const { url, method, body } = request;
  const response = await handle(
    { url, method, body, headers: { get: (name) => request.headers.get(name) } },
    { params: {} },
  );
  assert.deepEqual([await response.json(), response.headers.get("Cache-Control")], [["ann", "小组"], "no-store"]);
  assert.equal((await handle(request)).status, 500);
  assert.match(errors[0], /an unread Request/);
});

test("the limit counts all chunks of a body, and leaves the request able to get its answer", async (context) => {
  const chunks = Array.from({ length: 60 }, () => Buffer.alloc(100_000, " "));
  const request = Object.assign(Readable.from(chunks), { method: "POST", url: "/history", headers: JSON_TYPE });
  const { status } = await FRAMEWORKS.Express(start(context).handle, request);
  assert.deepEqual([status, request.destroyed], [413, false]);
});

test("only an object with both `request` and `set` is taken for Koa's context", async (context) => {
  for (const fields of [{ request: {} }, { set() {} }]) {
    const request = Object.assign(await createNodeRequest(true), fields);
    assert.equal((await FRAMEWORKS.Express(start(context).handle, request, BODY)).status, 200);
  }
});
