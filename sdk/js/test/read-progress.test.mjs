/** Where the elements open a chat, and what they mark as read. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { findCurrent, findIndexFrom, locate } from "../src/elements/messages/positions.js";
import { ReadProgress } from "../src/elements/messages/read-progress.js";
import { chatTest } from "./chat-world.mjs";
import { chatWith, createContext, messageAt, messagesFrom, waiting } from "./shown-chat.mjs";

const RECALLED = { isRemoved: true };

function follow(messages, fields) {
  const { client } = createContext();
  const chat = chatWith(messages, fields);
  return { client, chat, progress: new ReadProgress(client, chat) };
}

for (const [name, messages, unread, firstSeq] of [
  ["only unread messages follow", messagesFrom(1, 30), 25, 6],
  ["later ones are recalled", [...messagesFrom(1, 6), ...messagesFrom(7, 29, RECALLED), messageAt(30)], 2, 6],
  ["the next ones are recalled", [...messagesFrom(1, 5), ...messagesFrom(6, 29, RECALLED), messageAt(30)], 1, 30],
  ["the user was no member for a while", messagesFrom(1, 30), 3, 6],
  ["the last ones are hidden", messagesFrom(1, 10), 25, 6],
  ["the next ones are commands or hidden", [...messagesFrom(1, 5), ...messagesFrom(9, 30)], 25, 9],
  ["an own message has failed", [...messagesFrom(1, 30), waiting("own", "failed")], 25, 6],
]) {
  test(`a chat opens at its first unread message, below the line, if ${name}`, () => {
    const { progress } = follow(messages, { readSeq: 5, firstUnreadSeq: 6, unread });
    assert.deepEqual([progress.firstUnseen.messageSeq, progress.lineSeq], [firstSeq, firstSeq]);
    assert.equal(progress.lacksUnseen, false);
  });
}

test("a chat opens at its end if it is read, loading or a live room, or has nothing new to show", () => {
  const unread = { readSeq: 5, unread: 4 };
  for (const fields of [{ readSeq: 5 }, { ...unread, isLoaded: false }, { ...unread, type: 9 }]) {
    assert.equal(follow(messagesFrom(1, 9), fields).progress.firstUnseen, undefined);
  }
  assert.equal(follow([...messagesFrom(1, 5), waiting("own")], unread).progress.firstUnseen, undefined);
});

test("the list stops at the first message that the user has not passed, and the line stays", () => {
  const { chat, progress } = follow(messagesFrom(1, 30), { readSeq: 5, firstUnreadSeq: 6, unread: 25 });
  progress.pass(12);
  progress.pass(8);
  assert.deepEqual([progress.unseenSeq, progress.lineSeq], [13, 6]);
  chat.readSeq = 20;
  assert.deepEqual([progress.unseenSeq, progress.lineSeq], [21, 6]);
  progress.passAll();
  assert.equal(progress.firstUnseen, undefined);
});

test("after a restore, new messages with passed seqs are unseen", () => {
  const { chat, progress } = follow(messagesFrom(1, 30), { readSeq: 30 });
  progress.passAll();
  Object.assign(chat, chatWith(messagesFrom(1, 10), { readSeq: 10 }));
  progress.forgetLost();
  Object.assign(chat, chatWith(messagesFrom(1, 12), { readSeq: 10, unread: 2 }));
  assert.equal(progress.unseenSeq, 11);
});

test("messages that an own one has skipped are unseen until the user has passed the last", () => {
  const messages = [messageAt(1), messageAt(2, { fromUid: "ann" }), ...messagesFrom(3, 9)];
  const { progress } = follow(messages, { readSeq: 10, skipped: { firstSeq: 2, lastSeq: 9 } });
  assert.deepEqual([progress.firstUnseen.messageSeq, progress.lineSeq], [3, 3]);
  progress.pass(8);
  assert.equal(progress.unseenSeq, 9);
  progress.pass(9);
  assert.equal(progress.unseenSeq, 0);
});

test("nothing is marked, and no line shows, while the first unread messages are not loaded", () => {
  const fields = { readSeq: 49, firstUnreadSeq: 50, unread: 51, hasOlder: true };
  const { chat, progress } = follow(messagesFrom(51, 100), fields);
  progress.onSeen(chat.messages[9]);
  assert.deepEqual([progress.lacksUnseen, progress.lineSeq, chat.marks], [true, 0, []]);
  progress.pass(50);
  progress.onSeen(chat.messages[9]);
  assert.deepEqual(chat.marks, [60]);
  assert.equal(follow(messagesFrom(51, 100), { ...fields, hasOlder: false }).progress.lacksUnseen, false);
});

test("a mark covers the message that the user sees, once, however many later ones are recalled", () => {
  const { chat, progress } = follow(messagesFrom(1, 30), { readSeq: 5, unread: 2 });
  for (const seq of [4, 5, 6, 6, 30]) {
    progress.onSeen(chat.messages[seq - 1]);
  }
  assert.deepEqual(chat.marks, [6, "all"]);
});

test("only the chat's last message clears an unread mark, and a read chat is not marked again", () => {
  for (const [fields, seq, marks] of [
    [{ isMarkedUnread: true }, 9, ["all"]],
    [{ isMarkedUnread: true }, 8, []],
    [{ isMarkedUnread: true, hasNewer: true }, 9, []],
    [{ unread: 20, hasNewer: true }, 9, [9]],
    [{}, 9, []],
  ]) {
    const { chat, progress } = follow([...messagesFrom(1, 9), waiting("own")], { readSeq: 5, ...fields });
    progress.onSeen(chat.messages[seq - 1]);
    assert.deepEqual(chat.marks, marks, JSON.stringify(fields));
  }
});

test("a message that the chat has dropped marks nothing, and no message only an empty chat", () => {
  const { chat, progress } = follow(messagesFrom(1, 9), { unread: 9 });
  progress.onSeen(messageAt(5, { key: "before the restore" }));
  progress.onSeen(undefined);
  assert.deepEqual(chat.marks, []);
  chat.messages = [];
  progress.onSeen(undefined);
  assert.deepEqual(chat.marks, ["all"]);
});

test("a mark without an effect is repeated after a reconnect, but not by a stopped client", async () => {
  const { client, chat, progress } = follow(messagesFrom(1, 9), { unread: 9 });
  for (const state of ["stopped", "connecting", "connecting", "connected", "connected"]) {
    client.state = state;
    progress.onSeen(chat.lastMessage);
    await Promise.resolve();
  }
  assert.deepEqual(chat.marks, ["all", "all"]);
});

chatTest("the progress follows the read position of a real client", async (world) => {
  world.group("team").fill(30);
  world.group("team").state.read_seq = 5;
  const { client, chat } = await world.start({ isOpen: true });
  new ReadProgress(client, chat).onSeen(chat.messages[11]);
  await world.pass();
  const progress = new ReadProgress(client, chat);
  assert.deepEqual([world.group("team").state.read_seq, progress.unseenSeq, progress.lineSeq], [12, 13, 6]);
});

chatTest("the place of skipped messages outlasts a reload, unless the user has read them elsewhere", async (world) => {
  const team = world.group("team");
  team.fill(30);
  Object.assign(team.state, { read_seq: 30, marked_unread: true });
  const { chat } = await world.start({ storage: world.storage });
  chat.onSkipped({ firstSeq: 6, lastSeq: 29 });
  chat.render();
  await world.pass();
  const findUnseenSeq = (device) => new ReadProgress(device.client, device.chat).unseenSeq;
  assert.equal(findUnseenSeq(await world.reload({ isOpen: true })), 6);
  team.state.marked_unread = false;
  assert.equal(findUnseenSeq(await world.reload({ isOpen: true })), 0);
});

test("a message is found by its key, and one that is gone gives its place to the next", () => {
  const messages = [messageAt(2), messageAt(4, { key: "own" }), messageAt(6), waiting("first"), waiting("second")];
  assert.deepEqual(
    [1, 2, 3, 6, 7].map((seq) => findIndexFrom(messages, seq)),
    [0, 0, 1, 2, 3],
  );
  const wanted = [messageAt(6), messageAt(3), waiting("own"), waiting("second"), waiting("discarded")];
  assert.deepEqual(
    wanted.map((each) => locate(messages, each)),
    [2, 1, 1, 4, 4],
  );
  assert.equal(findCurrent(messages, messageAt(3)), undefined);
});

test("the decisions of a drawing look at a few of 5,000 loaded messages", () => {
  let readsCount = 0;
  const all = messagesFrom(1, 5_000);
  const get = (target, name) => {
    readsCount++;
    return target[name];
  };
  const { chat, progress } = follow(new Proxy(all, { get }), { readSeq: 9, firstUnreadSeq: 10, unread: 4_991 });
  progress.forgetLost();
  progress.onSeen(all[19]);
  assert.deepEqual([progress.firstUnseen, progress.lineSeq, locate(chat.messages, all[9])], [all[20], 10, 9]);
  assert.ok(readsCount < 200, `${readsCount} reads`);
});
