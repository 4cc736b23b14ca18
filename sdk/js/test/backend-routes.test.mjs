/** The methods of WukongApi: the request that each makes, and the answers that it accepts. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { fillPath, readAnswer } from "../src/backend/route.js";
import { ApiError, WukongApi } from "../src/backend.js";
import { group, OK, serve } from "./backend-world.mjs";

test("addresses may be a list or have commas, and need no scheme", async (context) => {
  const { requests } = serve(context);
  for (const [url, expected] of [
    [undefined, "http://127.0.0.1:5001"],
    ["a.test:80", "http://a.test:80"],
    [" , https://a.test/api// , b.test", "https://a.test/api"],
    [[new URL("https://a.test"), "b.test"], "https://a.test"],
  ]) {
    await new WukongApi({ url }).channel({});
    assert.equal(requests.at(-1).url, `${expected}/channel`);
  }
  for (const url of ["", [], " , "]) {
    assert.throws(() => new WukongApi({ url }), /names no address/);
  }
  assert.throws(() => new WukongApi("http://a.test"), /pass the address as an option/);
});

test("the token is sent without the line break of its file, and only if there is one", async (context) => {
  const { api, requests } = serve(context, undefined, { token: " secret\n" });
  await api.channel({});
  await new WukongApi({ url: "a.test" }).channel({});
  const json = { "Content-Type": "application/json", "X-Wukong-Check-Membership": "1" };
  assert.deepEqual([requests[0].headers, requests[1].headers], [{ ...json, token: "secret" }, json]);
});

test("parameters go into the path and the query, and options into neither", async (context) => {
  const server = serve(context, () => new Response('{"status":200,"tcp_addr":""}', { headers: { "x-node": "1" } }));
  const { api } = server;
  const nodes = [];
  const options = {
    raw: true,
    signal: new AbortController().signal,
    onHeaders: (all) => nodes.push(all.get("x-node")),
  };
  await api.getRoute();
  await api.getRoute({ uid: "a&b", unset: undefined, intranet: 0, ...options });
  await api.getRoute({ uid: "a" }, options);
  await api.channel(group("g"), { node_id: 2, ...options });
  await api.pluginconfigByPlugin({ on: 1 }, { plugin: "a/b" });
  await api.getPluginsByPath({ plugin: "p", path: "x y/z", raw: 1, signal: "s" }, options);
  assert.deepEqual(
    server.requests.map(({ method, path, body }) => [method, path, body]),
    [
      ["GET", "/route", null],
      ["GET", "/route?uid=a%26b&intranet=0", null],
      ["GET", "/route?uid=a", null],
      ["POST", "/channel?node_id=2", JSON.stringify({ ...group("g"), keep_flags: 1 })],
      ["POST", "/pluginconfig/a%2Fb", '{"on":1}'],
      ["GET", "/plugins/p/x%20y/z?raw=1&signal=s", null],
    ],
  );
  assert.deepEqual(nodes, ["1", "1", "1", "1"]);
  const signal = AbortSignal.abort();
  await assert.rejects(api.getRoute({ signal }), { name: "AbortError" });
  await assert.rejects(api.getRoute({ uid: "a" }, { signal }), { name: "AbortError" });
  assert.equal(server.requests.length, 6);
});

test("a parameter cannot lead to another route", () => {
  const fill = (plugin, path) => fillPath("/plugins/{plugin}/{path}", { plugin, path });
  for (const part of [undefined, "", ".", ".."]) {
    assert.throws(() => fill(part, "a"), /valid parameter plugin/);
    assert.throws(() => fill("a", part), /valid parameter path/);
  }
  for (const path of ["a/../b", "a//b", "/a"]) {
    assert.throws(() => fill("a", path), TypeError);
  }
  assert.equal(fill(0, ".../a.b?c#d"), "/plugins/0/.../a.b%3Fc%23d");
});

test("an answer must have one of the forms of its route", () => {
  const texts = ['{"status":200}', '{"status":"200"}', '{"id":0}', "[]", "null", "5", '"text"'];
  const accepts = (answers) => (text) => {
    try {
      readAnswer({ path: "/a", answers }, { response: {}, text });
      return true;
    } catch (error) {
      return assert.ok(error instanceof ApiError);
    }
  };
  for (const [answers, accepted] of [
    [undefined, ['{"status":200}']],
    [[".id"], ['{"id":0}']],
    [[".length"], []],
    [["object"], texts.slice(0, 3)],
    [
      ["array", "null"],
      ["[]", "null"],
    ],
    [["number"], ["5"]],
    [["any"], [...texts, ""]],
  ]) {
    assert.deepEqual([...texts, "", "<html>"].filter(accepts(answers)), accepted, `${answers}`);
  }
});

test("the API takes no other server's 200 for success", async (context) => {
  const server = serve(context);
  const writes = ["channelSubscriberAdd", "userToken", "messageSend", "messageRevoke", "importMessages"];
  const reads = ["message", "messages", "getRoute", "conversationSync", "getClusterChannels", "getMetrics"];
  for (const body of ["<html>Sign in</html>", "", "{}", "null", '{"status":"ok"}', '{"error":"sign in"}']) {
    server.answer = () => body;
    for (const name of [...writes, ...reads]) {
      await assert.rejects(server.api[name]({}), { status: 502, isOutcomeUnknown: true }, `${name}: ${body}`);
    }
  }
});

test("metrics are text, and an empty list may come as a status", async (context) => {
  const server = serve(context, () => "# HELP a");
  assert.equal(await server.api.getMetrics(), "# HELP a");
  await assert.rejects(server.api.channel({}), { status: 502 });
  server.answer = () => OK;
  await assert.rejects(server.api.getMetrics(), { status: 502 });
  assert.deepEqual([await server.api.userOnlinestatus([]), await server.api.channel({})], [[], OK]);
  server.answer = () => [{ uid: "ann" }];
  assert.deepEqual(await server.api.userOnlinestatus(["ann"]), [{ uid: "ann" }]);
});

test("a refusal that comes with HTTP 200 is an error", async (context) => {
  const server = serve(context);
  const common = { name: "ApiError", code: "", isOutcomeUnknown: false };
  for (const [name, answer, expected] of [
    ["userToken", { status: 19 }, { status: 403, reason: 19, message: /banned \(reason 19\)/ }],
    ["message", { status: 404 }, { status: 404, reason: 0, message: "/message: not found" }],
    ["messageSend", { ...OK, data: { reason: 24 } }, { status: 403, reason: 24, message: /disbanded/ }],
    ["messageSend", { ...OK, data: { reason: 4 } }, { status: 403, reason: 4, message: /refused \(reason 4\)/ }],
    [
      "messageSendbatch",
      { fail_uids: ["ben"], reason: ["no"] },
      { status: 403, code: "batch_refused", failures: [{ uid: "ben", reason: "no" }], message: /ben: no/ },
    ],
  ]) {
    server.answer = () => answer;
    await assert.rejects(server.api[name]({}), { ...common, ...expected });
  }
  for (const [name, answer] of [
    ["messageSend", { ...OK, data: { reason: 0 } }],
    ["message", { header: {}, status: 0 }],
    ["message", { header: {}, status: "19" }],
    ["userCall", { status: 19, data: { reason: 19 } }],
  ]) {
    server.answer = () => answer;
    assert.deepEqual(await server.api[name]({}), answer);
  }
});

test("an app's tests can replace a method", () => {
  const api = Object.assign(new WukongApi(), { channel: () => "replaced" });
  assert.equal(api.channel({}), "replaced");
});
