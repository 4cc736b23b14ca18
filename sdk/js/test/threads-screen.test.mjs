/** What pages show of threads: summaries, open threads and the unread ones. */
import assert from "node:assert/strict";
import { THREAD } from "../src/wukong-client.js";
import { chatTest, failWith, quoteOf, textsOf } from "./chat-world.mjs";

const countsOf = (chat) => chat.messages.map((each) => each.thread?.replyCount ?? 0);
const unreadOf = (client) => client.unreadThreads.map(({ root, unread }) => [root.text, unread]);

function open(chat, index = 0) {
  const thread = chat.thread(chat.messages[index]);
  return { thread, close: thread.subscribe(() => {}) };
}

chatTest("a page brings the summaries, and pushes keep them current without a call", async (world, team) => {
  const [first] = team.fill(2);
  team.thread(first).fill(2);
  const { chat } = await world.start();
  assert.deepEqual(await world.callsOf(() => chat.subscribe(() => {})), ["history", "pins"]);
  const [before, untouched] = chat.messages;
  const calls = await world.callsOf(() => {
    team.thread(first).post("third", "cat");
    team.thread(team.post("new root")).post("first");
  });
  assert.deepEqual([calls, countsOf(chat)], [[], [3, 0, 1]]);
  assert.deepEqual([before.thread.repliers, chat.messages[0].thread.repliers], [["bob"], ["cat", "bob"]]);
  assert.equal(chat.messages[1], untouched);
});

chatTest("a reconnect reads the summaries only if something has happened in a thread", async (world, team) => {
  const [first, second] = team.fill(2);
  team.thread(first).fill(3);
  const { chat } = await world.start({ isOpen: true });
  assert.ok(!(await world.callsOf(() => world.whileDisconnected(() => team.store("3")))).includes("threads"));
  await world.whileDisconnected(() => {
    team.thread(second).fill(1);
    team.thread(first).state.first_seq = 3;
  });
  assert.deepEqual(countsOf(chat), [1, 1, 0]);
});

chatTest("an answer that lacks a pushed reply does not lower its count", async (world, team) => {
  const rows = team.thread(team.store("root"));
  const { chat } = await world.start({ isOpen: true });
  const release = world.hold("threads");
  await world.whileDisconnected(() => rows.fill(2));
  rows.post("3");
  await world.pass();
  await release();
  assert.deepEqual(countsOf(chat), [3]);
});

chatTest("an open thread follows its replies and changes, and a closed one keeps nothing", async (world, team) => {
  const rows = team.thread(team.store("root"));
  const [first] = rows.fill(1);
  const { client, chat } = await world.start({ isOpen: true });
  const { thread, close } = open(chat);
  await world.pass();
  await thread.send("own");
  rows.edit(first, "edited");
  await world.whileDisconnected(() => rows.store("missed"));
  assert.deepEqual([thread.root.text, textsOf(thread), textsOf(chat)], ["root", ["edited", "own", "missed"], ["root"]]);
  assert.deepEqual([thread.summary.isFollowing, thread.unread, client.chats], [true, 1, [chat]]);
  close();
  await world.pass();
  rows.post("later");
  await world.whileDisconnected();
  assert.deepEqual(textsOf(thread), []);
  open(chat);
  await world.pass();
  assert.deepEqual([textsOf(thread).length, thread.firstUnreadSeq], [4, 3]);
});

chatTest(
  "calls in a thread name its chat and its root, also when a chat's method gets a reply",
  async (world, team) => {
    const root = team.store("root");
    team.thread(root).fill(1);
    const { chat } = await world.start({ isOpen: true });
    const { thread } = open(chat);
    await world.pass();
    const [reply] = thread.messages;
    await world.callsOf(() =>
      Promise.all([chat.recall(reply), chat.report(reply), chat.markRead(reply), thread.members()]),
    );
    const findRoot = (name) => world.calls.find((each) => each.name === name).thread_root_message_id;
    assert.deepEqual(["recall", "report", "read", "members"].map(findRoot), [
      ...Array(3).fill(root.message_idstr),
      undefined,
    ]);
    assert.ok(world.calls.every((each) => each.channel_id === "team"));
  },
);

chatTest("following and reading show at once, and a refused change leaves no trace", async (world, team) => {
  const rows = team.thread(team.store("root"));
  rows.fill(1);
  const { chat } = await world.start({ isOpen: true });
  const thread = chat.thread(chat.messages[0]);
  const describe = () => [chat.messages[0].thread.isFollowing, chat.messages[0].thread.unread];
  const followed = thread.follow();
  assert.deepEqual(describe(), [true, 0]);
  await followed;
  rows.post("unread");
  await world.pass();
  assert.deepEqual(describe(), [true, 1]);
  world.answers.unfollow = failWith(403);
  rows.answers.unfollow = () => ({});
  const unfollowed = assert.rejects(thread.unfollow());
  assert.deepEqual(describe(), [false, 0]);
  await unfollowed;
  assert.deepEqual(describe(), [true, 1]);
});

chatTest(
  "the unread threads cost no call until they are read, and then follow pushes and other devices",
  async (world, team) => {
    const [asked, answered, foreign] = [team.store("asked", "ann"), ...team.fill(2)].map((root) => team.thread(root));
    answered.store("own", "ann");
    answered.store("answer");
    const { client } = await world.start();
    assert.ok(!world.calls.some((each) => each.name === "threads"));
    assert.deepEqual(await world.callsOf(() => client.unreadThreads), ["threads"]);
    assert.deepEqual(unreadOf(client), [["2", 1]]);
    asked.post("first");
    await world.pass();
    foreign.post("not followed");
    await world.pass();
    assert.deepEqual(await world.callsOf(() => [foreign.post("again"), asked.post("second")]), []);
    assert.deepEqual(unreadOf(client), [
      ["asked", 2],
      ["2", 1],
    ]);
    answered.answers.read({ seq: 2 });
    team.edit(team.rows[0], "edited");
    await world.pass();
    assert.deepEqual(unreadOf(client), [["edited", 2]]);
  },
);

chatTest("a removal empties an open thread and the unread ones, and a return fills them", async (world, team) => {
  team.thread(team.store("root", "ann")).fill(1);
  const { client, chat } = await world.start({ isOpen: true });
  const { thread } = open(chat);
  unreadOf(client);
  await world.pass();
  team.isListed = false;
  team.leave();
  await world.pass();
  assert.deepEqual([textsOf(thread), thread.root, unreadOf(client)], [[], undefined, []]);
  assert.equal(thread.error.code, "channel_not_accessible");
  world.errors = [];
  team.isListed = true;
  team.rejoin();
  await world.pass();
  assert.deepEqual([textsOf(thread), thread.error, unreadOf(client)], [["1"], undefined, [["root", 1]]]);
});

chatTest("a thread's id leads back to its chat, whatever characters that has", async (world) => {
  const { client } = await world.start();
  for (const [id, type] of [
    ["\ufeff团队/?>~", 2],
    ["bob", 1],
    ["", 1],
  ]) {
    const thread = client.chat(id, type).thread({ messageId: "77" });
    assert.equal(client.chat(thread.id, THREAD).parent, client.chat(id, type));
    assert.throws(() => thread.thread({ messageId: "78" }), /replies have none/);
  }
  assert.equal(client.chat("lunch", 2).thread({ messageId: "77" }).id, "t1/2/77/bHVuY2g");
  assert.throws(() => client.chat("bob").thread({ messageId: "" }), /await send\(\) first/);
});

chatTest("a thread whose root doesn't exist shows an error, and is not read again", async (world, team) => {
  const { client, chat } = await world.start();
  const thread = chat.thread({ messageId: "77" });
  team.fill(1);
  thread.subscribe(() => {});
  await world.pass();
  assert.deepEqual([thread.isLoaded, thread.error.code], [true, "message_not_found"]);
  assert.deepEqual(await world.callsOf(() => world.pass(60_000)), []);
  assert.equal(await client.refresh(), true);
  world.errors = [];
});

chatTest("an open thread has the rules and the summary of a chat beyond the limit of the list", async (world, team) => {
  const root = team.store("root");
  const rows = team.thread(root);
  rows.fill(1);
  team.state.role = "moderator";
  world.group("newer").fill(1);
  const { chat } = await world.start({ chatCount: 1 });
  const thread = chat.thread({ messageId: root.message_idstr });
  const close = thread.subscribe(() => {});
  await world.pass();
  await world.whileDisconnected(() => rows.fill(1));
  assert.deepEqual([thread.isModerator, thread.summary.replyCount], [true, 2]);
  close();
  await world.pass();
  assert.equal(chat.isOpen, false);
});

for (const isOffline of [false, true]) {
  chatTest(
    `an unread thread gets the text of a root whose stream ends ${isOffline ? "offline" : "online"}`,
    async (world, team) => {
      const stream = team.stream();
      team.fill(2);
      team.thread(stream.row).store("own", "ann");
      team.thread(stream.row).store("answer");
      const { client } = await world.start();
      await world.callsOf(() => client.unreadThreads);
      const end = () => [stream.write("whole"), stream.end()];
      await (isOffline ? world.whileDisconnected(end) : world.callsOf(end));
      assert.deepEqual([unreadOf(client), client.unreadThreads[0].root.isStreaming], [[["whole", 1]], false]);
    },
  );
}

chatTest("an answer that lacks an edit of its root is read again", async (world, team) => {
  const root = team.store("root", "ann");
  team.thread(root).fill(1);
  team.state.read_seq = team.fill(3).length + 1;
  const { client } = await world.start({ isOpen: true, pageCount: 2 });
  const release = world.hold("threads");
  await world.callsOf(() => client.unreadThreads);
  await world.callsOf(() => team.edit(root, "edited"));
  await release();
  assert.deepEqual(unreadOf(client), [["edited", 1]]);
});

chatTest("an open thread drops its lost edits when its chat notices a rollback", async (world, team, { mock }) => {
  mock.method(console, "warn", () => {});
  const rows = team.thread(team.store("root"));
  const [reply] = rows.fill(1);
  const kept = { ...reply };
  const { chat } = await world.start({ isOpen: true });
  const { thread } = open(chat);
  await world.callsOf(() => [rows.edit(reply, "lost"), team.post("lost")]);
  await world.whileDisconnected(() => {
    rows.rows[0] = kept;
    team.rows.pop();
    team.store("new");
  });
  assert.deepEqual([textsOf(chat), textsOf(thread)], [["root", "new"], ["1"]]);
});

chatTest("a kept reply that fails after a reload causes an error while its thread is closed", async (world, team) => {
  const [root] = team.fill(1);
  const findThread = ({ chat }) => chat.thread({ messageId: root.message_idstr });
  world.isOffline = true;
  findThread(await world.reload({ keepFailed: true }))
    .send("unseen")
    .catch(() => {});
  await world.pass();
  world.isOffline = false;
  world.answers.send = () => ({ reasonCode: 11 });
  const thread = findThread(await world.reload({ keepFailed: true }));
  assert.match(world.errors.splice(0).join(), /^send has failed/);
  assert.equal(thread.lastMessage.state, "failed");
});

chatTest("unread threads of one second are in the order of their last replies", async (world, team) => {
  const threads = team.fill(3, "ann").map((root) => team.thread(root));
  for (const index of [0, 2, 1]) {
    threads[index].fill(1);
  }
  const { client } = await world.start();
  await world.callsOf(() => client.unreadThreads);
  assert.deepEqual(
    unreadOf(client).map(([text]) => text),
    ["2", "3", "1"],
  );
});

chatTest(
  "a root outside the loaded messages gets its quote, and its thread is muted with the chat",
  async (world, team) => {
    const root = team.store(quoteOf(team.store("original"), "forged"));
    team.fill(5);
    team.thread(root).fill(1);
    team.state.muted = true;
    const { chat } = await world.start({ isOpen: true, pageCount: 2 });
    const thread = chat.thread({ messageId: root.message_idstr });
    thread.subscribe(() => {});
    await world.pass();
    assert.deepEqual([thread.root.reply.text, thread.isMuted], ["original", true]);
  },
);

chatTest("a closed thread keeps no text of a stream, which a restore may take back", async (world, team) => {
  const rows = team.thread(team.store("root"));
  const { chat } = await world.start({ isOpen: true });
  const thread = chat.thread(chat.messages[0]);
  const stream = rows.stream();
  await world.callsOf(() => stream.write("lost"));
  await world.whileDisconnected(() => {
    world.epoch = "1";
    delete stream.row.stream_data;
  });
  await world.callsOf(() => thread.subscribe(() => {}));
  assert.deepEqual(textsOf(thread), [""]);
});

chatTest("a closed thread is marked as read up to its last reply", async (world, team) => {
  const [listed, other] = team.fill(2, "ann").map((root) => team.thread(root));
  listed.fill(2);
  other.fill(3);
  const { client, chat } = await world.start();
  await chat.thread(chat.lastMessage).markRead();
  await world.callsOf(() => client.unreadThreads);
  await client.unreadThreads[0].thread.markRead();
  assert.deepEqual([listed.state.read_seq, other.state.read_seq, unreadOf(client)], [2, 3, []]);
});

chatTest("a chat whose threads are all read costs no call, until a reply comes", async (world, team) => {
  const [early, late] = [team, world.group("other")].map((group) => group.thread(group.store("root")));
  early.store("own", "ann");
  late.store("own", "ann");
  const { client } = await world.start();
  early.post("before the program asks");
  await world.pass();
  assert.deepEqual(await world.callsOf(() => client.unreadThreads), ["threads"]);
  late.post("afterwards");
  await world.pass();
  assert.equal(client.unreadThreads.length, 2);
});

chatTest("a running device shows as many unread threads of a chat as a new one", async (world, team) => {
  const threads = team.fill(130, "ann").map((root) => team.thread(root));
  const running = await world.start();
  unreadOf(running.client);
  for (const thread of threads) {
    thread.post("reply");
    await world.pass(100);
  }
  const fresh = await world.start();
  await world.callsOf(() => fresh.client.unreadThreads);
  assert.deepEqual([unreadOf(running.client), fresh.client.unreadThreads.length], [unreadOf(fresh.client), 100]);
});

chatTest("a thread passes changes of its root to its chat, and refuses those of the list", async (world, team) => {
  team.thread(team.store("root")).fill(1);
  const { chat } = await world.start({ isOpen: true });
  const { thread } = open(chat);
  await world.callsOf(() => thread.react(thread.root, "x"));
  assert.equal(world.calls.find((each) => each.name === "react").thread_root_message_id, undefined);
  await assert.rejects(thread.setMuted(true), /change its parent, or unfollow it/);
  assert.throws(() => chat.thread(thread.messages[0]), /replies have none/);
});

chatTest(
  "a refused thread is read again if its chat notices a loss just after the user's return",
  async (world, team, { mock }) => {
    mock.method(console, "warn", () => {});
    team.thread(team.store("root")).fill(1);
    const { chat } = await world.start({ isOpen: true });
    const { thread } = open(chat);
    team.isListed = false;
    await world.callsOf(() => team.leave());
    world.errors = [];
    team.store("lost");
    world.answers.sync = (answer) => {
      delete world.answers.sync;
      team.rows.pop();
      team.store("new");
      return answer;
    };
    team.isListed = true;
    await world.callsOf(() => team.rejoin());
    assert.deepEqual([textsOf(thread), thread.error], [["1"], undefined]);
  },
);

chatTest("the summaries count the replies from an absence that began and ended while offline", async (world, team) => {
  const rows = team.thread(team.store("root"));
  rows.fill(1);
  const { chat } = await world.start({ isOpen: true });
  await world.whileDisconnected(() => [team.leave(), rows.fill(2), team.rejoin()]);
  assert.deepEqual(countsOf(chat), [3]);
});

chatTest(
  "the first thread that a user joins on another device becomes unread without a new entry",
  async (world, team) => {
    const rows = team.thread(team.store("root"));
    rows.fill(1);
    const { client } = await world.start();
    unreadOf(client);
    await world.callsOf(() => [rows.post("own", "ann"), rows.post("answer")]);
    assert.deepEqual(unreadOf(client), [["root", 1]]);
  },
);

chatTest("an open thread keeps its root when the chat returns to its newest messages", async (world, team) => {
  const [root] = team.fill(20);
  team.thread(root).fill(1);
  const { chat } = await world.start({ isOpen: true, pageCount: 2 });
  await chat.jumpTo({ messageSeq: 1 });
  const { thread } = open(chat);
  await world.pass();
  await world.callsOf(() => chat.jumpToEnd());
  assert.equal(thread.root?.text, "1");
});

chatTest("a refused thread is read again after a return to a chat that stays outside the list", async (world, team) => {
  team.thread(team.store("root")).fill(1);
  const { chat } = await world.start({ isOpen: true });
  const { thread } = open(chat);
  team.isListed = false;
  await world.callsOf(() => team.leave());
  world.errors = [];
  await world.callsOf(() => team.rejoin());
  assert.deepEqual([textsOf(thread), thread.error], [["1"], undefined]);
});
