/** The events for replies in threads, and the positions from which a program resumes. */
import assert from "node:assert/strict";
import { THREAD } from "../src/wukong-client.js";
import { chatTest, failWith, quoteOf } from "./chat-world.mjs";

function createThreads(group, count) {
  return group.fill(count).map((root) => group.thread(root));
}

chatTest("pushed replies are emitted without a call, and name their thread", async (world, team) => {
  const [thread] = createThreads(team, 1);
  const { client, chat, heard } = await world.start({ listens: true });
  const names = [];
  client.on("message", ({ channelId, channelType }) => names.push([channelId, channelType]));
  assert.deepEqual(await world.callsOf(() => thread.push(thread.post("one"))), []);
  assert.deepEqual(heard, ["one"]);
  assert.deepEqual(names, [[thread.fields.channel_id, THREAD]]);
  assert.equal(client.chat(...names[0]), chat.thread(chat.lastMessage));
  assert.deepEqual([client.chats, client.unread], [[chat], 1]);
});

chatTest(
  "missed replies of all threads come in order after their roots, and earlier ones don't",
  async (world, team) => {
    const [first] = createThreads(team, 1);
    first.store("old");
    const { heard } = await world.start({ listens: true });
    await world.whileDisconnected(() => {
      const second = team.thread(team.store("root"));
      for (let count = 0; count < 150; count++) {
        (count % 2 ? first : second).store(`${count}`);
      }
    });
    assert.deepEqual(heard, ["root", ...Array.from({ length: 150 }, (_, count) => `${count}`)]);
  },
);

chatTest("a push that overtakes the list waits for the missed replies", async (world, team) => {
  const [thread] = createThreads(team, 1);
  const { heard } = await world.start({ listens: true });
  const release = world.hold("sync");
  await world.whileDisconnected(() => thread.store("missed"));
  thread.post("pushed");
  await release();
  assert.deepEqual(heard, ["missed", "pushed"]);
});

chatTest("neither a reconnect nor the positions grow with the threads that were heard", async (world, team) => {
  const threads = createThreads(team, 300);
  const { client, heard } = await world.start({ listens: true });
  threads[0].post("first");
  await world.pass();
  const keys = Object.keys(client.positions);
  for (const thread of threads) {
    thread.post("reply");
  }
  assert.deepEqual((await world.callsOf(() => world.whileDisconnected())).sort(), ["blocked", "sync"]);
  assert.deepEqual([heard.length, Object.keys(client.positions)], [301, keys]);
  assert.ok(Object.values(client.positions).every((value) => value < 2 ** 31));
});

chatTest("a program resumes after its last reply, or where it has lowered a thread's position", async (world, team) => {
  const [first, second] = createThreads(team, 2);
  const { client } = await world.start({ listens: true });
  first.post("done");
  first.post("unfinished");
  second.post("done too");
  await world.pass();
  const positions = { ...client.positions, [`${THREAD}:${first.fields.channel_id}`]: 1 };
  await world.stop();
  second.store("missed");
  first.store("missed too");
  const resumed = await world.start({ listens: true, positions });
  assert.deepEqual(resumed.heard, ["unfinished", "missed", "missed too"]);
  assert.deepEqual(Object.keys(resumed.client.positions).sort(), Object.keys(client.positions).sort());
});

chatTest(
  "a program that starts with unread messages gets those of the threads that it follows",
  async (world, team) => {
    const [followed, other] = createThreads(team, 2);
    team.state.read_seq = 2;
    followed.store("read", "ann");
    followed.store("unread");
    other.store("not followed");
    assert.deepEqual((await world.start({ listens: true, start: "unread" })).heard, ["unread"]);
  },
);

chatTest("replies in a chat beyond the limit of the list are found, and don't list it", async (world, team) => {
  const [thread] = createThreads(team, 1);
  await world.pass(120_000);
  world.group("newer").fill(1);
  await world.pass(120_000);
  world.group("newest").fill(1);
  const { client, heard } = await world.start({ listens: true, chatCount: 2 });
  await world.whileDisconnected(() => thread.store("missed"));
  assert.deepEqual([heard, client.chats.length], [["missed"], 2]);
});

chatTest("a member who was removed while offline gets the replies until then", async (world, team) => {
  const [thread] = createThreads(team, 1);
  const { heard } = await world.start({ listens: true });
  await world.whileDisconnected(() => {
    thread.store("goodbye");
    team.leave();
    thread.store("absent");
  });
  await world.whileDisconnected(() => {
    team.rejoin();
    thread.store("welcome");
  });
  assert.deepEqual(heard, ["goodbye", "welcome"]);
});

for (const isOpen of [false, true]) {
  chatTest(
    `an own reply in ${isOpen ? "an open" : "a closed"} thread causes no event if its acknowledgement is lost`,
    async (world, team) => {
      const [rows] = createThreads(team, 1);
      const { chat, heard } = await world.start({ listens: true });
      const thread = chat.thread(chat.lastMessage);
      if (isOpen) {
        thread.subscribe(() => {});
      }
      await thread.send("acknowledged");
      const release = world.hold("send");
      const sent = thread.send("own");
      await world.whileDisconnected(() => rows.store("other"));
      await release();
      assert.deepEqual([(await sent).messageSeq, heard, thread.messages.length], [2, ["other"], isOpen ? 3 : 0]);
    },
  );
}

chatTest("a reply waits for the original of its quote, and later ones wait behind it", async (world, team) => {
  const [thread] = createThreads(team, 1);
  const original = thread.store("original");
  const { client } = await world.start({ listens: true });
  const heard = [];
  client.on("message", ({ text, reply }) => heard.push([text, reply?.text]));
  thread.post(quoteOf(original, "forged"));
  thread.post("next");
  await world.pass();
  assert.deepEqual(heard, [
    ["reply", "original"],
    ["next", undefined],
  ]);
});

chatTest("a failed read of replies is repeated, and a refused one skips them with an error", async (world, team) => {
  const [thread] = createThreads(team, 1);
  const { heard } = await world.start({ listens: true });
  world.answers.replies = failWith(500);
  await world.whileDisconnected(() => thread.store("missed"));
  thread.post("held");
  delete world.answers.replies;
  await world.pass(20_000);
  world.errors = [];
  world.callNames = ["sync"];
  await world.whileDisconnected(() => thread.store("skipped"));
  thread.post("pushed");
  await world.pass();
  assert.deepEqual(heard, ["missed", "held", "pushed"]);
  assert.match(world.errors.splice(0).join("|"), /^missed replies [^|]* does not forward the call replies[^|]*$/);
});

chatTest(
  "edits and the ends of streams cause one update each, also while offline or in an open thread",
  async (world, team) => {
    const [rows] = createThreads(team, 1);
    const old = rows.store("old");
    const { chat, updated } = await world.start({ listens: true });
    const reply = rows.post("reply");
    const [early, late] = [rows.stream(), rows.stream()];
    await world.pass();
    rows.edit(old, "never heard");
    rows.edit(reply, "live");
    early.write("early");
    early.end();
    await world.pass();
    await world.whileDisconnected(() => {
      rows.edit(reply, "offline");
      late.write("late");
      late.end();
    });
    chat.thread(chat.lastMessage).subscribe(() => {});
    await world.pass();
    rows.edit(reply, "open");
    await world.pass();
    assert.deepEqual(updated, ["live", "early", "offline", "late", "open"]);
  },
);

chatTest("a reply that waits for its quote is left to the next client after a stop", async (world, team) => {
  const [thread] = createThreads(team, 1);
  const original = thread.store("original");
  const { client, heard } = await world.start({ listens: true });
  const release = world.hold("messages");
  await world.callsOf(() => thread.post(quoteOf(original)));
  const { positions } = client;
  await world.stop();
  await release();
  assert.deepEqual([heard, (await world.start({ listens: true, positions })).heard], [[], ["reply"]]);
});

chatTest("a change that is read before its reply is pushed still causes an update", async (world, team) => {
  const [thread] = createThreads(team, 1);
  const { updated } = await world.start({ listens: true });
  const first = thread.post("first");
  await world.pass();
  const second = thread.store("second");
  const pushed = { ...second };
  world.silently(() => thread.edit(second, "second edited"));
  await world.callsOf(() => thread.edit(first, "first edited"));
  await world.callsOf(() => [thread.push(pushed), thread.hint("message_updated", second)]);
  assert.deepEqual(updated, ["first edited", "second edited"]);
});

for (const [event, epoch, editsCount] of [
  ["a rollback", "0", 1],
  ["a restore", "1", 2],
]) {
  chatTest(`after ${event}, changes that reuse the numbers of lost ones cause updates`, async (world, team) => {
    const [thread] = createThreads(team, 1);
    const { updated } = await world.start({ listens: true });
    const [lost, kept] = [thread.post("lost"), thread.post("kept")];
    await world.callsOf(() => [thread.edit(lost, "once"), thread.edit(lost, "twice")]);
    await world.whileDisconnected(() => {
      world.epoch = epoch;
      team.changedReplies = [];
      for (let count = 0; count < editsCount; count++) {
        thread.edit(kept, "new");
      }
    });
    assert.deepEqual(updated, ["twice", "new"]);
  });
}

chatTest("an offline edit causes an update in a chat whose first entry comes after the reply", async (world, team) => {
  const [thread] = createThreads(team, 1);
  world.group("newer").fill(1);
  const { updated } = await world.start({ listens: true, chatCount: 1 });
  const reply = thread.post("reply");
  await world.whileDisconnected(() => [thread.edit(reply, "edited"), team.store("moves up")]);
  assert.deepEqual(updated, ["edited"]);
});

chatTest("a stream whose thread is refused is read once, and doesn't hide the end of another", async (world, team) => {
  const [refused, kept] = createThreads(team, 2);
  const { updated } = await world.start({ listens: true });
  const [, stream] = [refused.stream(), kept.stream()];
  await world.pass();
  world.answers.messages = (answer) =>
    answer.messages[0].message_idstr === stream.row.message_idstr ? answer : failWith(403)();
  await world.callsOf(() => [stream.write("whole"), stream.end()]);
  assert.deepEqual(updated, ["whole"]);
  assert.ok(!(await world.callsOf(() => world.whileDisconnected())).includes("messages"));
});

chatTest("a push beyond the list waits for the unread replies with which the program starts", async (world, team) => {
  const [thread] = createThreads(team, 1);
  thread.store("read", "ann");
  thread.store("unread");
  team.state.read_seq = 1;
  world.group("newer").fill(1, "ann");
  world.group("newer").state.read_seq = 1;
  const { promise: released, resolve: release } = Promise.withResolvers();
  world.pageCount = 1;
  world.answers.sync = (answer, body) => (body.channel_id ? released.then(() => answer) : answer);
  const { heard } = await world.start({ listens: true, start: "unread", chatCount: 1 });
  await world.callsOf(() => thread.post("pushed"));
  await world.callsOf(release);
  assert.deepEqual(heard, ["unread", "pushed"]);
});

chatTest("a reply that is sent again after a reload brings no replies from before the start", async (world, team) => {
  const [rows] = createThreads(team, 1);
  const { chat } = await world.reload();
  world.hold("send");
  const sent = chat.thread(chat.lastMessage).send("own");
  sent.catch(() => {});
  await world.pass();
  await world.stop();
  rows.store("old");
  delete world.answers.send;
  const release = world.hold("sync");
  const { heard } = await world.reload({ listens: true });
  await release();
  await world.callsOf(() => rows.post("new"));
  assert.deepEqual(heard, ["new"]);
});
