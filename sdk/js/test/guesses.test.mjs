/** A guess is not a fact: own messages, streams and changes that the server has not confirmed. */
import assert from "node:assert/strict";
import { toLine } from "../src/client/storage/snapshot.js";
import { chatTest, failWith, quoteOf, textsOf } from "./chat-world.mjs";

const mask = (json) => json.replace("secret", "***");

/** Makes the stored pages look as version 0.6 wrote them. */
function rewriteAsVersion06(world, changeJson = (json) => json) {
  const [key, text] = [...world.values].find(([name]) => name.startsWith("wukong-chats:"));
  const dropNewFields = (name, value) => (["unconfirmedSeqs", "streamError"].includes(name) ? undefined : value);
  const rewrite = (line) => toLine(JSON.parse(changeJson(line.slice(line.indexOf(" "))), dropNewFields)).text;
  world.values.set(key, text.trim().split("\n").map(rewrite).join(""));
}

chatTest("a confirmed message costs no call, neither at once nor at the next start", async (world) => {
  const { chat } = await world.reload({ isOpen: true });
  assert.deepEqual(await world.callsOf(() => Promise.all([chat.send("one"), chat.send("two")])), []);
  assert.ok(!(await world.callsOf(() => world.reload({ isOpen: true }))).includes("history"));
});

for (const isOpen of [true, false]) {
  const kind = isOpen ? "an open chat" : "a closed chat";

  chatTest(`${kind} reads a rewritten message at once, and never stores what the user typed`, async (world, team) => {
    world.rewrite = mask;
    team.fill(1);
    const { chat } = await world.reload({ isOpen });
    const release = world.hold("history");
    await chat.send("secret");
    const { key } = chat.lastMessage;
    await world.pass();
    assert.doesNotMatch(world.storedText, /secret/);
    await release();
    assert.deepEqual([textsOf(chat), chat.lastMessage.key], [["1", "***"], key]);
    assert.deepEqual(textsOf((await world.reloadOffline()).chat), ["1", "***"]);
  });

  chatTest(`${kind} reads unconfirmed messages with the next sync, in one call and only once`, async (world, team) => {
    Object.assign(world, { rewrite: mask, confirmsPayloads: false });
    team.fill(1);
    const first = await world.reload({ isOpen });
    assert.deepEqual(
      await world.callsOf(() => Promise.all([first.chat.send("secret"), first.chat.send("secret too")])),
      [],
    );
    team.post("thanks");
    await world.pass();
    const { client, chat } = await world.reload({ isOpen });
    assert.deepEqual(textsOf(chat), ["1", "***", "*** too", "thanks"]);
    assert.doesNotMatch(world.storedText, /secret/);
    await client.refresh();
    assert.deepEqual(
      world.calls.filter((each) => each.name === "history").map(({ above, limit }) => [above, limit]),
      [[1, 2]],
    );
  });

  chatTest(`${kind} repairs the guesses in a copy of version 0.6`, async (world, team) => {
    team.store("***", "ann");
    const broken = team.stream();
    broken.write("half");
    broken.end({ error: "broke off" });
    team.stream().write("Do not go");
    team.store("last");
    await world.reload();
    await world.stop();
    rewriteAsVersion06(world, (json) => json.replace("***", "secret").replace("Do not go", "Do go"));
    assert.deepEqual(textsOf((await world.reloadOffline()).chat), ["secret", "half", "", "last"]);
    const { chat } = await world.reload({ isOpen });
    assert.deepEqual(
      [textsOf(chat), chat.messages[1].streamError],
      [["***", "half", "Do not go", "last"], "broke off"],
    );
  });

  chatTest(
    `${kind} stores the end of a stream, and loses a withdrawn draft, with the next sync`,
    async (world, team) => {
      const answer = team.stream();
      const draft = team.stream();
      answer.write("Take two");
      draft.write("draft");
      await world.reload();
      await world.stop();
      answer.write(" halves");
      answer.end();
      draft.replace("");
      await world.reload({ isOpen });
      const { chat } = await world.reloadOffline();
      assert.deepEqual([textsOf(chat), chat.messages[0].isStreaming], [["Take two halves", ""], false]);
    },
  );
}

chatTest("the program gets an update for a corrected message, but none for a right guess", async (world) => {
  Object.assign(world, { rewrite: mask, confirmsPayloads: false });
  const { client, chat, heard, updated } = await world.start({ listens: true });
  await chat.send("secret");
  await chat.send("plain");
  await client.refresh();
  assert.deepEqual([heard, updated], [[], ["***"]]);
});

chatTest("a sender who may not read the chat gets no error for a rewritten message", async (world) => {
  world.rewrite = mask;
  world.answers.history = failWith(403);
  const { chat } = await world.start();
  assert.deepEqual(await world.callsOf(() => chat.send("secret")), ["history"]);
  assert.deepEqual(chat.error, undefined);
});

chatTest("an own message has the server's time, however late its acknowledgement comes", async (world, team) => {
  const { chat } = await world.start();
  const release = world.hold("send");
  void chat.send("late");
  await world.pass();
  await release();
  assert.deepEqual(chat.lastMessage.timestamp, team.rows[0].timestamp);
});

chatTest("the parts of a stream show without a call, and only its end reaches the storage", async (world, team) => {
  const { chat, updated } = await world.reload({ isOpen: true, listens: true });
  const stream = team.stream();
  assert.deepEqual(await world.callsOf(() => ["one ", "two"].map(stream.write)), []);
  assert.deepEqual([textsOf(chat), chat.lastMessage.text], [["one two"], "one two"]);
  assert.doesNotMatch(world.storedText, /one two/);
  assert.deepEqual(await world.callsOf(stream.end), ["history"]);
  assert.deepEqual(updated, ["one two"]);
  assert.match(world.storedText, /one two/);
});

chatTest("a stream has no gap after a reconnect, and goes on by offsets", async (world, team) => {
  const { chat } = await world.start({ isOpen: true });
  const stream = team.stream();
  stream.write("Do ");
  const release = world.hold("history");
  await world.whileDisconnected(() => stream.write("not "));
  stream.write("go");
  await world.pass();
  assert.deepEqual(textsOf(chat), ["Do "]);
  await release();
  assert.deepEqual(textsOf(chat), ["Do not go"]);
  const calls = await world.callsOf(async () => {
    for (const delta of " there") {
      stream.write(delta);
      await world.pass(100);
    }
  });
  assert.deepEqual([textsOf(chat), calls.length], [["Do not go there"], 0]);
});

chatTest("a stream that ends while its page is on the way does not stay unfinished", async (world, team) => {
  const stream = team.stream();
  team.store("last");
  const release = world.hold("history");
  const { chat } = await world.start({ isOpen: true });
  stream.write("all");
  stream.end();
  await release();
  assert.deepEqual([chat.messages[0].text, chat.messages[0].isStreaming], ["all", false]);
});

chatTest("pinned and quoted streams before the newest page get their ends", async (world, team) => {
  const streams = [team.stream(), team.stream()];
  team.pin(streams[0].row);
  team.fill(60);
  team.store(quoteOf(streams[1].row));
  const { chat } = await world.start({ isOpen: true });
  await world.whileDisconnected(() => {
    for (const stream of streams) {
      stream.write("all");
      stream.end();
    }
  });
  assert.deepEqual([chat.pins[0].text, chat.lastMessage.reply.text], ["all", "all"]);
});

chatTest("a closed chat reads its last message only when that stream ends", async (world, team) => {
  const stream = team.stream();
  const { chat } = await world.start();
  stream.write("all");
  await world.pass();
  assert.ok(world.calls.every((each) => each.name !== "history"));
  stream.end();
  await world.pass();
  assert.deepEqual(chat.lastMessage.text, "all");
});

chatTest("a new entry does not take away the text of an unfinished stream", async (world, team) => {
  team.stream().write("so far");
  const { chat } = await world.start({ isOpen: true });
  world.hold("history");
  await chat.setMuted(true);
  await world.pass();
  assert.deepEqual(textsOf(chat), ["so far"]);
});

chatTest("a stream that has failed or was cancelled says so, until it is recalled", async (world, team) => {
  const lane = (status, event_key = "main") => ({ event_meta: { events: [{ event_key, status }] } });
  for (const end of [lane("closed"), lane("error", "tool"), lane("error"), lane("cancelled"), { error: "why" }]) {
    team.stream().end(end);
  }
  const { chat } = await world.start({ isOpen: true });
  assert.deepEqual(
    chat.messages.map((each) => each.streamError),
    [undefined, undefined, "error", "cancelled", "why"],
  );
  team.change(team.rows[4], { revoke: 1, version: "1" });
  await world.pass();
  assert.deepEqual(chat.lastMessage.streamError, undefined);
});

chatTest("an edit shows until the chat has read its result, and is not stored as history", async (world, team) => {
  const row = team.store("old", "ann");
  team.state.read_seq = 1;
  const { chat } = await world.reload({ isOpen: true });
  world.answers.edit = () => world.silently(() => team.edit(row, "***"));
  const release = world.hold("changes");
  void chat.edit(chat.messages[0], "secret");
  await world.pass();
  assert.deepEqual(textsOf(chat), ["secret"]);
  assert.doesNotMatch(world.storedText, /secret/);
  await release();
  assert.deepEqual(textsOf(chat), ["***"]);
});

chatTest("a confirmed reaction gives way to a later one from another device", async (world, team) => {
  const row = team.store("one");
  const { chat } = await world.start({ isOpen: true });
  await chat.react(chat.messages[0], "a");
  team.react(row, "ann", "b");
  await world.pass();
  assert.deepEqual(chat.messages[0].reactions, [{ uid: "ann", emoji: "b" }]);
});

chatTest("a confirmed switch outlasts an older answer, and gives way to a newer one", async (world, team) => {
  const { client, chat } = await world.start();
  const release = world.hold("sync");
  void client.refresh();
  await world.pass(0);
  await chat.setMuted(true);
  const releaseNext = world.hold("sync");
  await release();
  assert.ok(chat.isMuted);
  await releaseNext();
  team.state.muted = false;
  team.hint("chat_changed");
  await world.pass();
  assert.ok(!chat.isMuted);
});

chatTest("a mark stops showing if the server keeps none, as in a chat that is not in the list", async (world, team) => {
  team.isListed = false;
  const { chat } = await world.start({ isOpen: true });
  await chat.markUnread();
  await world.pass();
  assert.equal(chat.isMarkedUnread, false);
});

chatTest("a waiting reply does not carry a copy of what a hook has rewritten", async (world, team) => {
  world.rewrite = (json) => (team.rows.length === 0 ? mask(json) : json);
  const { chat } = await world.start({ isOpen: true });
  void chat.send("secret");
  await chat.send("see above", { replyTo: chat.lastMessage });
  assert.doesNotMatch(atob(team.rows[1].payload), /secret/);
});
