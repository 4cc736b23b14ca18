/** Work that no user waits for: repeated reads, blocks, commands and notices to subscribers. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Background } from "../src/client/background.js";
import { Blocks } from "../src/client/blocks.js";
import { Commands } from "../src/client/commands.js";
import { Renderer } from "../src/client/events.js";
import { coalesce, Limiter } from "../src/client/util.js";
import { defer, rejectWith, settle, timedTest } from "./exact-clock.mjs";

/** answer: of each read, until the test replaces `server.answer`. */
function create(answer) {
  const server = { answer, reads: [] };
  const log = { error: [], command: [], typing: [], synced: [], syncsCount: 0, changesCount: 0 };
  const read = async (_, body, isUrgent) => {
    server.reads.push({ ...body, isUrgent });
    return server.answer();
  };
  const calls = { read, call() {}, supports: () => true };
  const emit = (name, detail) => log[name].push(detail);
  const background = new Background(calls, emit, () => log.syncsCount++);
  background.isRunning = true;
  const blocks = new Blocks(calls, background, () => log.changesCount++);
  const list = {
    chat: () => ({ typists: { set: (uid, isTyping) => isTyping && log.typing.push(uid) } }),
    find: (id) => ({ id, unread: Number(id === "unread"), isMarkedUnread: id === "marked" }),
    syncChat: (chat) => log.synced.push(chat.id),
  };
  const commands = new Commands({ options: {}, background, blocks, list, emit, connection: { uid: "ann" } });
  return { server, log, calls, background, blocks, commands };
}

timedTest("reads that fail together are repeated together, and refused ones never", async (clock) => {
  const { background, log } = create();
  for (const delayMs of [225, 450]) {
    background.retry("lost");
    background.retry({ status: 500 });
    assert.equal(await clock.untilChange(() => log.syncsCount), delayMs);
  }
  background.retry({ status: 400 });
  background.retry({ status: 403 });
  assert.deepEqual([clock.timers.size, log.error.length, log.error[0].message], [0, 6, "lost"]);
  background.syncSoon();
  assert.equal(await clock.untilChange(() => log.syncsCount), 300);
});

timedTest("after the connection has ended, nothing is read, used, reported or repeated", async (clock) => {
  const { background, server, log } = create(() => ({}));
  background.prerequisite = defer();
  const reads = [background.read("sync", {}), background.read("sync", {}, true)];
  await settle();
  background.syncSoon();
  background.stop();
  background.syncSoon();
  background.retry("lost");
  background.prerequisite.resolve();
  await Promise.all([...reads, background.read("sync", {})].map((read) => assert.rejects(read, { code: 0 })));
  assert.deepEqual([server.reads.map((each) => each.isUrgent), log.error, clock.timers.size], [[false, true], [], 0]);
});

timedTest("the list of blocks is replaced only when it differs", async () => {
  const { blocks, log } = create(() => ({ uids: ["c", "a"] }));
  blocks.restore(["a", "b"]);
  blocks.refresh();
  await settle();
  await blocks.change("a", true);
  await blocks.change("other", false);
  assert.deepEqual([blocks.uids, log.changesCount], [["a", "c"], 2]);
});

timedTest("stored blocks count, and other reads wait, only while the blocks are unknown", async () => {
  const { blocks, background } = create(() => ({ uids: ["read"] }));
  blocks.refresh();
  const { prerequisite } = background;
  assert.equal(await prerequisite, true);
  blocks.restore(["stored"]);
  assert.deepEqual(blocks.uids, ["read"]);
  blocks.clear();
  assert.deepEqual(blocks.uids, []);
  blocks.restore(["stored"]);
  blocks.refresh();
  assert.deepEqual(blocks.uids, ["stored"]);
  assert.equal(background.prerequisite, prerequisite);
});

timedTest("blocks that were on their way when the list was cleared are read again", async () => {
  const late = defer();
  const { blocks, server } = create(() => late);
  blocks.refresh();
  await settle();
  blocks.clear();
  server.answer = () => ({ uids: ["new"] });
  late.resolve({ uids: ["old"] });
  await settle();
  assert.deepEqual(blocks.uids, ["new"]);
});

timedTest("blocks are not read after a refusal, after a logout, or from a server without them", async () => {
  const { blocks, server, calls } = create(rejectWith(403));
  blocks.refresh();
  assert.deepEqual([await blocks.sync(), await blocks.sync()], [false, true]);
  blocks.refresh();
  blocks.clear();
  await settle();
  calls.supports = () => false;
  blocks.refresh();
  await settle();
  assert.deepEqual(server.reads, [{ cursor: "", isUrgent: true }]);
});

timedTest("the client reads 10,000 blocks, and reports that there are more", async () => {
  let count = 0;
  const { blocks, log } = create(() => ({ uids: Array.from({ length: 1_000 }, () => `u${count++}`), next: "more" }));
  blocks.refresh();
  await settle();
  assert.equal(blocks.uids.length, 10_000);
  assert.match(log.error[0].message, /first 10000 blocked/);
});

test("the latest 10,000 stored commands are recognised, and others take no room", () => {
  const { commands } = create();
  const isNew = (messageSeq) => commands.remember({ messageId: `${messageSeq}`, messageSeq });
  for (let seq = 1; seq <= 10_000; seq++) {
    isNew(seq);
  }
  assert.deepEqual([0, 0, 1, 10_001, 2, 1].map(isNew), [true, true, false, true, false, true]);
});

test("the user and blocked users never type, and only the system clears a badge", async () => {
  const { commands, blocks, log } = create();
  const push = (fromUid, cmd, channel_id) =>
    commands.deliver({ fromUid, channelType: 2, content: { cmd, param: { channel_id } } });
  blocks.restore(["troll"]);
  for (const uid of ["ann", "bob", "troll"]) {
    await push(uid, "typing");
    await push(uid, "unreadClear", "unread");
  }
  for (const id of ["read", "unread", "marked"]) {
    await push("", "unreadClear", id);
  }
  assert.deepEqual([log.typing, log.synced, log.command.length], [["bob"], ["unread", "marked"], 2]);
});

test("a subscriber hears the last value of each turn if it is new, until it leaves", async () => {
  const renderer = new Renderer();
  const shown = [];
  let value = 0;
  const change = (...values) => {
    for (value of values) {
      renderer.schedule();
    }
    return settle();
  };
  const leave = renderer.watch(
    () => value,
    (each) => shown.push(each),
  );
  await change(1, 2);
  await change(2);
  await change(0);
  leave();
  await change(3);
  assert.deepEqual(shown, [0, 2, 0]);
});

test("requests during a run share one later run, also if the first one fails", async () => {
  const first = defer();
  let runsCount = 0;
  const run = coalesce(() => (++runsCount === 1 ? first : runsCount));
  const failed = assert.rejects(run());
  await settle();
  const later = [run(), run()];
  await settle();
  assert.equal(runsCount, 1);
  first.reject(new Error("lost"));
  await failed;
  assert.deepEqual(await Promise.all(later), [2, 2]);
});

test("a failed task frees its place for the urgent ones, in their order", async () => {
  const limiter = new Limiter(1);
  for (let round = 0; round < 2; round++) {
    const order = [];
    const failed = assert.rejects(limiter.run(false, rejectWith(500)));
    await Promise.all([failed, ...[3, 1, 4, 2].map((place) => limiter.run(place < 3, () => order.push(place)))]);
    assert.deepEqual(order, [1, 2, 3, 4]);
  }
});
