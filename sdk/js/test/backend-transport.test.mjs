/** Requests to the nodes of a cluster: failover, repeats, time limits, and the texts of errors. */
import assert from "node:assert/strict";
import { getEventListeners, once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import { WukongApi } from "../src/backend.js";
import { OK, refuse, serve } from "./backend-world.mjs";
import { defer, settle, timedTest } from "./exact-clock.mjs";

const CLUSTER = { url: "a,b,c" };

const failWith = (fields) => () => Promise.reject(new TypeError("fetch failed", { cause: fields }));
const refuseConnection = failWith({ code: "ECONNREFUSED", message: "refused" });
const loseAnswer = failWith({ code: "ECONNRESET", syscall: "read", message: "reset" });
const hang = ({ signal }) => new Promise((_, reject) => signal.addEventListener("abort", () => reject(signal.reason)));
const takeHosts = (server) => server.requests.splice(0).reduce((hosts, each) => hosts + each.host, "");

/** Returns a server that answers with these functions in turn, and then with success. */
function serveInTurn(context, ...answers) {
  return serve(context, (request) => answers.shift()?.(request) ?? OK, CLUSTER);
}

test("a file whose upload fails is not sent, and neither its address nor the token gets out", async (context) => {
  const server = serve(context, undefined, { token: "t" });
  const target = { uploadUrl: "http://files.test/upload/secret", url: "http://files.test/a" };
  for (const [fail, expected] of [
    [() => refuse(507, { code: "store_full", msg: "no room" }), { status: 507, code: "store_full" }],
    [refuseConnection, { status: 0, code: "upload_failed" }],
  ]) {
    server.answer = ({ method }) => (method === "PUT" ? fail() : target);
    const sent = server.api.sendFile(new File(["bytes"], "a.txt"), { channel_id: "team", channel_type: 2 });
    await assert.rejects(sent, { ...expected, message: /^(?!.*secret).*files\.test/ });
    assert.deepEqual(
      server.requests.splice(0).map((each) => each.headers?.token),
      ["t", undefined],
    );
  }
});

test("an upload is repeated twice with a new URL after a failure that may pass", async (context) => {
  const server = serve(context);
  context.mock.method(globalThis, "setTimeout", (run, ms) => (ms <= 1_000 ? queueMicrotask(run) : undefined));
  const interrupted = () => refuse(409, { code: "upload_interrupted", msg: "ask for a new URL" });
  const send = (...failures) => {
    let count = 0;
    server.answer = ({ method }) => {
      const url = `http://files.test/${method === "PUT" ? count : ++count}`;
      return method === "PUT" ? (failures.shift()?.() ?? OK) : { uploadUrl: url, url, status: 200, data: {} };
    };
    return server.api.sendFile(new File(["bytes"], "a.txt"), { channel_id: "team", channel_type: 2 });
  };
  assert.equal((await send(interrupted, loseAnswer)).url, "http://files.test/3");
  assert.equal((await send(() => refuse(503, {}))).url, "http://files.test/2");
  await assert.rejects(send(interrupted, interrupted, interrupted), { status: 409, code: "upload_interrupted" });
});

test("a request that was not sent goes to the next node, which also gets the later ones", async (context) => {
  const server = serve(context, undefined, CLUSTER);
  const causes = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN", "UND_ERR_CONNECT_TIMEOUT"].map((code) => ({ code }));
  for (const cause of [...causes, { syscall: "connect" }, { errors: [causes[0]] }]) {
    const api = new WukongApi(CLUSTER);
    server.answer = ({ host }) => (host === "a" ? failWith(cause)() : OK);
    await api.channel({});
    await api.channel({});
    assert.equal(takeHosts(server), "abb", JSON.stringify(cause));
  }
});

test("if no node is reached, each is tried once, and the outcome is known", async (context) => {
  const server = serve(context, refuseConnection, CLUSTER);
  const message = "no response from http://c/route: refused; is the server running, and is this its httpAddr?";
  const error = await server.api.getRoute().catch((each) => each);
  assert.deepEqual([error.status, error.isOutcomeUnknown, error.message], [0, false, message]);
  assert.equal(error.cause.message, "fetch failed");
  await assert.rejects(server.api.channel({}), { isOutcomeUnknown: false });
  assert.equal(takeHosts(server), "abcabc");
});

test("a change that may have arrived is not repeated, but the next request avoids its node", async (context) => {
  const server = serveInTurn(context, loseAnswer, () => refuse(500));
  const message = "no response from http://a/channel: reset";
  await assert.rejects(server.api.channel({}), { status: 0, isOutcomeUnknown: true, message });
  await assert.rejects(server.api.channel({}), { status: 500, isOutcomeUnknown: true });
  await server.api.channel({});
  assert.equal(takeHosts(server), "abc");
});

timedTest("a read tries each node at once, and then four more times after growing delays", async (clock, context) => {
  const startMs = Date.now();
  const times = [];
  const server = serve(
    context,
    () => (times.push(Date.now() - startMs) === 1 ? loseAnswer : refuseConnection)(),
    CLUSTER,
  );
  await clock.untilRejection(server.api.getRoute(), { isOutcomeUnknown: true });
  assert.deepEqual([times, takeHosts(server)], [[0, 0, 0, 250, 750, 1_750, 3_750], "abcabca"]);
});

test("a refusal is final, and its outcome is unknown only after a lost answer", async (context) => {
  const conflict = () => refuse(409, { msg: "changed", code: "version_conflict" });
  const server = serveInTurn(context, conflict, () => refuse(499), loseAnswer, conflict);
  await assert.rejects(server.api.messageUpdate({}), { code: "version_conflict", isOutcomeUnknown: false });
  await assert.rejects(server.api.messageUpdate({}), { status: 499, isOutcomeUnknown: false });
  await assert.rejects(server.api.messageUpdate({}), { status: 409, isOutcomeUnknown: true });
  assert.equal(takeHosts(server), "aaab");
});

test("a late failure does not return to a node that others have left", async (context) => {
  const late = defer();
  const server = serveInTurn(context, () => late, refuseConnection, refuseConnection);
  const first = server.api.channel({});
  await server.api.channel({});
  late.resolve(refuseConnection());
  await first;
  assert.equal(takeHosts(server), "aabcc");
});

test("only what the server applies once is repeated, and unchanged", async (context) => {
  for (const [name, body, isRepeated] of [
    ["userCall", { call: "history" }, true],
    ["userCall", { call: "edit" }, true],
    ["userCall", { call: "react" }, false],
    ["userCall", { call: "commands" }, false],
    ["userCall", { call: "react", dry_run: true }, true],
    ["messageSend", {}, true],
    ["messageSend", { header: { red_dot: 1, no_persist: 0 } }, true],
    ["messageSend", { header: { no_persist: 1 } }, false],
    ["messageSend", { header: { sync_once: 1 } }, false],
    ["messageSend", { no_persist: 1 }, false],
    ["messageSend", { sync_once: 1, client_msg_no: "n" }, false],
    ["messageSendbatch", {}, false],
    ["messageSendbatch", { client_msg_no: "n" }, false],
  ]) {
    await context.test(`${name} ${JSON.stringify(body)}`, async (own) => {
      const { api, requests } = serveInTurn(own, loseAnswer);
      await api[name](body).catch(() => {});
      assert.deepEqual([requests.length, requests.at(-1).body], [isRepeated ? 2 : 1, requests[0].body]);
    });
  }
});

test("a stored message gets a new number unless it has one", async (context) => {
  const { api, requests } = serve(context);
  const body = { client_msg_no: "" };
  for (const each of [body, body, { client_msg_no: "own" }, { no_persist: 1 }]) {
    await api.messageSend(each);
  }
  const [first, second, ...others] = requests.map((each) => each.json.client_msg_no);
  assert.deepEqual([first.length, first === second, others], [36, false, ["own", undefined]]);
});

timedTest("each attempt has a time limit, and leaves no timer or listener", async (clock, context) => {
  const server = serve(context, hang);
  const expected = { message: /timeout after 10000 ms/, isOutcomeUnknown: true };
  assert.equal(await clock.untilRejection(server.api.channel({}), expected), 10_000);
  assert.equal(await clock.untilRejection(new WukongApi({ url: "a", timeoutMs: 20 }).channel({}), /20 ms/), 20);
  server.answer = () => OK;
  const { signal } = new AbortController();
  await server.api.channel({}, { signal });
  assert.deepEqual([clock.timers.size, getEventListeners(signal, "abort")], [0, []]);
});

timedTest("the caller's signal ends a request with its own reason, and prevents repeats", async (clock, context) => {
  const server = serve(context, hang, CLUSTER);
  const controller = new AbortController();
  const read = server.api.getRoute({ signal: controller.signal });
  const change = server.api.channel({}, { signal: controller.signal });
  await settle();
  controller.abort(new Error("the user has left"));
  assert.equal(await clock.untilRejection(Promise.any([read, change]), AggregateError), 0);
  await assert.rejects(change, { message: "the user has left" });
  assert.equal(takeHosts(server), "aa");
});

test("after the caller's own timeout, the next request avoids the node", async (context) => {
  const server = serveInTurn(context, hang);
  const controller = new AbortController();
  const { signal } = controller;
  const change = server.api.channel({}, { signal });
  controller.abort(new Error("too slow"));
  await assert.rejects(change, signal.reason);
  await assert.rejects(server.api.channel({}, { signal }), signal.reason);
  await server.api.channel({});
  assert.equal(takeHosts(server), "ab");
});

test("an address comes from a healthy node, or from any node if none is healthy", async (context) => {
  const server = serve(context);
  for (const [health, expected] of [
    [{ a: 500, b: 200 }, "b"],
    [{ a: 404 }, "a"],
    [{ a: 500, b: 500, c: 500 }, "a"],
  ]) {
    server.answer = ({ host, path }) =>
      path === "/health" ? refuse(health[host]) : path === "/route" ? { tcp_addr: host } : [host];
    assert.deepEqual(await new WukongApi(CLUSTER).getRoute(), { tcp_addr: expected });
    assert.deepEqual(await new WukongApi(CLUSTER).routeBatch(["ann"]), [expected]);
  }
  assert.equal(server.requests[0].headers["User-Agent"], "wukong");
});

test("an error has the server's reason, and says what to do", async (context) => {
  const server = serve(context);
  const limit = { msg: "too many", message: "other", hint: "wait", code: "daily_limit", retry_after_ms: 5 };
  for (const [response, expected] of [
    [refuse(429, limit), { status: 429, code: "daily_limit", retryAfterMs: 5, message: "/route: too many (wait)" }],
    [refuse(400, { message: "bad" }), { code: "", reason: 0, message: "/route: bad" }],
    [refuse(404, null), { message: "/route: HTTP 404" }],
    [new Response("<html>", { status: 413 }), { message: "/route: HTTP 413" }],
    [refuse(401, { hint: "other" }), { message: /\(pass the server's backendToken/ }],
  ]) {
    server.answer = () => response;
    await assert.rejects(server.api.getRoute({ uid: "private" }), expected);
  }
  server.answer = () => refuse(401);
  await assert.rejects(new WukongApi({ url: "a", token: "wrong" }).getRoute(), /token is not the server's/);
});

test("a redirect is reported and not followed, so that the token stays with its server", async (context) => {
  const paths = [];
  const server = createServer((request, response) => {
    paths.push(request.url);
    response.writeHead(307, { Location: "/elsewhere", Connection: "close" }).end();
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close());
  const api = new WukongApi({ url: `127.0.0.1:${server.address().port}`, token: "secret" });
  await assert.rejects(api.getRoute(), { status: 307, message: /has moved to \/elsewhere/ });
  assert.deepEqual(paths, ["/route"]);
});

timedTest(
  "new requests leave a silent node after two seconds, and waiting ones keep their limit",
  async (clock, context) => {
    const server = serve(context, (request) => (request.host === "a" ? hang(request) : OK), CLUSTER);
    const first = server.api.channel({});
    await clock.pass(1_999);
    const second = server.api.channel({});
    await clock.pass(1);
    await server.api.channel({});
    assert.equal(await clock.untilRejection(first, /timeout/), 8_000);
    await clock.untilRejection(second, /timeout/);
    await server.api.channel({});
    assert.deepEqual([server.requests[1].path, takeHosts(server), clock.timers.size], ["/healthz", "aaabb", 0]);
  },
);

timedTest("a node that answers probes with any status stays, even if the event loop blocks", async (clock, context) => {
  const slow = defer();
  const answerLate = () => {
    clock.nowMs += 3_000;
    return new Promise((resolve) => setTimeout(() => resolve(refuse(404)), 1));
  };
  const server = serveInTurn(
    context,
    () => slow,
    answerLate,
    () => refuse(503),
  );
  const call = server.api.channel({});
  await clock.pass(6_500);
  slow.resolve(OK);
  await Promise.all([call, server.api.channel({})]);
  assert.deepEqual([takeHosts(server), clock.timers.size], ["aaaaa", 0]);
});

timedTest("a node that was slow to reach stays, but not twice in a row", async (clock, context) => {
  const server = serve(context, undefined, CLUSTER);
  let hosts = "";
  for (const delayMs of [5_000, 1, 5_000, 5_000, 1]) {
    server.answer = () => new Promise((resolve) => setTimeout(() => resolve(OK), delayMs));
    await Promise.all([server.api.channel({}), clock.pass(7_000)]);
    hosts += takeHosts(server)[0];
  }
  assert.equal(hosts, "aaaab");
});

timedTest("requests and probes avoid the cache of Next.js without the option cache", async (clock, context) => {
  const { mock } = context.mock.method(globalThis, "fetch", (_, init) => hang(init));
  await clock.untilRejection(new WukongApi(CLUSTER).channel({}), /timeout/);
  const options = mock.calls.map(({ arguments: [, init] }) => [init.next?.revalidate, "cache" in init]);
  assert.deepEqual(options, Array(2).fill([0, false]));
});

timedTest("a node is not probed while a body arrives", async (clock, context) => {
  const { readable, writable } = new TransformStream();
  const server = serveInTurn(context, () => new Response(readable, { status: 400 }));
  const call = server.api.channel({});
  const writer = writable.getWriter();
  for (const byte of Buffer.from('{"msg":"慢"}')) {
    await writer.write(Uint8Array.of(byte));
    await clock.pass(500);
  }
  writer.close();
  await assert.rejects(call, /慢/);
  assert.equal(takeHosts(server), "a");
});

test("an unknown option causes a warning that omits its value", (context) => {
  const { mock } = context.mock.method(console, "warn", () => {});
  new WukongApi({ url: "a", token: "t", timeoutMs: 1 });
  new WukongApi({ baseUrl: "http://secret.test" });
  new WukongApi(["http://secret.test"]);
  assert.equal(mock.callCount(), 2);
  assert.match(mock.calls[0].arguments[0], /^(?!.*secret).*ignores baseUrl.*uses http:..127.0.0.1:5001/);
});
