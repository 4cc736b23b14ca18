/** JSON of the HTTP API: ids of 64 bits, and payloads. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { convertAnswer, parseAnswer, stringifyRequest } from "../src/backend/json.js";
import { group, serve, toBase64 } from "./backend-world.mjs";

const ID = "9223372036854775807";

test("only integers that JavaScript would round become strings", () => {
  for (const [text, value] of [
    [ID, ID],
    [`-${ID}`, `-${ID}`],
    ["9007199254740992", "9007199254740992"],
    ["9007199254740991", 9007199254740991],
    ["-9007199254740991", -9007199254740991],
    [`0.${ID}`, Number(`0.${ID}`)],
    [`${ID}.5`, 2 ** 63],
    [`${ID}e-3`, Number(`${ID}e-3`)],
    [`${ID}E+1`, Number(`${ID}E+1`)],
  ]) {
    assert.deepEqual(parseAnswer(`[${text},{"a":${text}}]`), [value, { a: value }], text);
  }
});

test("digits in a string stay as they are, also after escapes", () => {
  for (const note of [ID, `"message_id":${ID}`, `\\" ${ID}`, "ends with \\"]) {
    assert.deepEqual(parseAnswer(`{"note":${JSON.stringify(note)},"id":${ID}}`), { note, id: ID });
  }
});

test("an id is sent with all its digits, and refused if it may have lost some", () => {
  const stringify = (ids) => stringifyRequest({ ids }, { ids: "id" }, false);
  assert.equal(stringify([ID, BigInt(ID), 7, "0", null]), `{"ids":[${ID},${ID},7,0,null]}`);
  for (const id of [Number(ID), 1.5, -1, "-1", "", "01", "1e3", '1,"admin":1', "x1", "1\n", true, {}]) {
    assert.throws(() => stringify(id), { name: "TypeError", message: /^ids must be a string of digits/ }, `${id}`);
  }
});

test("a request leaves out undefined fields, and converts only those that its route names", () => {
  const body = { 'a"b': ID, gone: undefined, constructor: [1], empty: null, inner: { id: ID, other: ID } };
  assert.equal(
    stringifyRequest(body, { empty: "payload", inner: { id: "id" } }, false),
    `{"a\\"b":"${ID}","constructor":[1],"empty":null,"inner":{"id":${ID},"other":"${ID}"}}`,
  );
  assert.throws(() => stringifyRequest("text", { id: "id" }, false), /the body must be an object/);
});

test("a payload is sent in base64: a string as a text message, bytes as they are, and all else as JSON", () => {
  const send = (payload, isRaw = false) => JSON.parse(stringifyRequest({ payload }, { payload: "payload" }, isRaw));
  assert.deepEqual(
    ["你好", new Uint8Array([251, 255]), { type: 9 }, [1, 2]].map((each) => send(each).payload),
    [toBase64({ type: 1, content: "你好" }), "+/8=", toBase64({ type: 9 }), toBase64([1, 2])],
  );
  assert.equal(send("aGk=", true).payload, "aGk=");
  assert.equal(stringifyRequest({ id: ID }, { id: "id" }, true), `{"id":${ID}}`);
});

test("an answer has ids as strings and decoded payloads, or with `raw` base64", () => {
  const kinds = { rows: { id: "id", payload: "payload", stream: "text", extra: { id: "id" } } };
  const createAnswer = () => ({
    id: 1,
    rows: [
      { id: 0, payload: toBase64({ content: "你好" }), stream: btoa("12"), extra: { id: 5 } },
      { id: null, payload: btoa("no JSON"), extra: null },
    ],
  });
  assert.deepEqual(convertAnswer(createAnswer(), kinds, false), {
    id: 1,
    rows: [
      { id: "0", payload: { content: "你好" }, stream: "12", extra: { id: "5" } },
      { id: null, payload: "no JSON", extra: null },
    ],
  });
  const [raw] = convertAnswer(createAnswer(), kinds, true).rows;
  assert.deepEqual(raw, { ...createAnswer().rows[0], id: "0", extra: { id: "5" } });
});

test("a method converts its request and its answer as its route says", async (context) => {
  const payload = toBase64({ type: 9, message_id: 5 });
  const { api, requests } = serve(context, () => `{"header":{},"message_id":${ID},"payload":"${payload}"}`);
  const body = { ...group("g"), message_id: ID };
  assert.deepEqual(await api.message(body), { header: {}, message_id: ID, payload: { type: 9, message_id: 5 } });
  assert.equal((await api.message(body, { raw: true })).payload, payload);
  assert.equal(requests[1].body, `{"channel_id":"g","channel_type":2,"message_id":${ID}}`);
  await api.messageUpdate({ payload }, { raw: true }).catch(() => {});
  assert.equal(requests[2].json.payload, payload);
});

test("a uid or channel id that would arrive as another one is rejected before any request", async (context) => {
  const { api, requests } = serve(context);
  const wrong = [2 ** 60, Number.NaN, Buffer.from("bob"), {}, ["a", "b"], Promise.resolve("bob"), () => "", "b\ud800"];
  for (const [call, alsoWrong] of [
    [(id) => api.messageSend({ from_uid: id }), [7]],
    [(id) => api.messageSendbatch({ client_msg_no: id }), [7]],
    [(id) => api.channelSubscriberRemove({ subscribers: ["ann", id] }), [undefined]],
    [(id) => api.userOnlinestatus([id]), [undefined]],
    [(id) => api.conversationSyncByChannels({ channels: [group(id)] }), []],
    [(id) => api.getChannelSubscribers(group(id)), [null]],
  ]) {
    for (const id of [...wrong, ...alsoWrong]) {
      await assert.rejects(call(id), { name: "TypeError", message: /must be a string|not valid Unicode/ });
    }
  }
  await assert.rejects(api.channelBlacklistSet({ uids: "bob" }), /uids must be an array/);
  assert.deepEqual(requests, []);
});

test("ids that keep their value are accepted, and the app's own data is not checked", async (context) => {
  const { api, requests } = serve(context, () => ({ status: 200, subscribers: [] }));
  const objectId = { toJSON: () => "7", toString: () => "7" };
  for (const id of [7, 7n, objectId]) {
    await api.getChannelSubscribers(group(id));
    assert.match(requests.at(-1).path, /channel_id=7&/);
  }
  await api.messageSend({ ...group(objectId), from_uid: undefined, subscribers: ["😀"], payload: [{ uid: 7 }] });
  assert.equal(requests.at(-1).json.channel_id, "7");
});

test("a payload loses the download keys of stored files", () => {
  const url = `https://im.test/wukong-files/wkfile${"a".repeat(36)}/菜单.pdf`;
  const keyed = { url: `${url}?key=a-B_9` };
  for (const payload of [keyed, Buffer.from(JSON.stringify(keyed))]) {
    assert.equal(stringifyRequest(payload, "payload", false), `"${toBase64({ url })}"`);
  }
});
