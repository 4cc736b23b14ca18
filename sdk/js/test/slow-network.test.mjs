/** How the client tells a dead network from a slow one, and adapts its limits and pages. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createTransport } from "../src/client/backend-transport.js";
import { PageSize, Patience } from "../src/client/pace.js";
import { createWebHost } from "../src/client/platform/web-host.js";
import { defer, timedTest } from "./exact-clock.mjs";
import { connect } from "./manual-server.mjs";

const answerOfSize = (sizeBytes) => "x".repeat(sizeBytes - 2);

timedTest("an idle connection is pinged every 15 seconds, and has 5 to answer", async (clock) => {
  const { connection, server, reconnect, state } = await connect();
  for (let round = 0; round < 3; round++) {
    assert.equal(await clock.untilChange(() => server.received("ping").length), 15_000);
    await server.answerLast();
  }
  assert.equal(await clock.untilChange(state), 20_000);
  await reconnect();
  assert.equal(connection.isBacklogged, false);
  connection.wake();
  assert.equal(await clock.untilChange(state), 5_000);
});

timedTest("any frame is a sign of life, but only the last pong ends a backlog", async (clock) => {
  const { connection, server, state } = await connect();
  connection.wake();
  connection.wake();
  for (const [frame, isBacklogged] of [
    [{ method: "recv" }, true],
    [{ id: "ping" }, true],
    [{ id: "ping" }, false],
  ]) {
    await server.write(frame);
    await clock.pass(frame.method ? 6_000 : 0);
    assert.deepEqual([state(), connection.isBacklogged], ["connected", isBacklogged]);
  }
});

timedTest("only a request without an answer causes a ping after 3 seconds", async (clock) => {
  const { server, ask } = await connect();
  ask();
  await server.answerLast();
  await clock.pass(4_000);
  assert.deepEqual(server.received("ping"), []);
  ask();
  assert.equal(await clock.untilChange(() => server.received("ping").length), 3_000);
});

timedTest("a ping behind a request has 10 seconds, whatever the request's size", async (clock) => {
  const { ask, state } = await connect();
  ask("call", answerOfSize(8_000));
  assert.equal(await clock.untilChange(state), 13_000);
});

timedTest("requests that time out together count once, and for five minutes", async (clock) => {
  const patience = new Patience(16);
  for (const factor of [1, 2, 2, 1]) {
    await clock.pass(1_000);
    patience.onTimeout(factor);
  }
  await clock.pass(299_999);
  assert.equal(patience.factor, 4);
  await clock.pass(1);
  assert.equal(patience.factor, 1);
  patience.onTimeout(1);
  assert.equal(patience.factor, 2);
});

timedTest("a back end gets more time for a large body, and for reads after a read has timed out", async (clock) => {
  const call = createTransport(createWebHost(), defer);
  const reads = [31, 61, 121, 241, 241].map((limitS) => ["history", limitS]);
  for (const [name, limitS] of [["edit", 31], ...reads, ["edit", 31]]) {
    const message = `no response to the call ${name} within ${limitS} seconds`;
    assert.equal(await clock.untilRejection(call(name, answerOfSize(4_000)), { message }), limitS * 1000);
  }
});

test("on a quick network, only the first page of the list is short", () => {
  const size = new PageSize();
  for (const [call, syncBytes] of [
    ["history", 24_576],
    ["sync", undefined],
    ["history", undefined],
  ]) {
    size.onAnswer(call, answerOfSize(10_000), 2_000);
    assert.deepEqual([size.bytesFor("sync"), size.bytesFor("history")], [syncBytes, undefined]);
  }
});

test("a page is what arrives in 4 seconds, and small or quick answers never shrink it", () => {
  const size = new PageSize();
  for (const [answerBytes, elapsedMs, pageBytes] of [
    [8_191, 4_000, undefined],
    [8_192, 4_000, 8_192],
    [8_192, 60_000, 4_096],
    [5_000, 300, 66_667],
    [100, 9_000, 66_667],
    [10_000, 2_000, 66_667],
    [10_000, 2_001, 19_990],
    [10, 0, 40_000],
    [262_143, 4_000, 262_143],
    [262_144, 4_000, undefined],
  ]) {
    size.onAnswer("history", answerOfSize(answerBytes), elapsedMs);
    assert.equal(size.bytesFor("history"), pageBytes, `${answerBytes} bytes in ${elapsedMs} ms`);
  }
});

test("a read that is lost after more than 2 seconds quarters the page", () => {
  for (const [call, sizes] of [
    ["history", [65_536, 16_384, 4_096, 4_096]],
    ["sync", [6_144, 4_096]],
  ]) {
    const size = new PageSize();
    size.onLost(call, 2_000);
    for (const pageBytes of sizes) {
      size.onLost(call, 2_001);
      assert.equal(size.bytesFor(call), pageBytes);
    }
  }
});
