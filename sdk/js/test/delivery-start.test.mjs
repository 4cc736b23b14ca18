import assert from "node:assert/strict";
import { test } from "node:test";
import { DeliveryStart } from "../src/client/chats/delivery-start.js";

const NOW = 1_000_000;
const chat = {};
const entry = (fields) => ({ first_seq: 1, begin_seq: 0, read_seq: 0, last_seq: 9, timestamp: NOW + 1, ...fields });

function afterFirstSync(startsUnread = false) {
  const start = new DeliveryStart(startsUnread);
  start.onFullSync([NOW - 500, NOW], 1);
  return start;
}

test("a chat of the first answer delivers only later messages, or its unread ones if the client asks for them", () => {
  assert.deepEqual(new DeliveryStart(false).find(chat, entry({ read_seq: 4 }), Infinity), { afterSeq: 9 });
  assert.deepEqual(new DeliveryStart(true).find(chat, entry({ read_seq: 4 }), Infinity), { afterSeq: 4 });
});

test("a new chat delivers from where the user joined, but no message that retention has deleted", () => {
  assert.deepEqual(afterFirstSync().find(chat, entry({ begin_seq: 3 }), 0), { afterSeq: 3 });
  assert.deepEqual(afterFirstSync().find(chat, entry({ begin_seq: 3, first_seq: 7 }), 0), { afterSeq: 6 });
});

test("a chat from a node whose clock is up to a minute behind is new", () => {
  assert.equal(afterFirstSync().find(chat, entry({ timestamp: NOW - 60 }), 0).afterSeq, 0);
  assert.equal(afterFirstSync().find(chat, entry({ timestamp: NOW - 61 }), 0).afterSeq, 9);
});

test("a chat that looks new but is partly read may be an old one", () => {
  const { mayBeOld } = afterFirstSync().find(chat, entry({ read_seq: 8 }), 0);
  assert.deepEqual(mayBeOld, { beforeMs: (NOW - 60) * 1000, lastSeq: 8 });
});

test("a chat whose id the first sync has returned stays old when a message overtakes its entry", () => {
  const start = afterFirstSync(true);
  start.markOld(chat);
  assert.deepEqual(start.find(chat, entry({ read_seq: 4 }), 0), { afterSeq: 4 });
});

test("a restarted bot gets all messages of a chat that began after its first start, also read ones", () => {
  const start = new DeliveryStart(true);
  start.earlierSince = NOW;
  assert.equal(start.find(chat, entry({ read_seq: 9 }), Infinity).afterSeq, 0);
  start.onFullSync([NOW + 5_000], 1);
  assert.equal(start.firstSince, NOW);
});

test("later syncs raise the time of old chats, but not the one that a bot stores", () => {
  const start = afterFirstSync(true);
  start.onFullSync([NOW + 600], 1);
  start.onFullSync([], 1);
  assert.deepEqual([start.since, start.firstSince], [NOW + 540, NOW - 60]);
});
