/** A wrong argument of WukongApi fails before any request. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { WukongApi } from "../src/backend.js";
import { group, OK, serve } from "./backend-world.mjs";

const rejects = (call, message) => assert.rejects(call, { name: "TypeError", message });

test("content that would be lost is rejected", async (context) => {
  const { api, requests } = serve(context);
  for (const payload of [Promise.resolve("a"), new ArrayBuffer(1), new Blob(["a"]), new Map([[1, 2]])]) {
    await rejects(api.messageSend({ ...group("g"), payload }), /^payload has the type/);
    await rejects(api.sendFile(new File(["a"], "a.txt"), { ...group("g"), payload }), /^payload has the type/);
    await rejects(api.channelData({ ...group("g"), data: payload }), /^data has the type/);
  }
  for (const file of [Buffer.from("a"), "a.txt", undefined]) {
    await rejects(api.sendFile(file, group("g")), /must be a File/);
  }
  assert.deepEqual(requests, []);
});

test("an incomplete channel, and a number that would become null, are rejected", async (context) => {
  const { api, requests } = serve(context);
  for (const channel_type of [undefined, null, NaN, Infinity]) {
    await rejects(api.messageSend({ channel_id: "g", channel_type }), /^channel_type/);
    await rejects(api.channelDelete({ channel_id: "g", channel_type }), /^channel_type/);
  }
  for (const method of ["userMute", "userUnmute", "erase", "retentionRun"]) {
    await rejects(api[method](group(undefined)), /^channel_id is missing/);
  }
  await rejects(api.getChannelSubscribers({ channel_id: "g", channel_type: NaN }), /^channel_type/);
  await rejects(api.messageSend({ ...group("g"), expire: NaN }), /^expire must be a finite number/);
  assert.deepEqual(requests, []);
});

test("a search always has a text, without which it would list chats that the user has left", async (context) => {
  const { api, requests } = serve(context, () => ({ messages: [] }));
  for (const text of [undefined, "", "noon"]) {
    await api.getMessageSearch({ uid: "ann", text });
  }
  assert.deepEqual(
    requests.map(({ path }) => path),
    ["", "", "noon"].map((text) => `/message/search?uid=ann&text=${text}`),
  );
});

test("an empty filter deletes nothing, but an omitted or null one selects everything", async (context) => {
  const { api, requests } = serve(context, () => ({ ...OK, erased: 0, retired: 0, events: 0, cursor: "" }));
  for (const [method, body, filter] of [
    ["erase", { uid: "ann" }, "channel_id"],
    ["retentionRun", {}, "channel_id"],
    ["webhookRefusedDrop", { all: true }, "event"],
  ]) {
    const call = (value) => api[method]({ ...body, [filter]: value });
    await rejects(call(""), new RegExp(`^${filter} is empty`));
    await rejects(call({ toJSON: () => "" }), /is empty/);
    await rejects(api[method]({ toJSON: () => ({ ...body, [filter]: "" }) }), /is empty/);
    await Promise.all([undefined, null, "one"].map(call));
    assert.equal(requests.splice(0).length, 3);
  }
  await api.webhookRefusedDrop({ ids: ["3.2.1"], event: "" });
});

test("unusual arguments with a clear meaning are sent", async (context) => {
  const { api, requests } = serve(context, () => ({ ...OK, start_message_seq: 0, messages: [] }));
  await api.messageSend({ channel_id: "g", channel_type: 0, payload: {}, expire: Infinity });
  await api.messageSend({ subscribers: ["bob"], payload: Object.assign(new Map(), { toJSON: () => ({ type: 9 }) }) });
  await api.channelMessagesync({ ...group("g"), limit: NaN, end_message_seq: Infinity });
  await api.userMute({ uid: "bob", channel_id: undefined });
  assert.equal(requests.length, 4);
});

test("the constructor rejects a timeout or token with which no request can work", () => {
  for (const timeoutMs of [NaN, 0, -1, null]) {
    assert.throws(() => new WukongApi({ timeoutMs }), /timeoutMs must be/);
  }
  for (const token of ["密", "a\nb"]) {
    assert.throws(() => new WukongApi({ token }), /use an ASCII token/);
  }
});

test("a very long timeout doesn't end a request immediately", async (context) => {
  for (const timeoutMs of [Infinity, 2 ** 31, "500000"]) {
    const { api, requests } = serve(context, () => sleep(5, OK), { timeoutMs });
    await api.userMute({ uid: "bob" });
    assert.equal(requests[0].signal.aborted, false);
  }
});

test("an undefined list replaces nothing, but an omitted, null or empty one does", async (context) => {
  const { api, requests } = serve(context);
  const lists = { channel: "subscribers", channelBlacklistSet: "uids", channelWhitelistSet: "uids" };
  for (const [method, name] of Object.entries(lists)) {
    const replace = (fields) => api[method]({ ...group("g"), reset: 1, ...fields });
    await rejects(replace({ [name]: undefined }), /is undefined/);
    await rejects(replace({ [name]: [null, null] }), /must be a string, not null/);
    await Promise.all([{}, { [name]: null }, { [name]: [] }, { [name]: ["ann", null] }].map(replace));
    assert.equal(requests.splice(0).length, 4);
  }
  await api.channel({ ...group("g"), subscribers: undefined });
});

test("a user who can't log in is put on no list, but can be removed", async (context) => {
  const { api, requests } = serve(context);
  const uids = ["ben", "ann@example.com"];
  const body = { ...group("g"), subscribers: uids, uids };
  const lists = ["BlacklistAdd", "BlacklistSet", "WhitelistAdd", "WhitelistSet", "SubscriberAdd", ""];
  for (const method of [...lists.map((each) => `channel${each}`), "tmpchannelSubscriberSet"]) {
    await rejects(api[method](body), /"ann@example.com": uid must not contain @/);
  }
  assert.deepEqual(requests, []);
  await Promise.all([api.channelSubscriberRemove(body), api.channelBlacklistRemove(body)]);
});

test("a removal without a type names a group, so that it works with WuKongIM", async (context) => {
  const { api, requests } = serve(context);
  for (const channel_type of [undefined, null, 0, 9]) {
    const row = { channel_id: "g", channel_type, subscribers: ["ann"] };
    for (const body of [row, { toJSON: () => row }]) {
      await api.channelSubscriberRemove(body);
      assert.deepEqual(requests.pop().json, { ...row, channel_type: channel_type || 2 });
    }
  }
  await rejects(api.channelSubscriberRemove({ channel_id: "g", channel_type: NaN }), /^channel_type/);
});

test("fields that an endpoint ignores can have any value", async (context) => {
  const { api, requests } = serve(context, ({ path }) => (path.includes("sync") ? [] : { ...OK, subscribers: [] }));
  const row = { ...group("g"), owner_uid: 7, uid: 1.5, uids: 12, score: NaN, data: new Map(), members: [{ uid: 7 }] };
  await api.channelSubscriberAdd({ ...row, subscribers: ["ann"] });
  await api.conversationSyncByChannels({ uid: "ann", channels: [row] });
  await api.listSubscribers(row);
  assert.equal(requests.length, 3);
});

test("null omits an optional id in a URL, but never widens a filter to other users", async (context) => {
  const { api, requests } = serve(context, () => ({ tcp_addr: "", message_seq: 0, channel_id: "", data: [] }));
  await api.getRoute({ uid: null });
  await api.getMessageExplain({ client_msg_no: null });
  await api.getClusterMessages({ message_id: null });
  assert.doesNotMatch(requests.map((each) => each.path).join(), /\?/);
  for (const method of ["getMessageSearch", "getConnz", "getUserLogins"]) {
    await rejects(api[method]({ uid: null }), /^uid must be a string/);
  }
  await rejects(api.getMessageSearch({ text: "noon", uid: undefined }), /^uid is undefined/);
});

test("an unset id widens neither a read nor a mute", async (context) => {
  const { api } = serve(context);
  const group = { channel_id: "g", channel_type: 2 };
  for (const login_uid of [undefined, null, ""]) {
    await rejects(api.messages({ ...group, login_uid, message_seqs: [1] }), /^login_uid is empty/);
    await rejects(api.getChannelLastMessage({ ...group, login_uid }), /^login_uid is empty/);
  }
  await rejects(api.userMute({ ...group, uid: "ann", channel_id: "" }), /^channel_id is missing/);
});

test("each client logs the first hint of each endpoint", async (context) => {
  const { mock } = context.mock.method(console, "warn", () => {});
  const server = serve(context);
  await server.api.channel(group("g"));
  server.answer = () => Response.json({ ...OK, tcp_addr: "" }, { headers: { "X-Wukong-Hint": "Check it." } });
  for (const api of [server.api, new WukongApi({ url: "http://a.test" })]) {
    for (const uid of ["ann", "ben"]) {
      await api.channel(group(uid));
      await api.getRoute({ uid });
    }
  }
  const paths = mock.calls.map((each) => each.arguments[0].match(/(\/\S+) .*Check it\.$/)[1]);
  assert.deepEqual(paths, ["/channel", "/route", "/channel", "/route"]);
});
