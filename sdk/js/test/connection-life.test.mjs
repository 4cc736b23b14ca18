/** Logins, reconnects, pauses, and what becomes of requests meanwhile. */
import assert from "node:assert/strict";
import { defer, rejectWith, settle, timedTest } from "./exact-clock.mjs";
import { connect, LOGIN, startConnection } from "./manual-server.mjs";

timedTest("each login names the same device, and takes the server's clock anew", async () => {
  const { connection, server, reconnect } = await connect({ timeDiff: 7_900 });
  const [frame] = server.socket.frames;
  const { deviceId, clientTimestamp, ...params } = frame.params;
  assert.deepEqual(params, { version: 5, uid: "ann", token: "secret", deviceFlag: 1, parts: true });
  assert.deepEqual([frame.jsonrpc, deviceId.length, clientTimestamp], ["2.0", 32, Date.now()]);
  assert.equal(connection.now, Date.now() / 1000 + 7);
  await reconnect();
  assert.deepEqual([server.socket.frames, connection.now], [[frame], Date.now() / 1000]);
});

timedTest("attempts take the addresses in turn, and their delays grow until a login succeeds", async (clock) => {
  const { server, state } = startConnection({ getLogin: () => ({ ...LOGIN, url: ["a", "b", "c"] }) });
  await settle();
  for (const delayMs of [225, 450, 900, 1_800, 3_600, 7_200, 7_500, 7_500]) {
    server.socket.onerror();
    server.socket.onclose();
    assert.equal(await clock.untilChange(state), delayMs);
  }
  assert.equal(server.sockets.map((each) => each.url).join(""), "abcabcabc");
  await server.answerLogin();
  server.socket.onclose();
  assert.equal(await clock.untilChange(state), 225);
});

timedTest("the reason for waiting is the cause that the socket reports", async () => {
  for (const [event, reason] of [
    [{ message: "Unexpected server response: 404" }, /404/],
    [{ message: "", error: new AggregateError([new Error("connect ECONNREFUSED")]) }, /ECONNREFUSED/],
    [{ error: { code: "EPROTO", message: "wrong version number" } }, /use ws:.*wrong version/],
    [{}, /^connection closed$/],
  ]) {
    const { server, log } = startConnection();
    await settle();
    server.socket.onerror(event);
    server.socket.onclose();
    assert.match(log.states.at(-1).reason, reason);
  }
});

timedTest("a second start does nothing, and only a start ends a stop", async (clock) => {
  const { connection, server, log, ask } = await connect();
  connection.start();
  ask();
  connection.stop("done");
  for (const method of ["reconnect", "wake", "resume", "pause"]) {
    connection[method]();
  }
  assert.deepEqual(log.states.slice(2), [{ state: "stopped", reason: "done" }]);
  assert.deepEqual([server.socket.isClosed, log.closedCount, clock.timers.size], [true, 1, 0]);
  connection.start();
  await server.answerLogin();
  server.socket.onclose();
  assert.deepEqual(log.states.at(-1), { state: "waiting", reason: "connection closed" });
  connection.stop("");
  assert.equal(clock.timers.size, 0);
});

for (const step of ["getLogin", "onLoginKnown", "onLoggedIn"]) {
  for (const outcome of ["resolve", "reject"]) {
    timedTest(`the step ${step} may ${outcome} after a stop without any effect`, async (clock) => {
      const late = defer();
      const { connection, server, log } = startConnection({ [step]: () => late });
      const hasSocket = step === "onLoggedIn";
      await (hasSocket ? server.answerLogin() : settle());
      connection.stop("");
      late[outcome]({ ...LOGIN, uid: "late", status: 403 });
      await settle();
      assert.deepEqual([log.states.length, log.deniedCount, clock.timers.size], [2, 0, 0]);
      assert.equal(server.sockets.length, Number(hasSocket));
      assert.notEqual(connection.uid, "late");
    });
  }
}

timedTest("the events of a replaced socket are ignored", async () => {
  const { server, log, reconnect, state } = await connect();
  const old = server.socket;
  await reconnect();
  old.onopen();
  old.onmessage({ data: '{"method":"recv"}' });
  old.onclose();
  assert.deepEqual([state(), log.notifications, server.socket.frames.length], ["connected", [], 1]);
});

timedTest("the token may take 30 seconds, and the socket and the login 10 each", async (clock) => {
  const { server, handler, state } = startConnection({ getLogin: defer });
  assert.equal(await clock.untilChange(state), 30_000);
  handler.getLogin = () => LOGIN;
  await clock.untilChange(state);
  assert.equal(await clock.untilChange(state), 10_000);
  await clock.untilChange(state);
  await clock.pass(9_000);
  await server.open();
  assert.equal(await clock.untilChange(state), 10_000);
});

timedTest("a slow first read does not count against the time for the token", async (clock) => {
  const { log } = startConnection({ onLoginKnown: defer });
  await clock.pass(60_000);
  assert.equal(log.states.length, 1);
});

for (const [status, code, expected, deniedCount] of [
  [400, "bad", "stopped", 0],
  [401, "expired", "stopped", 0],
  [403, "forbidden", "stopped", 1],
  [403, "banned", "waiting", 1],
  [500, "broken", "waiting", 0],
]) {
  timedTest(`after ${status} "${code}" for the token or the first read, the client is ${expected}`, async () => {
    for (const step of ["getLogin", "onLoggedIn"]) {
      const { server, log } = startConnection({ [step]: rejectWith(status, { code }) });
      await (step === "getLogin" ? settle() : server.answerLogin());
      const { state, reason, error } = log.states.at(-1);
      assert.deepEqual([state, reason, log.deniedCount], [expected, `status ${status}`, deniedCount]);
      assert.equal(error?.status, expected === "stopped" ? status : undefined);
    }
  });
}

timedTest("a refused login is final only for a wrong token that cannot change", async () => {
  for (const [hasFixedToken, answer, expected] of [
    [true, { result: { reasonCode: 2 } }, ["stopped", "the login was refused", 401, 0]],
    [true, { error: { code: 2, message: "no" } }, ["stopped", "the login was refused", 401, 0]],
    [false, { error: { code: 2 } }, ["waiting", "the login was refused", undefined, 0]],
    [true, { error: { code: 19 } }, ["waiting", "banned", undefined, 1]],
    [true, { error: { code: 1, message: "odd" } }, ["waiting", "odd", undefined, 0]],
  ]) {
    const { server, log } = startConnection({ hasFixedToken });
    await server.open();
    await server.answerLast(answer);
    const { state, reason, error } = log.states.at(-1);
    assert.deepEqual([state, reason, error?.status, log.deniedCount], expected);
  }
});

timedTest("a uid that can never log in stops the client with the reason", async () => {
  for (const [uid, expected] of [
    ["ann@example.com", /@, # or &/],
    [42, /must be a non-empty string/],
    [" ", /non-empty/],
    ["长".repeat(10_923), /32767 bytes/],
  ]) {
    const { server, log } = startConnection({ hasFixedToken: false, getLogin: () => ({ ...LOGIN, uid }) });
    await settle();
    const { state, reason, code } = log.states.at(-1);
    assert.deepEqual([state, code, server.sockets.length], ["stopped", "invalid_request", 0]);
    assert.match(reason, expected);
  }
});

timedTest("a logout with any code is final, but a ban is not", async () => {
  for (const [reasonCode, reason, expected] of [
    [12, "", ["stopped", "logged out, or logged in elsewhere", 1]],
    [12, "bye", ["stopped", "bye", 1]],
    [12, "banned", ["waiting", "banned", 1]],
    [200, "stolen", ["stopped", "stolen", 1]],
  ]) {
    const { server, log, state } = await connect();
    await server.write({ method: "disconnect", params: { reasonCode, reason } });
    assert.deepEqual([state(), log.states.at(-1).reason, log.deniedCount], expected);
  }
});

timedTest("a check of the login reconnects only if the login has ended", async () => {
  for (const [getLogin, expected] of [
    [() => LOGIN, [true, "connected"]],
    [() => ({ uid: "bob" }), [false, "waiting"]],
    [rejectWith(500), [false, "connected"]],
    ...[400, 401, 403].map((status) => [rejectWith(status), [false, "waiting"]]),
  ]) {
    const { connection, handler, state } = await connect();
    handler.getLogin = getLogin;
    assert.deepEqual([await connection.checkLogin(), state()], expected);
  }
  assert.equal(await startConnection().connection.checkLogin(), true);
});

timedTest("a late check of the login leaves a newer connection alone", async () => {
  const { connection, handler, reconnect, state } = await connect();
  const late = defer();
  handler.getLogin = () => late;
  const checked = connection.checkLogin();
  handler.getLogin = () => LOGIN;
  await reconnect();
  late.resolve({ uid: "bob" });
  assert.deepEqual([await checked, state()], [false, "connected"]);
});

timedTest("waking replaces an attempt only after 5 seconds, and resets the delays", async (clock) => {
  const { connection, server, state } = await connect();
  server.socket.onclose();
  await clock.untilChange(state);
  for (const [waitMs, socketsCount] of [
    [5_000, 2],
    [1, 3],
    [1, 3],
  ]) {
    await clock.pass(waitMs);
    connection.wake();
    await settle();
    assert.equal(server.sockets.length, socketsCount);
  }
  assert.ok(server.sockets[1].isClosed);
  server.socket.onclose();
  assert.equal(await clock.untilChange(state), 225);
});

timedTest("each pause waits for the open requests, and lasts until resume", async (clock) => {
  const { connection, server, log, ask, state } = await connect();
  for (let round = 0; round < 2; round++) {
    ask();
    connection.pause();
    assert.equal(state(), "connected");
    log.states = [];
    await server.answerLast();
    connection.pause();
    connection.wake();
    assert.deepEqual([log.states, clock.timers.size], [[{ state: "waiting", reason: "paused" }], 0]);
    connection.resume();
    await server.answerLogin();
  }
});

timedTest("a pause before the login is immediate, and a stop ends it and fails the calls", async (clock) => {
  const { connection, server, ask, state } = startConnection();
  const answers = ask();
  connection.pause();
  assert.deepEqual([state(), answers], ["waiting", []]);
  connection.stop("");
  assert.deepEqual(answers, ["lost"]);
  connection.start();
  await server.answerLogin();
  server.socket.onclose();
  assert.equal(await clock.untilChange(state), 225);
});

timedTest("requests wait through failed attempts, keep their order, and are answered once", async () => {
  const { connection, server, ask, reconnect } = startConnection();
  await server.open();
  const answers = [ask("call", "first"), ask("call", "second")];
  const cancel = connection.request({ method: "call", params: "cancelled" });
  cancel();
  assert.deepEqual(server.received("call"), []);
  await reconnect();
  assert.deepEqual(
    server.received("call").map((each) => each.params),
    ["first", "second"],
  );
  await server.answerLast({ result: "done" });
  await server.answerLast({ result: "again" });
  assert.deepEqual(answers, [[], ["done"]]);
});

timedTest("a lost connection fails its calls but not its sends", async () => {
  const { server, ask, reconnect } = await connect();
  const answers = [ask("call"), ask("send")];
  await reconnect();
  assert.deepEqual([answers, server.received("call")], [[["lost"], []], []]);
});

timedTest("waiting calls do not reach a new installation, and a listener may stop its login", async () => {
  const { connection, server, handler, log, ask, reconnect, state } = await connect({ installation: "first" });
  server.socket.onclose();
  const answers = ask();
  await reconnect({ installation: "second" });
  assert.deepEqual([answers, server.received("call"), log.replaced], [["lost"], [], ["first"]]);
  handler.onNewInstallation = () => connection.stop("");
  await reconnect({ installation: "third" });
  assert.deepEqual([state(), connection.isLoggedIn], ["stopped", false]);
});

timedTest("nothing is written before the socket is open, or after it has thrown", async (clock, { mock }) => {
  const { connection, server, ask, state } = startConnection();
  await settle();
  connection.write({});
  assert.deepEqual(server.socket.frames, []);
  await server.answerLogin();
  const send = mock.method(server.socket, "send", () => assert.fail("broken"));
  server.socket.close = () => assert.fail("broken");
  ask();
  ask();
  assert.deepEqual([send.mock.callCount(), state()], [1, "connected"]);
  assert.equal(await clock.untilChange(state), 0);
});

timedTest("parts are joined, but not with those of an earlier frame or connection", async () => {
  const { server, log, reconnect } = await connect();
  const writePart = (text, end) => server.write({ method: "part", params: { text, end } });
  await writePart("cut off");
  await reconnect();
  for (const number of [1, 2]) {
    await writePart('{"method":');
    await writePart('"recv",');
    await writePart(`"params":${number}}`, true);
  }
  assert.deepEqual(log.notifications, [1, 2]);
  await writePart("<html>", true);
  assert.deepEqual(log.states.at(-1), { state: "waiting", reason: "the server sent a frame that is not JSON" });
});

timedTest("a pause closes the socket as soon as the last request is given up", async (clock) => {
  const { connection, server, log } = await connect();
  const giveUp = connection.request({ method: "call", params: {}, onAnswer() {} });
  connection.pause();
  log.states = [];
  giveUp();
  await clock.pass(0);
  assert.deepEqual([server.socket.isClosed, log.states], [true, [{ state: "waiting", reason: "paused" }]]);
});
