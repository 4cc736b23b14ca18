/** The boundaries of a chat's typists, mute, rules, quotes, ranges and badge. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ChatEntry } from "../src/client/chats/chat-entry.js";
import { MessageRange } from "../src/client/chats/message-range.js";
import { findQuotedSeq, Originals, withOriginal } from "../src/client/chats/originals.js";
import { OwnMute } from "../src/client/chats/own-mute.js";
import { isAuthorInTime, isChangeable, readRules } from "../src/client/chats/rules.js";
import { Typists } from "../src/client/chats/typists.js";
import { timedTest } from "./exact-clock.mjs";

function watchMute(mutedUntil) {
  const entry = { server: { muted_until: mutedUntil } };
  const startMs = Date.now();
  const connection = {
    state: "waiting",
    get now() {
      return (Date.now() - startMs) / 1000;
    },
  };
  const shown = [];
  const mute = new OwnMute(entry, connection, () => shown.push(mute.until));
  mute.watch();
  return { mute, entry, connection, shown };
}

function createEntry(server, position, ofEntry, store = { position, stamp: { firstSeq: 1 } }) {
  const changes = { ofEntry, forget: (isDropped) => isDropped() && delete changes.ofEntry };
  return Object.assign(new ChatEntry(store, changes), { server });
}

timedTest("each typist has their own six seconds, which keep no process alive", async (clock) => {
  const shown = [];
  const typists = new Typists(() => shown.push(typists.uids.join()));
  for (const uid of ["bob", "eve", "bob"]) {
    typists.set(uid, true);
    await clock.pass(1_000);
  }
  typists.set("other", false);
  assert.ok([...clock.timers].every((timer) => timer.isUnref));
  assert.equal(await clock.untilChange(() => typists.uids), 4_000);
  typists.set("bob", false);
  assert.deepEqual([shown, clock.timers.size], [["bob", "bob,eve", "bob", ""], 0]);
});

timedTest("a mute ends a second after its time, also if it was shortened", async (clock) => {
  const { mute, entry, shown } = watchMute(25);
  assert.equal(await clock.untilChange(() => shown.length), 26_000);
  for (const until of [100, 28]) {
    entry.server = { muted_until: until };
    mute.watch();
  }
  assert.equal(await clock.untilChange(() => shown.length), 3_000);
  assert.deepEqual([shown, clock.timers.size], [[25, 0, 100, 28, 0], 0]);
});

timedTest("a mute that ends while the device sleeps is noticed within 10 seconds", async (clock) => {
  const { connection, shown } = watchMute(3_000);
  Object.defineProperty(connection, "now", { value: 4_000 });
  assert.equal(await clock.untilChange(() => shown.length), 10_000);
});

timedTest("no timer runs without a mute, for an endless one, or after a stop", (clock) => {
  const { mute, connection } = watchMute(25);
  connection.state = "stopped";
  mute.watch();
  assert.deepEqual([watchMute().shown, watchMute(0).shown, clock.timers.size], [[], [Infinity], 0]);
});

test("each rule replaces only its own default", () => {
  const who = { post: "members", pin: "members", mentionAll: "members", reports: "operators" };
  const defaults = { history: "all", ...who, editSeconds: Infinity, recallSeconds: Infinity };
  assert.deepEqual(readRules(), defaults);
  for (const [field, value, name = field] of [
    ["history", "joined"],
    ["post", "moderators"],
    ["pin", "moderators"],
    ["reports", "moderators"],
    ["mention_all", "moderators", "mentionAll"],
    ["edit_seconds", 0, "editSeconds"],
    ["recall_seconds", 0, "recallSeconds"],
  ]) {
    assert.deepEqual(readRules({ rules: { [field]: value } }), { ...defaults, [name]: value });
  }
});

test("an author may change a stored, unlocked message until its time is over", () => {
  const own = { messageId: "9", fromUid: "ann", timestamp: 100 };
  const mayChange = (message) => isChangeable(message) && isAuthorInTime(message, "ann", 60, 159);
  assert.ok(mayChange(own));
  for (const fields of [
    { timestamp: 99 },
    { fromUid: "bob" },
    { isLocked: true },
    { messageId: "" },
    { isRemoved: true },
  ]) {
    assert.ok(!mayChange({ ...own, ...fields }), JSON.stringify(fields));
  }
});

test("a stored message can quote only an earlier one", () => {
  assert.deepEqual(
    [0, 4, 5, 6].map((messageSeq) => findQuotedSeq({ messageSeq, reply: { messageSeq: 5 } })),
    [5, 0, 0, 5],
  );
});

test("a quote shows its original only if that is the message which it names", () => {
  const original = { messageId: "9", messageSeq: 1, fromUid: "bob", text: "hi", image: "image", file: "file" };
  assert.deepEqual(withOriginal({ reply: { messageId: "" } }, original).reply, { ...original, state: "found" });
  assert.deepEqual([withOriginal({ reply: {} }, null), withOriginal({}, original)], [{ reply: {} }, {}]);
  for (const [found, state] of [
    [undefined, "loading"],
    [null, "missing"],
    [{ ...original, messageId: "8" }, "missing"],
    [{ ...original, isCommand: true }, "missing"],
    [{ ...original, isRemoved: true }, "removed"],
  ]) {
    assert.equal(withOriginal({ reply: { messageId: "9", state: "loading" } }, found).reply.state, state);
  }
});

test("originals take every state but an older one, and only of quoted messages", () => {
  const originals = new Originals();
  originals.add([1, 2], [{ messageSeq: 1, version: 2 }]);
  for (const [messageSeq, version, isTaken] of [
    [1, 1, false],
    [1, 2, true],
    [1, 3, true],
    [2, 0, true],
    [3, 1, false],
  ]) {
    const message = { messageSeq, version };
    assert.deepEqual([originals.update(message), originals.find(messageSeq) === message], [isTaken, isTaken]);
  }
});

test("a removed original is missing, and a forgotten one is unknown", () => {
  const originals = new Originals();
  const isFirst = (seq) => seq === 1;
  originals.add([1, 2], [{ messageSeq: 1 }, { messageSeq: 2 }]);
  assert.deepEqual([originals.remove(isFirst), originals.remove(isFirst), originals.find(1)], [true, false, null]);
  assert.deepEqual([originals.forget(isFirst), originals.forget(isFirst), originals.find(1)], [true, false, undefined]);
  assert.ok(originals.find(2));
});

test("a range has each message between its ends once, in order", () => {
  const range = new MessageRange(2, 5);
  const seqs = () => range.messages.map((each) => each.messageSeq);
  for (const messageSeq of [5, 1, 2, 6, 4, 3, 4]) {
    range.put({ messageSeq, isCommand: messageSeq === 3 });
  }
  assert.deepEqual([seqs(), range.find(3), range.hasOlder], [[2, 4, 5], undefined, true]);
  range.beginAt(4, false);
  range.put({ messageSeq: 3 });
  assert.deepEqual([seqs(), range.hasOlder], [[4, 5], false]);
  assert.deepEqual([range.remove((seq) => seq === 4), range.remove((seq) => seq === 4), seqs()], [true, false, [5]]);
});

test("the badge has the entry's unread messages and later ones, above the read position", () => {
  const server = { read_seq: 2, last_seq: 10, unread: 3 };
  for (const [position, markedSeq, unread] of [
    [5, 0, 3],
    [12, 0, 5],
    [12, 9, 3],
    [12, 11, 1],
    [12, 13, 0],
  ]) {
    const entry = createEntry(server, position, { read_seq: markedSeq });
    assert.deepEqual([entry.unread, entry.readSeq, entry.current.last_seq], [unread, Math.max(markedSeq, 2), 10]);
  }
});

test("an own message moves the read position only until an entry has it", () => {
  const entry = createEntry({ read_seq: 2, last_seq: 10 }, 12);
  for (const [seq, isOwn, readSeq] of [
    [10, true, 2],
    [11, true, 11],
    [12, false, 11],
  ]) {
    entry.onMessage(seq, isOwn);
    assert.equal(entry.readSeq, readSeq);
  }
});

test("a chat without an entry counts from its first delivered message that still exists", () => {
  const store = { position: 6, stamp: { firstSeq: 1 } };
  const entry = createEntry(undefined, 6, undefined, store);
  assert.equal(entry.unread, 0);
  entry.onMessage(5, false);
  entry.onMessage(6, false);
  assert.deepEqual([entry.readSeq, entry.unread], [4, 2]);
  store.stamp = { firstSeq: 6 };
  assert.deepEqual([entry.readSeq, entry.unread], [5, 1]);
});

test("a cleared entry is like a new one", () => {
  const entry = Object.assign(createEntry({ read_seq: 2 }, 9, { read_seq: 4 }), { preview: {}, tag: "a" });
  entry.onMessage(9, true);
  entry.clear();
  assert.deepEqual([entry, entry.readSeq, entry.current], [createEntry(), 0, {}]);
});
