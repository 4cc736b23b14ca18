/**
 * The handler and its tokens with a real server and real frameworks; sdk/js/test has the back end's own decisions.
 * The environment names a server that checks tokens and has search.
 */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { once } from "node:events";
import { test } from "node:test";
import { bodyParser } from "@koa/bodyparser";
import { buildSync } from "esbuild";
import express from "express";
import Fastify from "fastify";
import Koa from "koa";
import { WebSocket } from "ws";
import { createBackend, createHandler, signToken } from "wukong-im-client/backend";
import { api, connect, listen, until } from "./setup.mjs";

const SECRET = process.env.WUKONG_SECRET;
const group = (id) => ({ channel_id: id, channel_type: 2 });
const names = (rows) => rows.map((each) => each.channel_id).sort();
const authenticate = (request) => request.headers.user;

async function post(url, body = "{}") {
  const response = await fetch(url, {
    method: "POST",
    headers: { "Content-Type": "application/json", user: "ann" },
    body,
  });
  return { status: response.status, ...(await response.json()) };
}

/** Resolves to whether the server accepts a login. */
async function canLogIn({ url, uid, token }, deviceFlag = 1) {
  const socket = new WebSocket(url);
  await once(socket, "open");
  const params = { version: 5, uid, token, deviceFlag, deviceId: crypto.randomUUID() };
  socket.send(JSON.stringify({ id: "1", method: "connect", params }));
  const [frame] = await once(socket, "message");
  socket.terminate();
  return JSON.parse(frame).result?.reasonCode === 1;
}

test("a back end edits a message with one call, also beside other edits, and erases an account", async () => {
  await api.channel({ ...group("orders"), subscribers: ["shop", "zoe"] });
  const { message_id } = await api.messageSend({ ...group("orders"), from_uid: "zoe", payload: "ordered" });
  const card = { ...group("orders"), message_id };
  const edits = await Promise.all(["a", "b", "c"].map((payload) => api.editMessage({ ...card, payload })));
  assert.deepEqual(edits.map((each) => each.version).sort(), ["1", "2", "3"]);
  await assert.rejects(api.editMessage({ ...card, payload: "d", expected_version: "2" }), { code: "version_conflict" });
  await assert.rejects(api.editMessage({ ...card, payload: "d", message_id: "7" }), { code: "message_not_found" });
  await api.editMessage({ ...card, payload: "sent", expected_version: (await api.message(card)).version });
  assert.equal((await api.message(card)).payload.content, "sent");

  assert.deepEqual(await api.eraseAccount("zoe"), { erased: 1, pending_nodes: [] });
  assert.deepEqual((await api.message(card)).payload, { type: 0 });
  assert.deepEqual(await api.listSubscribers(group("orders")), ["shop"]);
});

test("allow and isMember also hide a chat from lists, commands and search", async () => {
  const refusals = {
    allow: ({ channelId }) => channelId !== "paid",
    isMember: ({ channelId }) => channelId === "free",
  };
  for (const [rule, judge] of Object.entries(refusals)) {
    const uid = `user-of-${rule}`;
    const call = createBackend(api, uid, { [rule]: judge, grants: ["read", "search"] });
    for (const id of ["paid", "free"]) {
      await api.channelSubscriberAdd({ ...group(id), subscribers: [uid] });
      await api.messageSend({ ...group(id), from_uid: "ben", payload: `${rule} noon` });
    }
    // The hidden commands fill more than a page.
    const command = { header: { sync_once: 1 }, from_uid: "ben", payload: "command" };
    await Promise.all(Array.from({ length: 101 }, () => api.messageSend({ ...group("paid"), ...command })));
    await api.messageSend({ ...group("free"), ...command });
    await api.messageSend({ subscribers: [uid], ...command });

    await assert.rejects(call("history", group("paid")), { status: 403 });
    await assert.rejects(call("search", { ...group("paid"), text: "noon" }), { status: 403 });
    await assert.rejects(call("history", { channel_id: "paid", channel_type: "2" }), { status: 400 });
    assert.deepEqual(names(await call("conversations", {})), ["free"]);
    const { chats } = await call("sync", {});
    const paid = chats.find((each) => each.channel_id === "paid");
    assert.deepEqual(paid, { tag: paid.tag, ...group("paid"), hidden: true });
    assert.deepEqual((await call("sync", { have: chats.map((each) => each.tag).join("") })).chats, []);

    const commandTypes = [];
    for (let rows = await call("commands", {}); rows.length; rows = await call("commands", { acknowledge: true })) {
      commandTypes.push(...rows.map((each) => each.channel_type));
    }
    assert.deepEqual(commandTypes.sort(), [2, 8], "one of the free group, and one that was sent to the user");

    const search = { text: `${rule} noon` };
    await until(async () => (await api.userCall({ uid, call: "search", body: search })).messages.length === 2);
    assert.deepEqual(names((await call("search", search)).messages), ["free"]);
  }
});

test("the pages of a search don't reveal that a hidden chat has the words", async () => {
  const uid = "guesser";
  const call = createBackend(api, uid, { allow: ({ channelId }) => channelId !== "hidden", grants: ["search"] });
  for (const id of ["hidden", "open"]) {
    await api.channelSubscriberAdd({ ...group(id), subscribers: [uid] });
  }
  for (let number = 0; number < 25; number++) {
    await api.messageSend({ ...group("hidden"), from_uid: "ben", payload: "guess password" });
    await api.messageSend({ ...group("open"), from_uid: "ben", payload: `guess n${number}` });
  }
  const isIndexed = async (id, text) => {
    const { messages } = await api.userCall({ uid, call: "search", body: { ...group(id), text } });
    return messages[0]?.message_seq === 25;
  };
  await until(async () => (await isIndexed("hidden", "password")) && isIndexed("open", "n24"));

  assert.deepEqual(await call("search", { text: "password" }), { messages: [], next: "" });
  const first = await call("search", { text: "guess" });
  const second = await call("search", { text: "guess", cursor: first.next });
  const seqs = [...first.messages, ...second.messages].map((each) => each.message_seq);
  assert.deepEqual([first.messages.length, second.next, seqs.length, new Set(seqs).size], [20, "", 25, 25]);
});

test("no call returns a message of a chat whose history is refused, or reveals its words", async () => {
  const chat = group("for-payers");
  await api.channel({ ...chat, subscribers: ["ida"] });
  const refusing = (name) =>
    createBackend(api, "ida", { grants: ["read", "search"], allow: ({ call }) => call !== name });
  for (const name of ["pins", "changes"]) {
    await assert.rejects(refusing("history")(name, chat), { code: "not_allowed" });
    await assert.rejects(refusing(name)(name, chat), { code: "not_allowed" });
    await refusing("search")(name, chat);
  }
  await assert.rejects(refusing("history")("messages", { ...chat, seqs: [1] }), { code: "not_allowed" });
  await refusing("history")("read", chat);

  await Promise.all(Array.from({ length: 21 }, () => api.messageSend({ ...chat, from_uid: "ida", payload: "tip" })));
  const search = { ...chat, text: "tip" };
  await until(async () => (await refusing("pins")("search", search)).next);
  assert.deepEqual(await refusing("history")("search", search), { messages: [], next: "" });
});

test("a rule that lists the first 13 calls allows sync, and judges after the server", async () => {
  await api.channel({ ...group("ruled"), subscribers: ["cat"] });
  const { message_id } = (await api.messageSend({ ...group("ruled"), from_uid: "cat", payload: "noon" })).data;
  const asked = [];
  const allow = (access) => asked.push(access) && ["conversations", "history"].includes(access.call);
  const call = createBackend(api, "cat", { allow });
  assert.equal((await call("sync", {})).chats[0].message.message_id, message_id);
  await assert.rejects(call("recall", { ...group("ruled"), message_id }), { code: "not_allowed" });
  await assert.rejects(call("recall", { ...group("ruled"), message_id: "1" }), { code: "message_not_found" });
  assert.deepEqual(
    asked.map((each) => [each.call, each.channelId, each.message?.payload.content]),
    [
      ["conversations", undefined, undefined],
      ["history", "ruled", undefined],
      ["recall", "ruled", "noon"],
    ],
  );
  assert.equal((await call("history", group("ruled"))).messages[0].revoke, undefined);
});

test("a session lists the granted calls, and the others are refused", async () => {
  await api.channel({ ...group("granted"), subscribers: ["dan"] });
  const byDefault = createBackend(api, "dan");
  const { calls } = await byDefault("session", {});
  assert.deepEqual(
    ["sync", "edit", "pin", "logout", "members", "presence", "search"].filter((name) => calls.includes(name)),
    ["sync", "edit", "pin", "logout"],
  );
  await assert.rejects(byDefault("members", group("granted")), { status: 403, code: "not_granted" });
  const onlyMembers = createBackend(api, "dan", { grants: ["members"] });
  assert.deepEqual((await onlyMembers("session", {})).calls, ["session", "logout", "members"]);
  assert.deepEqual((await onlyMembers("members", group("granted"))).uids, ["dan"]);
});

test("a finer grant allows only its part of write", async () => {
  await api.channel({ ...group("finer"), subscribers: ["fay"] });
  const { data } = await api.messageSend({ ...group("finer"), from_uid: "fay", payload: "hi" });
  const target = { ...group("finer"), message_id: data.message_idstr };
  const call = createBackend(api, "fay", { grants: ["read", "react"] });
  await call("react", { ...target, emoji: "👍" });
  assert.equal((await call("history", group("finer"))).messages[0].reactions.length, 1);
  await assert.rejects(call("recall", target), { status: 403, code: "not_granted" });
  const { calls } = await createBackend(api, "fay", { grants: ["react"] })("session", {});
  assert.deepEqual(calls, ["session", "logout", "react"]);
});

test("allow judges blocks, and the page learns when a daily limit ends", async () => {
  const allow = ({ blockedUid }) => blockedUid !== "support";
  const url = await listen(createHandler(api, { authenticate: () => "gus", grants: ["block"], allow }));
  const block = (uid) => post(`${url}/block`, JSON.stringify({ uid }));
  assert.deepEqual([(await block("support")).code, (await block(5)).status], ["not_allowed", 400]);
  await Promise.all(Array.from({ length: 100 }, (_, number) => block(`troll-${number}`)));
  assert.equal((await post(`${url}/blocked`)).uids.length, 100);
  const refusal = await block("one-more");
  assert.deepEqual([refusal.status, refusal.code, refusal.retry_after_ms > 3_600_000], [429, "daily_limit", true]);
});

test("two processes leave each other's tokens valid, and no token outlives a logout", async () => {
  const call = createBackend(api, "eve");
  const first = await call("session", {});
  const program = `
    import { WukongApi, createBackend } from "wukong-im-client/backend";
    const api = new WukongApi({ url: process.env.WUKONG_API, token: process.env.WUKONG_TOKEN });
    console.log(JSON.stringify(await createBackend(api, "eve")("session", {})));`;
  const second = JSON.parse(execFileSync(process.execPath, ["--input-type=module"], { input: program }));
  assert.deepEqual([await canLogIn(first), await canLogIn(second)], [true, true]);
  await call("logout", {});
  const third = await call("session", {});
  assert.deepEqual([await canLogIn(first), await canLogIn(second), await canLogIn(third)], [false, false, true]);

  await api.userBan({ uid: "eve" });
  await assert.rejects(call("session", {}), { status: 403, code: "banned", reason: 19 });
});

test("signed tokens log in without being stored", async () => {
  const session = await createBackend(api, "小明", { tokenSecret: SECRET, tokenAudience: "chat" })("session", {});
  await api.userDeviceQuit({ uid: "小明", device_flag: -1 });
  assert.deepEqual([await canLogIn(session), await canLogIn(session, 0)], [true, false]);
  const token = await signToken(SECRET, "小明", { audience: "chat" });
  assert.equal(await canLogIn({ ...session, token }, 0), true);
  assert.equal(await canLogIn({ ...session, token, uid: "fay" }), false);
});

test("the handler works behind Express, Fastify and Koa, with and without their parsers", async () => {
  const chat = createHandler(api, { authenticate });
  const parsers = [[], [express.json()], [express.raw({ type: "*/*" })], [express.text({ type: "*/*" })]];
  const fastify = Fastify().all("/chat/*", chat);
  await fastify.ready();
  const listeners = [
    ...parsers.map((parser) => express().use("/chat", ...parser, chat)),
    fastify.routing,
    new Koa().use(chat).callback(),
    new Koa().use(bodyParser()).use(chat).callback(),
  ];
  for (const [index, listener] of listeners.entries()) {
    const url = `${await listen(listener)}/chat`;
    const history = await post(`${url}/history`, '{"channel_id": "bea", "channel_type": 1}');
    assert.deepEqual([history.status, history.messages], [200, []], `listener ${index}`);
    const refusal = await post(`${url}/history`, JSON.stringify(group("none")));
    assert.deepEqual([refusal.status, refusal.code], [403, "channel_not_accessible"]);
    const script = await fetch(`${url}/wukong-client.js`);
    assert.match(script.headers.get("Content-Type"), /^text\/javascript/);
    assert.match(await script.text(), /WukongClient/);
  }
});

test("a bundled handler serves the client", async () => {
  const contents = 'export * from "wukong-im-client/backend"';
  const options = { bundle: true, platform: "node", format: "esm", outfile: "dist/main.mjs" };
  buildSync({ ...options, stdin: { contents, resolveDir: "." } });
  const bundle = await import("./dist/main.mjs");
  const chat = bundle.createHandler(new bundle.WukongApi({ url: process.env.WUKONG_API }), { authenticate });
  const source = await (await chat(new Request("http://127.0.0.1/chat/wukong-client.js"))).text();
  const { WukongClient } = await import(`data:text/javascript;base64,${Buffer.from(source).toString("base64")}`);
  assert.equal(typeof WukongClient, "function");
});

test("only an app that opts in gets blocks, reports and moderation, and its rules judge them", async () => {
  const chat = group("moderated");
  await api.channel({ ...chat, subscribers: ["mod", "troll", "vip"] });
  await api.channelModeratorAdd({ ...chat, uids: ["mod"] });
  const { data } = await api.messageSend({ ...chat, from_uid: "troll", payload: "spam" });
  const body = { ...chat, message_id: data.message_idstr, uid: "troll", seconds: 60 };
  const byDefault = createBackend(api, "mod");
  const { calls } = await byDefault("session", {});
  for (const name of ["block", "unblock", "blocked", "report", "mute", "unmute", "mutes", "reports", "dismiss"]) {
    assert.ok(!calls.includes(name));
    await assert.rejects(byDefault(name, body), { status: 403, code: "not_granted" });
  }
  await assert.rejects(byDefault("recall", body), { status: 403, code: "not_granted" });

  const allow = ({ mutedUid, seconds = 0 }) => mutedUid !== "vip" && seconds <= 60;
  const [moderator, member] = ["mod", "vip"].map((uid) => createBackend(api, uid, { grants: ["moderate"], allow }));
  for (const refused of [{ uid: "vip" }, { seconds: 61 }]) {
    await assert.rejects(moderator("mute", { ...body, ...refused }), { status: 403, code: "not_allowed" });
  }
  for (const name of ["mute", "unmute", "pin", "unpin", "recall"]) {
    await assert.rejects(member(name, body), { status: 403 });
    await moderator(name, body);
  }
});

test("an app that refuses a chat's history or its reports gives out no reported message", async () => {
  const chat = group("reviewed");
  await api.channel({ ...chat, subscribers: ["mod", "troll", "vip"] });
  await api.channelModeratorAdd({ ...chat, uids: ["mod"] });
  await api.channelRules({ ...chat, reports: "moderators" });
  const { data } = await api.messageSend({ ...chat, from_uid: "troll", payload: "spam" });
  const body = { ...chat, message_id: data.message_idstr };
  await createBackend(api, "vip", { grants: ["report"] })("report", body);
  const moderate = (allow) => createBackend(api, "mod", { grants: ["moderate"], allow });
  const refusing = (name) => moderate(({ call }) => call !== name);
  await assert.rejects(refusing("history")("reports", body), { code: "not_allowed" });
  for (const name of ["reports", "mutes", "dismiss"]) {
    await assert.rejects(refusing(name)(name, body), { code: "not_allowed" });
  }
  assert.equal((await refusing("dismiss")("reports", body)).reports.length, 1);
  await moderate(({ message }) => message.from_uid === "troll")("dismiss", body);
});

test("a nested body is the caller's fault, whether the back end or the server notices it", async () => {
  const url = await listen(createHandler(api, { authenticate }));
  const arrays = `${"[".repeat(100_000)}${"]".repeat(100_000)}`;
  const objects = `${'{"0":'.repeat(20_000)}0${"}".repeat(20_000)}`;
  for (const have of [arrays, objects]) {
    const { status, code } = await post(`${url}/sync`, `{"have":${have}}`);
    assert.deepEqual([status, code], [400, "invalid_request"]);
  }
});

test("the online status of no users is an empty list", async () => {
  assert.deepEqual(await api.userOnlinestatus([]), []);
});

test("the rules judge the stop of a bot's answer by its question", async () => {
  const chat = group("stopping");
  await api.channel({ ...chat, subscribers: ["ann", "ben"] });
  const { data } = await api.messageSend({ ...chat, from_uid: "ann", payload: "why?" });
  const body = { ...chat, message_id: data.message_idstr, bot_uid: "helper" };
  const allow = ({ call, message }) => call === "stop_answer" && message.from_uid === "ann";
  await createBackend(api, "ann", { allow })("stop_answer", body);
  await assert.rejects(createBackend(api, "ann", { allow: () => false })("stop_answer", body), { code: "not_allowed" });
  await assert.rejects(createBackend(api, "ben")("stop_answer", body), { code: "not_author" });
});

test("a client with a device id gets a token of its own, and stops with the reason of that device's logout", async () => {
  const backend = await listen(createHandler(api, { authenticate }));
  const clients = [await connect(backend, "dora", { deviceId: "kiosk" }), await connect(backend, "dora")];
  const { devices } = await api.getUserDevices({ uid: "dora" });
  const ids = ["own", "none"].map((token) => devices.find((each) => each.token === token).device_id);
  assert.equal(ids[0], "kiosk");
  for (const [index, client] of clients.entries()) {
    const stopped = new Promise((resolve) => client.on("state", resolve));
    const { hint } = await api.logOut({ uid: "dora", device_id: ids[index], reason: "lost", reason_code: 200 });
    assert.match(hint, /shared token/);
    assert.deepEqual(await stopped, { state: "stopped", reason: "lost", code: "logged_out", reasonCode: 200 });
    assert.equal(clients[1 - index].state, "connected");
    // The app has logged the user in again.
    client.start();
    await until(() => client.state === "connected");
  }
  const { session_id } = (await api.userOnlinestatus(["dora"])).find((each) => each.device_id === "kiosk");
  await api.logOut({ uid: "dora", session_id });
  await until(() => clients[0].state === "stopped");
  assert.equal(clients[1].state, "connected");
  clients[1].stop();
});
