/** Signed tokens, and the calls that a back end answers itself. */
import assert from "node:assert/strict";
import { createHmac } from "node:crypto";
import { test } from "node:test";
import { createBackend, signToken } from "../src/backend.js";
import { OK, refuse, SECRET, serve } from "./backend-world.mjs";

const NOW_S = 1_800_000_000;
const WS = { wsUrl: "wss://im.test" };

/** Checks a token's header and signature, and returns its claims. */
function verify(token, secret = SECRET) {
  assert.match(token, /^[\w-]+\.[\w-]+\.[\w-]+$/);
  const [header, claims, signature] = token.split(".");
  const decode = (part) => JSON.parse(Buffer.from(part, "base64url"));
  assert.deepEqual(decode(header), { alg: "HS256", typ: "JWT" });
  assert.equal(signature, createHmac("sha256", secret).update(`${header}.${claims}`).digest("base64url"));
  return decode(claims);
}

test("a token names its user, and lasts an hour on all kinds of devices unless the options differ", async (context) => {
  context.mock.method(Date, "now", () => NOW_S * 1000 - 999);
  const sub = "小明???>>>";
  assert.deepEqual(verify(await signToken(SECRET, sub)), { sub, iat: NOW_S - 1, exp: NOW_S + 3_600, device_level: 2 });
  const token = await signToken(SECRET, sub, { lifetimeS: 5, deviceLevel: 0, deviceFlag: 0, audience: "chat" });
  assert.deepEqual(verify(token), {
    sub,
    iat: NOW_S - 1,
    exp: NOW_S + 5,
    aud: "chat",
    device_level: 0,
    device_flag: 0,
  });
});

test("a token needs a secret of 32 bytes, a uid, and a lifetime that ends", async () => {
  const chinese = "密".repeat(11);
  verify(await signToken(chinese, "ann"), chinese);
  for (const secret of [SECRET.slice(1), "", undefined, Buffer.from(SECRET)]) {
    await assert.rejects(signToken(secret, "ann"), /wukong.tokenSecret/);
  }
  for (const uid of ["", " ", 7, undefined]) {
    await assert.rejects(signToken(SECRET, uid), /uid must be a non-empty string/);
  }
  for (const uid of ["ann@example.com", "a#1", "a&b"]) {
    await assert.rejects(signToken(SECRET, uid), /@, # or &; use the user's id/);
  }
  await assert.rejects(signToken(SECRET, "ann\ud83d"), /valid Unicode/);
  assert.equal(verify(await signToken(SECRET, "ann😀")).sub, "ann😀");
  await assert.rejects(signToken(SECRET, "长".repeat(1_000)), /shorter uid/);
  for (const lifetimeS of [0, -1, Infinity, Number.NaN, "5"]) {
    await assert.rejects(signToken(SECRET, "ann", { lifetimeS }), /lifetimeS/);
  }
});

test("a uid that leaves no room for the time of signing gets a token without it", async () => {
  const token = await signToken(SECRET, "a".repeat(2_967));
  assert.equal(token.length, 4_096);
  assert.deepEqual(Object.keys(verify(token)), ["sub", "exp", "device_level"]);
});

test("each session stores a new random token beside the earlier ones", async (context) => {
  const { api, requests } = serve(context);
  const web = await createBackend(api, "ann", WS)("session", { uid: "bob", deviceFlag: 2 });
  const phone = await createBackend(api, "ann", { ...WS, deviceFlag: 0, deviceLevel: 0 })("session", {});
  assert.match(web.token, /^[0-9a-f]{64}$/);
  assert.notEqual(web.token, phone.token);
  assert.deepEqual([web.uid, web.url, web.deviceFlag, phone.deviceFlag], ["ann", WS.wsUrl, 1, 0]);
  assert.deepEqual(
    requests.map(({ path, json }) => [path, json]),
    [
      ["/user/token", { uid: "ann", token: web.token, device_flag: 1, device_level: 2, keep_earlier: 1 }],
      ["/user/token", { uid: "ann", token: phone.token, device_flag: 0, device_level: 0, keep_earlier: 1 }],
    ],
  );
});

test("with a secret, a session signs a token for its kind of device, and stores none", async (context) => {
  const { api, requests } = serve(context);
  const options = { ...WS, tokenSecret: SECRET, tokenAudience: "chat", deviceLevel: 1 };
  const { iat, exp, ...claims } = verify((await createBackend(api, "ann", options)("session", {})).token);
  assert.deepEqual([claims, requests], [{ sub: "ann", aud: "chat", device_level: 1, device_flag: 1 }, []]);
});

test("without the option wsUrl, a session has the user's route, and prefers its secure address", async (context) => {
  const route = { tcp_addr: "tcp", ws_addr: "ws://plain", wss_addr: "wss://secure" };
  const { api, requests } = serve(context, () => route);
  const call = createBackend(api, "ann", { tokenSecret: SECRET });
  assert.deepEqual([(await call("session", {})).url, requests[0].path], ["wss://secure", "/route?uid=ann"]);
  route.wss_addr = "";
  assert.equal((await call("session", {})).url, "ws://plain");
});

test("a banned user gets no session, and other failures are no ban", async (context) => {
  const server = serve(context, () => ({ status: 19 }));
  const call = createBackend(server.api, "ann", WS);
  await assert.rejects(call("session", {}), { status: 403, code: "banned", reason: 19 });
  server.answer = () => refuse(403);
  await assert.rejects(call("session", {}), { status: 403, code: "" });
});

test("a session lists the calls for which one of the grants is enough", async (context) => {
  const { api } = serve(context);
  const listCalls = async (grants) => (await createBackend(api, "ann", { ...WS, grants })("session", {})).calls;
  assert.deepEqual(await listCalls([]), ["session", "logout"]);
  assert.deepEqual(await listCalls(["members", "react"]), ["session", "logout", "react", "members"]);
  const byDefault = await listCalls(undefined);
  const names = ["sync", "edit", "pin", "members", "presence", "search", "block", "report", "mute"];
  assert.deepEqual(
    names.filter((name) => byDefault.includes(name)),
    ["sync", "edit", "pin"],
  );
});

test("a logout ends only the user's devices of the back end's kind", async (context) => {
  const { api, requests } = serve(context);
  assert.deepEqual(await createBackend(api, "ann")("logout", { uid: "bob", device_flag: -1 }), OK);
  await createBackend(api, "ann", { deviceFlag: 0 })("logout", {});
  assert.deepEqual(
    requests.map(({ path, json }) => [path, json]),
    [1, 0].map((flag) => ["/user/device_quit", { uid: "ann", device_flag: flag }]),
  );
});

test("allow judges a session and a logout before any request", async (context) => {
  const { api, requests } = serve(context);
  for (const call of ["session", "logout"]) {
    const allow = (access) => assert.deepEqual(access, { uid: "ann", call });
    await assert.rejects(createBackend(api, "ann", { allow })(call, {}), { status: 403, code: "not_allowed" });
  }
  assert.deepEqual(requests, []);
});

test("a request for one device is not sent while a node could ignore its id, or if the id is missing", async (context) => {
  const server = serve(context);
  const { api } = server;
  for (const answer of [() => refuse(404), () => ({ devices: [], is_available: false })]) {
    server.answer = answer;
    await assert.rejects(api.userToken({ uid: "ann", token: "t", device_id: "phone" }), { code: "upgrade_needed" });
    await assert.rejects(api.logOut({ uid: "ann", session_id: 7 }), { code: "upgrade_needed" });
  }
  for (const target of [{ device_id: undefined }, { device_id: "" }, { session_id: null }, { session_id: 0 }]) {
    await assert.rejects(api.userDeviceQuit({ uid: "ann", ...target }), TypeError);
  }
  await assert.rejects(createBackend(api, "ann", WS)("session", { device_id: 7 }), { status: 400 });
  assert.deepEqual(new Set(server.requests.map(({ path }) => path)), new Set(["/user/devices?uid=ann"]));
});

test("logOut logs out all kinds of devices unless it names one", async (context) => {
  const { api, requests } = serve(context);
  await api.logOut({ uid: "ann" });
  await api.logOut({ uid: "ann", device_flag: 0 });
  assert.deepEqual(
    requests.map(({ json }) => json.device_flag),
    [-1, 0],
  );
});
