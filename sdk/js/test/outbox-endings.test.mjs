/** Limits, pauses, retries and stops of actions, and what follows when one ends late. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Item } from "../src/client/outbox/item.js";
import { findSizeError } from "../src/client/outbox/sender.js";
import { errorCode } from "../src/wukong-client.js";
import { chatTest, failWith, textsOf } from "./chat-world.mjs";
import { callsNamed, never, OPTIONS, outboxTest, statesOf, storedIn, waitingKeys, watch } from "./outbox-world.mjs";

async function sendRefused({ world, team, chat }, options) {
  world.answers.send = () => team.rows.pop() && { reasonCode: 25 };
  chat.send("refused", options);
  await world.pass();
  world.answers = {};
}

test("a payload may have exactly 640 KiB", () => {
  assert.deepEqual(
    [0, 1].map((more) => findSizeError(btoa("x".repeat(640 * 1024 + more)))?.code),
    [undefined, 9],
  );
});

chatTest("an action is late after two seconds or a failure, and a login shortens its delays", async (world) => {
  const [slow, failing] = [1, 2].map(() => new Item({ createdAtMs: Date.now() }, undefined, { hasWaited: false }));
  for (let count = 0; count < 5; count++) {
    failing.backOff(assert.fail);
  }
  failing.onLogin();
  failing.backOff(() => {});
  await world.pass(2_000);
  assert.deepEqual([slow.isLate, failing.isLate, failing.state], [false, true, "waiting"]);
  await world.pass(100);
  assert.ok(slow.isLate);
});

outboxTest("1,000 messages may wait, and each that ends makes room", async ({ world, team, client, chat }) => {
  await sendRefused({ world, team, chat });
  await chat.setMuted(true);
  client.pause();
  const send = () => watch(client.send("other", 2, {}, { noPersist: true }));
  const outcomes = Array.from({ length: 1_000 }, send);
  chat.discard(chat.messages[1]);
  outcomes.push(send(), send());
  await world.pass(0);
  assert.deepEqual(
    outcomes.flatMap(({ error }, index) => (error ? index : [])),
    [999, 1_001],
  );
});

for (const option of ["noPersist", "syncOnce"]) {
  outboxTest(`a message with ${option} is not shown, stored or counted as unread`, async ({ world, client, chat }) => {
    const headers = [];
    world.answers.send = (_, { header }) => headers.push(header) && never();
    client.send("team", 2, {}, { [option]: true });
    await world.pass();
    assert.deepEqual(headers, [{ redDot: false, noPersist: false, syncOnce: false, [option]: true }]);
    assert.deepEqual([textsOf(chat), waitingKeys(world)], [["old"], []]);
  });
}

outboxTest(
  "a retried message follows those that wait, and only a failed one can be retried",
  async ({ world, team, client, chat }) => {
    await sendRefused({ world, team, chat });
    client.pause();
    chat.send("next");
    await assert.rejects(chat.retry(chat.messages[2]), TypeError);
    chat.retry(chat.messages[1]);
    assert.deepEqual(textsOf(chat), ["old", "next", "refused"]);
    await world.reload();
    assert.deepEqual(
      storedIn(team).map((each) => each.content),
      ["old", "next", "refused"],
    );
  },
);

outboxTest("a message replaces the failed one with its number", async ({ world, team, client, chat }) => {
  await sendRefused({ world, team, chat });
  client.send("team", 2, { type: 1, content: "again" }, { clientMsgNo: chat.messages[1].clientMsgNo });
  await world.pass();
  assert.deepEqual([textsOf(chat), waitingKeys(world)], [["old", "again"], []]);
});

outboxTest("a waiting message keeps its time across a reload", async ({ world, client, chat }) => {
  client.pause();
  chat.send("a");
  await world.pass(5_000);
  assert.equal((await world.reloadOffline(OPTIONS)).chat.messages[1].timestamp, 1_800_000_002);
});

outboxTest(
  "a failure that no promise waits for is reported with what the user wrote",
  async ({ world, team, client, chat }) => {
    client.pause();
    [chat.send("a"), chat.edit(chat.messages[0], "b")].map(watch);
    const next = await world.reloadOffline();
    const failed = [];
    next.client.on("error", ({ action, cause }) =>
      failed.push([action.name, action.content.content, action.messageId, cause.status ?? cause.code]),
    );
    world.answers = { send: () => team.rows.pop() && Promise.reject({ code: 11, message: "no" }), edit: failWith(409) };
    next.client.start();
    await world.pass();
    assert.deepEqual(failed, [
      ["send", "a", undefined, 11],
      ["edit", "b", team.rows[0].message_idstr, 409],
    ]);
    assert.deepEqual(
      [textsOf(next.chat), waitingKeys(world), world.errors.splice(0)[0]],
      [["old"], [], "send has failed: no"],
    );
  },
);

outboxTest("after each refusal, the chat's next change waits for a second", async ({ world, chat }) => {
  world.answers.pin = failWith(403);
  watch(chat.pin(chat.messages[0]));
  await world.pass(0);
  for (const count of [1, 2]) {
    watch(chat.pin(chat.messages[0]));
    await world.pass(900);
    assert.equal(callsNamed(world, "pin").length, count);
    await world.pass(100);
    assert.equal(callsNamed(world, "pin").length, count + 1);
  }
});

outboxTest("a failing change does not hold up a message", async ({ world, team, client, chat }) => {
  world.answers.pin = failWith(502);
  client.pause();
  [chat.pin(chat.messages[0]), chat.send("a")].map(watch);
  client.resume();
  await world.pass(100);
  assert.equal(team.rows.length, 2);
});

outboxTest("a change does not replace one whose call is under way", async ({ world, chat }) => {
  const release = world.hold("react");
  const all = watch(Promise.all([..."abcc"].map((emoji) => chat.react(chat.messages[0], emoji))));
  await world.pass();
  assert.deepEqual([callsNamed(world, "react").length, all], [1, {}]);
  await release();
  assert.deepEqual([callsNamed(world, "react").map((each) => each.emoji), all.isDone], [["a", "c"], true]);
});

outboxTest("a replaced change fails with the one that has replaced it", async ({ world, client, chat }) => {
  world.answers.set_chat = failWith(403);
  client.pause();
  const [first] = [chat.setMuted(true), chat.setMuted(false)].map(watch);
  client.resume();
  await world.pass();
  assert.equal(first.error.status, 403);
});

outboxTest("a chat hears of another device's change after its own has ended", async ({ world, team, chat }) => {
  await world.callsOf(() => void chat.setMuted(true));
  assert.deepEqual(await world.callsOf(() => team.hint("chat_changed")), ["sync", "changes"]);
});

outboxTest(
  "a stop rejects what waits, and the next start sends it with its quote",
  async ({ world, team, client, chat }) => {
    client.pause();
    const outcomes = [chat.send("a"), chat.send("b", { replyTo: chat.messages[1] }), chat.setMuted(true)].map(watch);
    await world.stop();
    assert.ok(outcomes.every(({ error }) => /stopped/.test(error.message)));
    await assert.rejects(chat.send("never"), /stopped/);
    client.start();
    await world.pass(500);
    assert.deepEqual([team.rows.length, storedIn(team)[2].reply.message_seq, team.state.muted], [3, 2, true]);
  },
  { keepFailed: false },
);

outboxTest("a reply loses its quote if the original is refused", async ({ world, team, chat }) => {
  world.answers.send = () => {
    world.answers = {};
    team.rows.pop();
    return { reasonCode: 11 };
  };
  chat.send("secret");
  chat.send("answer", { replyTo: chat.messages.at(-1) });
  await world.pass();
  assert.deepEqual(storedIn(team).at(-1), { type: 1, content: "answer" });
});

outboxTest("a discarded message that was on its way shows when the server has stored it", async (tools) => {
  const { world, chat } = tools;
  const release = world.hold("send");
  const outcome = watch(chat.send("too late"));
  await world.pass();
  chat.discard(chat.lastMessage);
  await world.pass();
  assert.deepEqual([errorCode(outcome.error), chat.lastMessage.text], ["discarded", "old"]);
  await release();
  assert.deepEqual([chat.lastMessage.text, statesOf(chat)], ["too late", ["sent", "sent"]]);
});

outboxTest("a reply loses its quote if the original is discarded", async ({ world, team, client, chat }) => {
  client.pause();
  chat.send("secret");
  chat.send("b", { replyTo: chat.messages[1] });
  chat.discard(chat.messages[1]);
  assert.deepEqual([chat.messages[1].reply, chat.messages[1].quotedNo], [undefined, undefined]);
  await world.reload();
  assert.deepEqual(storedIn(team)[1], { type: 1, content: "b" });
});

outboxTest("a message that the chat finds needs no acknowledgement", async ({ world, team, chat }) => {
  world.answers.send = never;
  const outcome = watch(chat.send("a"));
  team.post("b");
  await world.pass();
  assert.deepEqual([outcome.isDone, textsOf(chat), waitingKeys(world)], [true, ["old", "a", "b"], []]);
});

outboxTest("only a large message that was cut off waits for two seconds after a login", async ({ world, client }) => {
  const ids = [];
  const send = (id, length) => client.send(id, 2, { text: "x".repeat(length) });
  world.answers.send = (_, { channelId }) => world.group(channelId).rows.pop() && ids.push(channelId) && never();
  send("large", 13_000);
  send("small", 12_000);
  await world.whileDisconnected(() => send("new", 13_000));
  assert.deepEqual(ids.slice(2), ["small", "new"]);
  await world.pass(500);
  assert.equal(ids.at(-1), "large");
});

const MEANWHILE = {
  "a command": [(team) => team.store("a", "bob", { header: { sync_once: 1 } }), 0],
  "a recalled message": [(team) => team.store("a", "bob", { revoke: 1 }), 0],
  "another's message": [(team) => team.store("a"), 1],
  "another's message and a page of own ones": [(team) => team.store("a") && team.fill(25, "ann"), 1],
};
for (const [title, [write, marksCount]] of Object.entries(MEANWHILE)) {
  outboxTest(
    `late messages ${marksCount ? "mark the chat once" : "leave the chat read"} after ${title}`,
    async ({ world, team, client, chat }) => {
      team.post("seen");
      await world.pass();
      client.pause();
      chat.send("b");
      chat.send("c");
      write(team);
      // Nobody has asked for the mark, so its failure causes no error.
      world.answers.unread = failWith(403);
      client.resume();
      await world.pass();
      assert.deepEqual([callsNamed(world, "unread").length, waitingKeys(world)], [marksCount, []]);
    },
  );
}

outboxTest(
  "late messages without a gap, and prompt ones, cost no search for unseen ones",
  async ({ world, team, chat }) => {
    await world.whileDisconnected(() => [..."abc"].map((text) => chat.send(text)));
    team.store("unseen");
    chat.send("prompt");
    await world.pass();
    assert.deepEqual(
      world.calls.filter((each) => each.below),
      [],
    );
  },
);

outboxTest(
  "a deletion whose answer was lost succeeds without deleting newer messages",
  async ({ world, team, chat }) => {
    world.answers.set_chat = never;
    const outcome = watch(chat.delete());
    await world.whileDisconnected(() => {
      team.state.first_seq = team.store("new").message_seq;
    });
    assert.deepEqual([outcome, callsNamed(world, "set_chat").length], [{ isDone: true }, 1]);
  },
);

outboxTest("a logout removes failed messages for good", async ({ world, team, client, chat }) => {
  await sendRefused({ world, team, chat });
  await client.logout();
  client.start();
  await world.pass();
  assert.deepEqual(textsOf(client.chat("team", 2)), ["old"]);
});

outboxTest(
  "an action that the storage has refused is stored with the next one",
  async ({ world, storage, context, client, chat }) => {
    client.pause();
    context.mock.method(storage, "setItem", () => Promise.reject(new Error("full")), { times: 1 });
    for (const text of "ab") {
      chat.send(text);
      await world.pass(0);
    }
    assert.deepEqual([waitingKeys(world).length, world.errors.pop()], [2, "full"]);
  },
  { storageBytes: 0 },
);

outboxTest("in a full storage, an action takes the room of the chats", async ({ world, storage, client, chat }) => {
  client.pause();
  await world.pass();
  storage.setItem = (...pair) =>
    world.values.size ? Promise.reject(new Error("full")) : world.storage.setItem(...pair);
  chat.send("a");
  await world.pass();
  assert.deepEqual([waitingKeys(world).length, world.errors.pop()], [1, "full"]);
});
