/** The order, time limits, repeats and errors of calls. */
import assert from "node:assert/strict";
import { createTransport } from "../src/client/backend-transport.js";
import { Calls } from "../src/client/calls.js";
import { createWebHost } from "../src/client/platform/web-host.js";
import { sleep } from "../src/client/util.js";
import { defer, rejectWith, setGlobal, settle, timedTest } from "./exact-clock.mjs";
import { connect, startConnection } from "./manual-server.mjs";

const BUSY = { code: "unavailable" };

/** `made` gets each call that reaches the back end. */
async function withBackend(answer) {
  const connected = await connect({ installation: "first" });
  const [made, startMs] = [[], Date.now()];
  // These tests answer no pings.
  connected.server.socket.send = () => queueMicrotask(() => connected.server.write({ id: "ping" }));
  const calls = new Calls(connected.connection, async (name, body) => {
    made.push({ name, body, atMs: Date.now() - startMs });
    return answer(name);
  });
  return { ...connected, calls, made };
}

timedTest("a connection carries two calls at once: the user's first, then urgent reads", async () => {
  const { connection, server } = await connect();
  const calls = new Calls(connection);
  calls.call("a", {});
  calls.call("b", {});
  for (const name of ["c", "d", "e", "urgent"]) {
    calls.read(name, {}, name === "urgent");
  }
  calls.call("own", {});
  await settle();
  for (let index = 0; index < 5; index++) {
    assert.equal(server.received("call").length, index + 2);
    await server.write({ id: server.received("call")[index].id, result: {} });
  }
  assert.equal(
    server
      .received("call")
      .map((each) => each.params.name)
      .join(),
    "a,b,own,c,d,urgent,e",
  );
});

timedTest("a back end gets four calls at once, which name the user if that is known", async (clock) => {
  const { connection, calls, made } = await withBackend(() => sleep(100));
  for (let seq = 0; seq < 5; seq++) {
    calls.call("read", { seq });
  }
  connection.uid = "";
  await clock.pass(200);
  assert.deepEqual(
    made.map((each) => each.atMs),
    [0, 0, 0, 0, 100],
  );
  assert.deepEqual([made[0].body, made[4].body.expected_uid], [{ seq: 0, expected_uid: "ann" }, undefined]);
});

for (const [title, name, answer, timesMs] of [
  ["a busy server is read again after growing delays", "sync", rejectWith(503, BUSY), [0, 1_500, 3_500, 6_500]],
  ["a busy server may name a delay", "sync", rejectWith(503, { ...BUSY, retryAfterMs: 6_666 }), [0, 9_999]],
  ["a busy server gets no more than 10 seconds", "sync", rejectWith(503, { ...BUSY, retryAfterMs: 6_668 }), [0]],
  ["a busy server gets a change only once", "edit", rejectWith(503, BUSY), [0]],
  ["another 503 is not repeated", "sync", rejectWith(503), [0]],
  ["a 500 is not repeated", "sync", rejectWith(500, BUSY), [0]],
  [
    "a read that needs an upgrade is not repeated",
    "sync",
    rejectWith(503, { ...BUSY, message: "cluster upgrade" }),
    [0],
  ],
  ["a rate limit may name a delay", "edit", rejectWith(429, { retryAfterMs: 15_000 }), [0, 15_000, 30_000]],
  ["a rate limit is tried each second for 30", "edit", rejectWith(429), Array.from({ length: 31 }, (_, s) => s * 1000)],
  ["a rate limit counts from its first refusal", "edit", () => sleep(40_000).then(rejectWith(429)), [0, 41_000]],
]) {
  timedTest(title, async (clock) => {
    const { calls, made } = await withBackend(answer);
    await clock.untilRejection(calls.call(name, {}));
    assert.deepEqual(
      made.map((each) => each.atMs),
      timesMs,
    );
  });
}

timedTest("a read is repeated in a new installation, but a change is not", async (clock) => {
  const { calls, reconnect } = await withBackend(rejectWith(429, { retryAfterMs: 20_000 }));
  const read = assert.rejects(calls.call("history", {}), { status: 429 });
  const change = assert.rejects(calls.call("edit", {}), { status: 400, code: "installation_changed" });
  await reconnect({ installation: "second" });
  await Promise.all([read, change, clock.pass(20_000)]);
});

timedTest("a 401 causes a new login, and a stop if no call has succeeded since", async () => {
  const { calls, log, reconnect, state } = await withBackend((name) => name === "edit" && rejectWith(401)());
  await calls.call("read", {});
  await assert.rejects(calls.call("edit", {}));
  calls.setNames([]);
  await assert.rejects(calls.call("edit", {}));
  assert.equal(state(), "waiting");
  await reconnect();
  await assert.rejects(calls.call("edit", {}));
  assert.deepEqual([state(), log.states.at(-1).error.status], ["stopped", 401]);
});

timedTest("a change of the user stops the client once, and with it the reads in the background", async () => {
  const { calls, log, state } = await withBackend((code) => rejectWith(409, { code })());
  await assert.rejects(calls.call("version_conflict", {}));
  assert.equal(state(), "connected");
  for (let round = 0; round < 2; round++) {
    await assert.rejects(calls.call("user_changed", {}), { status: 409 });
    assert.deepEqual([state(), log.states.length], ["stopped", 3]);
  }
  await assert.rejects(calls.read("sync", {}, true), /no connection/);
});

timedTest("each login replaces the supported calls", () => {
  const calls = new Calls();
  assert.equal(calls.hasLogin, false);
  calls.setNames(["search"]);
  assert.deepEqual([calls.hasLogin, calls.supports("search"), calls.supports("edit")], [true, true, false]);
  calls.setNames();
  assert.equal(calls.supports("search"), false);
});

timedTest("the server's errors keep their fields, and an answered call leaves no timer", async (clock) => {
  const { connection, server } = await connect();
  const calls = new Calls(connection);
  for (const [data, expected] of [
    [
      { code: "slow", retry_after_ms: 7 },
      { status: 403, message: "no", code: "slow", retryAfterMs: 7 },
    ],
    [undefined, { status: 400, message: "no" }],
  ]) {
    const checked = assert.rejects(calls.call("edit", {}), expected);
    await server.answerLast({ error: { code: 403, message: "no", data } });
    await checked;
  }
  connection.stop("");
  assert.equal(clock.timers.size, 0);
  assert.equal(await clock.untilRejection(calls.call("edit", {}), /no connection/), 0);
});

timedTest("a call waits 30 seconds for a login, which says nothing about the speed", async (clock) => {
  const { connection, server } = startConnection();
  const calls = new Calls(connection);
  connection.pause();
  assert.equal(await clock.untilRejection(calls.call("history", {}), /no connection/), 30_000);
  calls.call("pins", {});
  await clock.pass(20_000);
  connection.resume();
  await server.answerLogin();
  await server.answerLast({ result: "x".repeat(10_000) });
  assert.deepEqual([server.received("call").length, calls.pageSize.bytes], [1, undefined]);
});

timedTest("a call does not time out while other data holds up the pings", async (clock) => {
  const { connection, server } = await connect();
  const calls = new Calls(connection);
  const call = calls.call("history", {});
  for (let round = 0; round < 8; round++) {
    await clock.pass(5_000);
    await server.write({ method: "recv" });
  }
  await Promise.all(server.received("ping").map(({ id }) => server.write({ id })));
  assert.deepEqual([await clock.untilRejection(call), calls.pageSize.bytes], [1_000, 65_536]);
});

timedTest("a slow answer shortens the pages of all paged calls, but a slow refusal does not", async (clock) => {
  const slow = [() => "x".repeat(9_998), rejectWith(500)];
  const { connection, calls, made } = await withBackend(() => slow.length && sleep(4_000).then(slow.shift()));
  connection.pause();
  await clock.untilRejection(calls.call("history", {}).then(() => calls.call("history", {})));
  for (const name of ["sync", "history", "messages", "changes", "pins", "reports", "search"]) {
    await calls.call(name, {});
    assert.equal(made.at(-1).body.page_bytes, name === "search" ? undefined : 10_000, name);
  }
});

timedTest("a call is posted below the address with fresh headers, and aborted when late", async (clock, context) => {
  const requests = [];
  setGlobal(context, "fetch", async (url, options) => {
    requests.push({ url, ...options });
    return url.endsWith("late") ? defer() : { status: 200, text: async () => '{"done":1}' };
  });
  const fresh = createTransport(createWebHost(), "/chat/", async () => ({ Count: requests.length }));
  for (const [index, call] of [createTransport(createWebHost(), "/chat", { Count: 0 }), fresh, fresh].entries()) {
    assert.deepEqual(await call("read", { seq: 1 }), { done: 1 });
    const { url, method, body, headers } = requests[index];
    assert.deepEqual([url, method, body, clock.timers.size], ["/chat/read", "POST", '{"seq":1}', 0]);
    assert.deepEqual(headers, { "Content-Type": "application/json", Count: index });
  }
  await clock.untilRejection(fresh("late", {}));
  assert.ok(requests.at(-1).signal.aborted);
});

timedTest("a back end's failure has a status unless its answer was lost", async (_, context) => {
  const respond = (status, text) => async () => ({ ok: status === 200, status, text: async () => text });
  const lost = { status: undefined, message: /^no response from \/chat\/read: / };
  const refusal = '{"msg":"wait","code":"rate","retry_after_ms":7}';
  let current;
  setGlobal(context, "fetch", () => current());
  for (const [answer, expected] of [
    [respond(429, refusal), { status: 429, message: "wait", code: "rate", retryAfterMs: 7 }],
    [respond(200, "<html>"), { status: 200, message: /returned 200 without JSON/ }],
    [rejectWith(), lost],
    [async () => ({ ok: true, text: rejectWith() }), lost],
  ]) {
    current = answer;
    await assert.rejects(createTransport(createWebHost(), "/chat")("read", {}), expected);
  }
});
