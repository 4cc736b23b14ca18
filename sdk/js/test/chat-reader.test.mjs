/** What a chat reads, and what it then shows. */
import assert from "node:assert/strict";
import { chatTest, failWith, idsOf, quoteOf, textsOf } from "./chat-world.mjs";

const endsOf = ({ messages }) => [messages[0].messageSeq, messages.at(-1).messageSeq, messages.length];

chatTest("a start needs two calls, and opening a chat two more", async (world, team) => {
  team.fill(60);
  const { chat } = await world.start();
  assert.deepEqual(
    world.calls.map((each) => each.name),
    ["sync", "blocked"],
  );
  assert.deepEqual([textsOf(chat), chat.isLoaded, chat.hasOlder], [["60"], false, false]);
  assert.deepEqual(await world.callsOf(() => chat.subscribe(() => {})), ["history", "pins"]);
  assert.deepEqual([endsOf(chat), chat.hasOlder], [[11, 60, 50], true]);
  await chat.loadOlder();
  assert.deepEqual([endsOf(chat), chat.hasOlder], [[1, 60, 60], false]);
});

chatTest("an open chat follows edits, reactions and pins from its cursor on", async (world, team) => {
  const [one, two] = team.fill(3);
  team.state.read_seq = 3;
  const { chat, updated } = await world.start({ isOpen: true, listens: true });
  for (const [change, cursor] of [
    [() => team.edit(one, "new"), "0.0"],
    [() => team.react(one, "bob", "x"), "1.1"],
    [() => team.pin(two), "1.2"],
  ]) {
    assert.deepEqual([await world.callsOf(change), world.calls[0].cursor], [["changes"], cursor]);
  }
  assert.deepEqual([updated, chat.messages[0].reactions.length, chat.pins[0].text], [["new"], 1, "2"]);
  team.pin(two, false);
  await world.pass();
  assert.deepEqual(chat.pins, []);
});

chatTest("an open chat makes up for lost hints and for retention after a reconnect", async (world, team) => {
  const [, two, three] = team.fill(4);
  const { chat } = await world.start({ isOpen: true });
  await world.whileDisconnected(() => team.react(three, "bob", "x"));
  assert.deepEqual(chat.messages[2].reactions.length, 1);
  await world.whileDisconnected(() => {
    team.edit(two, "new");
    team.state.first_seq = 2;
  });
  assert.deepEqual(textsOf(chat), ["new", "3", "4"]);
});

chatTest("a closed chat reads reactions only when it is opened again", async (world, team) => {
  const [one] = team.fill(2);
  const { chat, close } = await world.start({ isOpen: true });
  close();
  assert.deepEqual(await world.callsOf(() => team.react(one, "bob", "x")), []);
  assert.deepEqual(await world.callsOf(() => chat.subscribe(() => {})), ["changes"]);
  assert.deepEqual(chat.messages[0].reactions.length, 1);
});

chatTest("a closed chat drops what may be edited, and skips what it has missed", async (world, team) => {
  const [one] = team.fill(2);
  team.state.read_seq = 2;
  const { chat, close } = await world.start({ isOpen: true });
  close();
  assert.deepEqual(await world.callsOf(() => team.edit(one, "new")), ["sync"]);
  assert.deepEqual([textsOf(chat), chat.isLoaded], [["2"], false]);
  team.fill(1);
  assert.deepEqual(await world.callsOf(() => team.post("last")), ["sync"]);
  assert.deepEqual([textsOf(chat), chat.unread], [["last"], 2]);
  await world.whileDisconnected(() => {
    team.state.first_seq = 5;
  });
  assert.deepEqual(chat.lastMessage, undefined);
});

chatTest("a listener gets the edits of a closed chat, also those before its first entry", async (world, team) => {
  const { updated } = await world.start({ listens: true });
  const row = team.post("one");
  team.post("two");
  await world.pass();
  team.edit(row, "new");
  await world.pass();
  const group = world.group("new");
  const early = group.post("one");
  group.post("two");
  world.silently(() => group.edit(early, "early"));
  await world.pass();
  assert.deepEqual(updated, ["new", "early"]);
});

chatTest("an open chat catches up on 300 messages, but shows the newest page after more", async (world, team) => {
  const { chat } = await world.start({ isOpen: true });
  await world.whileDisconnected(() => team.fill(300));
  assert.deepEqual(endsOf(chat), [1, 300, 300]);
  await world.whileDisconnected(() => team.fill(301));
  assert.deepEqual(endsOf(chat), [552, 601, 50]);
});

chatTest("a failed read of changes is repeated", async (world, team) => {
  const [one] = team.fill(2);
  const { chat } = await world.start({ isOpen: true });
  world.answers.changes = failWith(500);
  team.react(one, "bob", "x");
  await world.pass(0);
  world.answers = {};
  await world.pass();
  assert.deepEqual([chat.messages[0].reactions.length, world.errors.splice(0)], [1, ["status 500"]]);
});

chatTest("changes, pins and single messages are read to their last page", async (world, team) => {
  const rows = team.fill(3);
  team.fill(60);
  for (const row of rows) {
    team.pin(row);
  }
  const firstOnly = ({ messages }) => ({ messages: messages.slice(0, 1), more: messages.length > 1 });
  world.answers = {
    pins: firstOnly,
    messages: firstOnly,
    changes: ({ updates }, { cursor }) => ({
      updates: updates.slice(0, 1),
      more: updates.length > 1,
      next_update_cursor: cursor.replace(/\d+/g, (count) => Number(count) + 1),
    }),
  };
  const { chat } = await world.start({ isOpen: true });
  world.silently(() => rows.map((row) => team.edit(row, "new")));
  team.hint("message_pinned");
  await world.pass();
  assert.deepEqual(
    chat.pins.map((each) => each.text),
    ["new", "new", "new"],
  );
  assert.deepEqual(
    (await chat.fetchMessages([6, 4, 5])).map((each) => each.text),
    ["4", "5", "6"],
  );
});

chatTest("a cursor that the server cannot continue makes the chat load anew", async (world, team) => {
  team.fill(60);
  const { chat } = await world.start({ isOpen: true });
  await chat.loadOlder();
  world.answers.changes = (page) => ({ ...page, reset_required: true });
  assert.deepEqual(await world.callsOf(() => team.hint("message_reacted")), ["changes", "history", "pins"]);
  assert.deepEqual(endsOf(chat), [11, 60, 50]);
});

chatTest("a page from before a restore is not used", async (world, team) => {
  team.fill(2);
  const release = world.hold("history");
  const { chat } = await world.start({ isOpen: true });
  world.epoch = "1";
  team.rows = [];
  team.store("a");
  team.store("b");
  team.hint("chat_changed");
  await world.pass();
  await release();
  assert.deepEqual(textsOf(chat), ["a", "b"]);
});

chatTest(
  "a jump shows an excerpt, which follows edits and grows until it joins the newest messages",
  async (world, team) => {
    team.fill(200);
    const { chat } = await world.start({ isOpen: true });
    await chat.jumpTo({ messageSeq: 76 });
    assert.deepEqual([endsOf(chat), chat.hasNewer, chat.lastMessage.text], [[51, 100, 50], true, "200"]);
    team.edit(team.rows[50], "new");
    await chat.markRead();
    await world.pass();
    assert.deepEqual([textsOf(chat)[0], chat.unread], ["new", 100]);
    await chat.loadOlder();
    await chat.loadNewer();
    assert.deepEqual([endsOf(chat), chat.hasNewer], [[1, 200, 200], false]);
  },
);

chatTest("sending, closing and a jump to a new message leave the excerpt", async (world, team) => {
  team.fill(200);
  const { chat, close } = await world.start({ isOpen: true });
  for (const leave of [() => chat.jumpTo({ messageSeq: 151 }), () => chat.send("hi"), close]) {
    await chat.jumpTo({ messageSeq: 1 });
    assert.ok(chat.hasNewer);
    await leave();
    await world.pass(0);
    assert.ok(!chat.hasNewer);
  }
});

chatTest("a quote follows its original through an edit, a recall and retention", async (world, team) => {
  const [one] = team.fill(60);
  team.store(quoteOf(one, "forged"));
  const { chat } = await world.start({ isOpen: true });
  assert.deepEqual(chat.lastMessage.reply.text, "1");
  team.edit(one, "new");
  await world.pass();
  assert.deepEqual(chat.lastMessage.reply.text, "new");
  team.change(one, { revoke: 1, version: "2" });
  await world.pass();
  assert.deepEqual(chat.lastMessage.reply.state, "removed");
  await world.whileDisconnected(() => {
    team.state.first_seq = 2;
  });
  assert.deepEqual(chat.lastMessage.reply.state, "missing");
  team.post(quoteOf({ message_seq: 60, message_idstr: "7" }));
  await world.pass();
  assert.deepEqual(chat.lastMessage.reply.state, "missing");
});

chatTest("read counts are read once a second, and only until all have read", async (world, team) => {
  team.store("mine", "ann");
  const { chat } = await world.start({ isOpen: true });
  const hintOften = async () => {
    for (let count = 0; count < 5; count++) {
      team.hint("message_read");
      await world.pass(100);
    }
  };
  assert.deepEqual(await world.callsOf(hintOften), ["changes", "changes"]);
  world.answers.changes = (page, { counts }) => ({ ...page, read_counts: counts ? [[1, 2, 0]] : null });
  assert.deepEqual([await world.callsOf(hintOften), chat.lastMessage.readCount], [["changes"], 2]);
});

chatTest("an own message gets the read count of a hint that came while it waited behind a gap", async (world, team) => {
  const { chat } = await world.start({ isOpen: true, listens: true });
  world.answers.changes = (page, { counts }) => ({ ...page, read_counts: counts ? [[1, 1, 0]] : null });
  const release = world.hold("history");
  team.store("missed");
  team.post("mine", "ann");
  await world.pass();
  team.hint("message_read");
  await world.pass();
  await release();
  assert.deepEqual([chat.lastMessage.text, chat.lastMessage.readCount], ["mine", 1]);
});

chatTest("a large chat asks for no read counts, and waits before it follows a hint", async (world, team) => {
  team.state.members = 1_000;
  await world.start({ isOpen: true });
  await world.whileDisconnected();
  assert.ok(world.calls.filter((each) => /history|changes/.test(each.name)).every((each) => each.counts === 0));
  world.calls = [];
  team.hint("message_reacted");
  await world.pass(500);
  assert.deepEqual(world.calls, []);
  await world.pass();
  assert.deepEqual(world.calls.length, 1);
});

chatTest("a cut preview shows in the list, but never among the messages", async (world, team) => {
  const row = team.store("whole");
  const cut = (entry) => ({
    ...entry,
    message_cut: true,
    message: { ...entry.message, payload: btoa('{"type":1,"content":"cut"}') },
  });
  world.answers.sync = (page) => ({ ...page, chats: page.chats.map(cut) });
  const { chat } = await world.start({ previewBytes: 3 });
  assert.deepEqual([chat.lastMessage.text, chat.lastMessage.isCut, textsOf(chat)], ["cut", true, []]);
  const close = chat.subscribe(() => {});
  await world.pass();
  close();
  await chat.setMuted(true);
  await world.pass();
  assert.deepEqual(chat.lastMessage.text, "whole");
  team.edit(row, "edited");
  await world.pass();
  assert.deepEqual([chat.lastMessage.text, textsOf(chat)], ["cut", []]);
});

chatTest("a refused chat is loaded with an error, until the user may read it again", async (world, team) => {
  team.isListed = false;
  world.answers.history = failWith(403);
  const { client, chat } = await world.start({ isOpen: true });
  assert.deepEqual([chat.isLoaded, chat.error.status, chat.mayPost, idsOf(client)], [true, 403, false, []]);
  assert.ok(world.errors.splice(0).length > 0);
  world.answers = {};
  team.isListed = true;
  team.fill(2);
  team.hint("chat_changed");
  await world.pass();
  assert.deepEqual([chat.error, textsOf(chat)], [undefined, ["1", "2"]]);
});

chatTest(
  "a refused chat loads when the user may read it again, although it stays out of the list",
  async (world, team) => {
    team.fill(2);
    team.isListed = false;
    world.answers.history = failWith(403);
    const { chat } = await world.start({ isOpen: true });
    assert.ok(world.errors.splice(0).length > 0);
    world.answers = {};
    team.hint("chat_changed");
    await world.pass();
    assert.deepEqual([chat.error, textsOf(chat)], [undefined, ["1", "2"]]);
  },
);

chatTest("an open chat without an entry causes no endless full syncs of a limited list", async (world, team) => {
  team.isListed = false;
  for (const id of ["older", "newer"]) {
    world.group(id).fill(1);
  }
  await world.start({ isOpen: true, chatCount: 1 });
  assert.deepEqual(await world.callsOf(() => world.pass(100_000)), []);
});

chatTest("a chat that returns to the list has the edits that it has missed outside", async (world, team) => {
  team.fill(1);
  const { chat } = await world.start({ listens: true });
  team.isListed = false;
  team.hint("chat_changed");
  await world.pass();
  const [row] = ["secret", "later"].map((text) => team.post(text));
  await world.pass(1_000);
  world.silently(() => team.edit(row, "edited"));
  team.isListed = true;
  team.hint("chat_changed");
  await world.pass();
  assert.deepEqual(textsOf(chat).slice(-2), ["edited", "later"]);
});

for (const [change, makeChange, expected] of [
  ["a retention", (team) => Object.assign(team.state, { first_seq: 3 }), ["kept"]],
  ["an edit", (team) => team.edit(team.rows[1], "edited"), ["1", "edited", "kept"]],
]) {
  chatTest(
    `a chat that has read its messages outside the list follows ${change} on its return`,
    async (world, team) => {
      team.fill(1);
      const { chat } = await world.start({ listens: true });
      team.isListed = false;
      team.hint("chat_changed");
      await world.pass();
      await world.whileDisconnected(() => ["expired", "kept"].map((text) => team.store(text)));
      const close = chat.subscribe(() => {});
      await world.pass();
      close();
      world.silently(() => makeChange(team));
      team.isListed = true;
      team.hint("chat_changed");
      await world.pass();
      assert.deepEqual(textsOf(chat), expected);
    },
  );
}

chatTest("a first page that is older than the entry which has overtaken it is corrected", async (world, team) => {
  const [row] = team.fill(2);
  team.isListed = false;
  const { chat } = await world.start({ listens: true });
  const release = world.hold("history");
  const close = chat.subscribe(() => {});
  await world.pass();
  close();
  world.silently(() => team.edit(row, "edited"));
  team.isListed = true;
  team.hint("chat_changed");
  await world.pass();
  await release();
  assert.deepEqual(textsOf(chat), ["edited", "2"]);
});

chatTest("an own message that waits before the first page gets its text from the hook", async (world, team) => {
  team.fill(1);
  const { chat } = await world.start({ listens: true, pageCount: 1 });
  world.rewrite = (json) => json.replace("1234", "****");
  world.answers.history = failWith(500);
  team.store("missed");
  await Promise.all([chat.send("card 1234"), chat.send("last"), world.pass(0)]);
  chat.subscribe(() => {});
  await world.pass(0);
  assert.ok(world.errors.splice(0).length > 0);
  world.answers = {
    history: (page, { above }) => (above ? { ...page, messages: page.messages.slice(0, 1), more: true } : page),
  };
  await world.pass();
  assert.deepEqual(textsOf(chat), ["missed", "card ****", "last"]);
});

chatTest("a deleted chat costs a listener no read after a reconnect", async (world, team) => {
  team.fill(1);
  const { chat } = await world.start({ listens: true });
  team.state.first_seq = 2;
  await Promise.all([chat.delete(), world.pass()]);
  assert.deepEqual((await world.callsOf(() => world.whileDisconnected())).sort(), ["blocked", "sync"]);
});

chatTest("a closed chat follows retention in the deleted messages that a backend shows", async (world, team) => {
  const [first, second] = team.fill(3);
  team.state.first_seq = 3;
  let deleted = [first, second];
  const login = { url: "ws://test", uid: "ann", token: "", calls: ["sync"] };
  const backend = async (name, body) => {
    const answer = name === "session" ? login : structuredClone(world.answer(name, body));
    const messages = name === "history" && { messages: [...deleted, ...answer.messages] };
    return { ...answer, ...messages, ...(answer.first_seq && { first_seq: deleted[0].message_seq }) };
  };
  const { client, chat, close } = await world.start({ backend, isOpen: true, listens: true });
  close();
  await world.pass();
  deleted = [second];
  team.state.members++;
  await Promise.all([client.refresh(), world.pass()]);
  assert.deepEqual(textsOf(chat), ["2", "3"]);
});

chatTest("an entry causes no read of the edits that its chat has already read", async (world, team) => {
  const [row] = team.fill(2);
  team.state.read_seq = 2;
  const { chat, close } = await world.start({ isOpen: true, listens: true });
  assert.deepEqual(await world.callsOf(() => team.edit(row, "edited")), ["changes"]);
  close();
  assert.deepEqual(await world.callsOf(() => team.hint("chat_changed")), ["sync"]);
  assert.deepEqual(textsOf(chat), ["edited", "2"]);
});

chatTest("an open chat outside the list has no unread messages", async (world, team) => {
  team.fill(1);
  const { client, chat } = await world.start({ isOpen: true });
  team.isListed = false;
  await world.whileDisconnected();
  await world.whileDisconnected(() => team.fill(1));
  team.post("3");
  await world.pass();
  assert.deepEqual([textsOf(chat), chat.unread, client.unread], [["1", "2", "3"], 0, 0]);
});

chatTest("a chat outside the user's list is not listed after it was closed and synced", async (world, team) => {
  team.fill(1);
  team.isListed = false;
  const { client, chat, close } = await world.start({ isOpen: true });
  assert.deepEqual(client.chats, [chat]);
  close();
  await world.whileDisconnected();
  assert.deepEqual(client.chats, []);
});

chatTest("if the backend refuses the list, an open chat counts the messages that it gets", async (world, team) => {
  world.answers.sync = failWith(403);
  const { chat } = await world.start({ isOpen: true });
  team.post("1");
  await world.pass();
  assert.ok(world.errors.splice(0).length > 0);
  assert.equal(chat.unread, 1);
});

chatTest("the unread line stays while the chat is open", async (world, team) => {
  team.fill(3);
  team.state.read_seq = 1;
  const { chat, close } = await world.start({ isOpen: true });
  await chat.markRead();
  await world.pass();
  assert.deepEqual([chat.firstUnreadSeq, chat.unread], [2, 0]);
  close();
  await world.pass();
  assert.deepEqual(chat.firstUnreadSeq, 0);
  chat.subscribe(() => {});
  team.post("new");
  await world.pass();
  assert.deepEqual(chat.firstUnreadSeq, 0);
});

chatTest("roles, rules, locks and a mute decide what a page offers", async (world, team) => {
  team.store("mine", "ann");
  team.store("locked", "ann", { locked: 1 });
  team.store("yours");
  const { chat } = await world.start({ isOpen: true });
  const offersWith = async (state) => {
    Object.assign(team.state, state);
    team.hint("chat_changed");
    await world.pass();
    const textsFor = (method) =>
      chat.messages
        .filter((each) => chat[method](each))
        .map((each) => each.text)
        .join();
    return [chat.mayPost, chat.mayPin, textsFor("mayEdit"), textsFor("mayRecall")];
  };
  assert.deepEqual(await offersWith({}), [true, true, "mine", "mine"]);
  assert.deepEqual(await offersWith({ rules: { edit_seconds: 1, pin: "moderators" } }), [true, false, "", "mine"]);
  assert.deepEqual(await offersWith({ rules: { recall_seconds: 1, post: "moderators" } }), [false, true, "", ""]);
  assert.deepEqual(await offersWith({ role: "moderator" }), [true, true, "mine", "mine,yours"]);
  assert.deepEqual(await offersWith({ muted_until: 0 }), [false, false, "", "mine,yours"]);
  assert.deepEqual(await offersWith({ muted_until: undefined, disbanded: true }), [false, false, "", ""]);
});

chatTest("subscribers are notified when a mute ends by time", async (world, team) => {
  const until = Date.now() / 1000 + 15;
  team.state.muted_until = until;
  const { chat } = await world.start();
  const seen = new Set();
  chat.subscribe(() => seen.add(chat.mutedUntil));
  await world.pass(13_000);
  assert.deepEqual([...seen], [until]);
  await world.pass();
  assert.deepEqual([...seen], [until, 0]);
});

chatTest("a closed chat that has missed messages needs only the full sync", async (world, team) => {
  const { chat } = await world.start();
  assert.deepEqual((await world.callsOf(() => world.whileDisconnected(() => team.fill(5)))).sort(), [
    "blocked",
    "sync",
  ]);
  assert.deepEqual([textsOf(chat), chat.unread], [["5"], 5]);
});

chatTest("the history ends where retention has cut it", async (world, team) => {
  team.fill(70);
  team.state.first_seq = 11;
  const { chat } = await world.start({ isOpen: true });
  assert.deepEqual(await world.callsOf(() => chat.jumpTo({ messageSeq: 21 })), []);
  await chat.loadOlder();
  assert.deepEqual([endsOf(chat), chat.hasOlder], [[11, 70, 60], false]);
});

chatTest("a reaction that overtakes the push of its message is not lost", async (world, team) => {
  const { chat } = await world.start({ isOpen: true });
  const row = team.store("one");
  team.react(row, "bob", "x");
  await world.pass();
  assert.deepEqual(textsOf(chat), ["one"]);
  team.push(row);
  await world.pass();
  assert.deepEqual(chat.messages[0].reactions.length, 1);
});

chatTest("a listener gets the whole of a missed message whose preview is cut", async (world, team) => {
  world.answers.sync = (page) => ({ ...page, chats: page.chats.map((entry) => ({ ...entry, message_cut: true })) });
  const { heard } = await world.start({ listens: true });
  await world.whileDisconnected(() => team.store("whole"));
  assert.deepEqual(heard, ["whole"]);
});

chatTest(
  "a read that fills the gap of a stream is drawn even if the message itself is unchanged",
  async (world, team) => {
    const stream = team.stream();
    stream.write("a");
    const { chat } = await world.start({ isOpen: true });
    world.answers.history = (page) => ({ ...page, messages: [{ ...stream.row, stream_data: btoa("a") }] });
    stream.write("b");
    await world.pass();
    assert.deepEqual(textsOf(chat), ["ab"]);
  },
);

chatTest("a large chat reads the result of an own change without waiting", async (world, team) => {
  team.fill(1);
  team.state.members = 1_000;
  const { chat } = await world.start({ isOpen: true });
  world.calls = [];
  void chat.react(chat.messages[0], "x");
  await world.pass(0);
  assert.deepEqual(
    world.calls.map((each) => each.name),
    ["react", "changes"],
  );
});

chatTest("a closed chat that has dropped its messages for a cut preview loads them again", async (world, team) => {
  team.fill(2);
  const { chat, close } = await world.start({ isOpen: true });
  close();
  world.answers.sync = (page) => ({ ...page, chats: page.chats.map((entry) => ({ ...entry, message_cut: true })) });
  await world.whileDisconnected(() => team.fill(1));
  chat.subscribe(() => {});
  await world.pass();
  assert.deepEqual(textsOf(chat), ["1", "2", "3"]);
});

chatTest("a catch-up ends if the missed messages no longer exist", async (world, team) => {
  const { client } = await world.start({ listens: true });
  await world.whileDisconnected(() => {
    team.fill(3);
    team.state.first_seq = 4;
  });
  assert.deepEqual(client.positions["2:team"], 3);
});

for (const isEntryLate of [false, true]) {
  const when = isEntryLate ? "before" : "after";
  chatTest(`an outdated original that arrives ${when} the chat's first entry does not stay`, async (world) => {
    const { client } = await world.start({ listens: true });
    const group = world.group("new");
    const original = group.store("secret");
    group.state.begin_seq = 1;
    const releaseOriginal = world.hold("messages");
    const { promise, resolve } = Promise.withResolvers();
    world.answers.sync = (_, body) => promise.then(() => world.answer("sync", body));
    group.post(quoteOf(original, "copy"));
    await world.pass();
    if (isEntryLate) {
      await releaseOriginal();
    }
    world.silently(() => group.edit(original, "edited"));
    resolve();
    await world.pass();
    await releaseOriginal();
    assert.equal(client.chat("new", 2).lastMessage.reply.text, isEntryLate ? "" : "edited");
  });
}

for (const [when, isKnown] of [
  ["the changes are the first to name it", false],
  ["a later push has shown that it exists", true],
]) {
  chatTest(`a message keeps its reaction if its push comes during the catch-up, and ${when}`, async (world, team) => {
    team.fill(1);
    const { chat } = await world.start({ isOpen: true });
    const reacted = team.fill(101).at(-1);
    if (isKnown) {
      team.post("later");
    }
    const release = world.hold("history");
    team.react(reacted, "bob", "x");
    await world.pass();
    team.push(reacted);
    await release();
    assert.deepEqual(chat.messages[101].reactions, [{ uid: "bob", emoji: "x" }]);
  });
}

chatTest("a catch-up that brings all missed messages reads none of them twice", async (world, team) => {
  const [first] = team.fill(1);
  await world.start({ isOpen: true });
  team.fill(101);
  assert.deepEqual(await world.callsOf(() => team.react(first, "bob", "x")), ["changes", "history", "history"]);
});
