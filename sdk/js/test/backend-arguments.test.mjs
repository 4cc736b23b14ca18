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
    await rejects(api.channelSubscriberRemove({ channel_id: "g", channel_type }), /^channel_type/);
  }
  for (const method of ["userMute", "userUnmute", "erase", "retentionRun"]) {
    await rejects(api[method](group(undefined)), /^channel_id is missing/);
  }
  await rejects(api.getChannelSubscribers({ channel_id: "g", channel_type: NaN }), /^channel_type/);
  await rejects(api.messageSend({ ...group("g"), expire: NaN }), /^expire must be a finite number/);
  assert.deepEqual(requests, []);
});

test("unusual arguments with a clear meaning are sent", async (context) => {
  const { api, requests } = serve(context, () => ({ ...OK, start_message_seq: 0, messages: [] }));
  await api.messageSend({ channel_id: "g", channel_type: 0, payload: {}, expire: Infinity });
  await api.messageSend({ subscribers: ["bob"], payload: Object.assign(new Map(), { toJSON: () => ({ type: 9 }) }) });
  await api.channelMessagesync({ ...group("g"), limit: NaN, end_message_seq: Infinity });
  await api.userMute({ uid: "bob", channel_id: undefined });
  await api.userMute({ uid: "bob", ...group("") });
  assert.equal(requests.length, 5);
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
