/** Actions in a whole client: repeats, failures, tabs, a lost storage and a new installation. */
import assert from "node:assert/strict";
import { mock } from "node:test";
import { chatTest, failWith, textsOf } from "./chat-world.mjs";
import { callsNamed, never, OPTIONS, outboxTest, statesOf, storedIn, waitingKeys, watch } from "./outbox-world.mjs";

const CHANGES = {
  edit: (chat) => chat.edit(chat.messages[0], "new"),
  recall: (chat) => chat.recall(chat.messages[0]),
  react: (chat) => chat.react(chat.messages[0], "+"),
  pin: (chat) => chat.pin(chat.messages[0]),
  unpin: (chat) => chat.unpin(chat.messages[0]),
  read: (chat) => chat.markRead(),
  unread: (chat) => chat.markUnread(),
  set_chat: (chat) => chat.setMuted(true),
};

for (const [name, act] of Object.entries(CHANGES)) {
  outboxTest(`the call ${name} is repeated unchanged after a reload`, async ({ world, chat }) => {
    world.answers[name] = never;
    watch(act(chat));
    await world.pass();
    world.answers = {};
    await world.reload();
    const [first, ...repeats] = callsNamed(world, name);
    assert.deepEqual([repeats, waitingKeys(world)], [[first], []]);
    assert.equal(Boolean(first.may_be_repeat), /react|pin/.test(name));
  });
}

outboxTest("messages are repeated unchanged and in order after a reconnect", async ({ world, team, chat }) => {
  const frames = [];
  world.answers.send = (answer, frame) => (frames.push(frame) > 2 ? answer : team.rows.pop() && never());
  chat.send("a");
  chat.send("b");
  await world.whileDisconnected();
  assert.deepEqual(frames.slice(2), frames.slice(0, 2));
  assert.deepEqual(frames[0].header, { redDot: true, noPersist: false, syncOnce: false });
  assert.deepEqual([textsOf(chat), waitingKeys(world)], [["old", "a", "b"], []]);
});

outboxTest("a refused message stays failed across a reload, until it is retried", async ({ world, team, chat }) => {
  world.answers.send = () => team.rows.pop() && { reasonCode: 25 };
  chat.send("a");
  await world.pass();
  world.answers = {};
  const next = (await world.reload(OPTIONS)).chat;
  assert.equal(next.messages[1].error.code, 25);
  next.retry(next.messages[1]);
  await world.pass();
  assert.deepEqual([statesOf(next), waitingKeys(world)], [["sent", "sent"], []]);
});

outboxTest("a busy server gets a call for a minute, and a refusing one once", async ({ world, chat }) => {
  world.answers = { pin: failWith(502), react: failWith(403) };
  const refused = watch(CHANGES.react(chat));
  const busy = watch(CHANGES.pin(chat));
  await world.pass(55_000);
  assert.deepEqual([refused.error.status, callsNamed(world, "react").length, busy], [403, 1, {}]);
  await world.pass(20_000);
  assert.equal(busy.error.status, 502);
  assert.ok(callsNamed(world, "pin").length < 20);
});

outboxTest("a waiting change is replaced only by one of its subject", async ({ world, client, chat }) => {
  client.pause();
  const all = watch(Promise.all([CHANGES.pin(chat), chat.setMuted(true), chat.setPinned(true), CHANGES.unpin(chat)]));
  const names = await world.callsOf(() => client.resume());
  assert.deepEqual([names.filter((name) => name in CHANGES), all.isDone], [["set_chat", "set_chat", "unpin"], true]);
});

outboxTest("an edit fails with the one that it builds on", async ({ world, client, chat }) => {
  world.answers.edit = failWith(409);
  client.pause();
  const edits = ["a", "b"].map((text) => watch(chat.edit(chat.messages[0], text)));
  client.resume();
  await world.pass();
  assert.deepEqual(
    edits.map((each) => each.error.status),
    [409, 409],
  );
  assert.deepEqual([callsNamed(world, "edit").map((each) => each.version), textsOf(chat)], [["0"], ["old"]]);
});

outboxTest("an edit that a hook rewrites shows and is stored as the server has it", async ({ world, team, chat }) => {
  world.answers.edit = () => world.silently(() => team.edit(team.rows[0], "****"));
  chat.edit(chat.messages[0], "secret");
  await world.pass();
  assert.deepEqual(textsOf(chat), ["****"]);
  assert.doesNotMatch(world.storedText, /secret/);
});

outboxTest(
  "a rewritten text stays neither in another tab nor in a waiting reply",
  async ({ world, team, chat, openTab }) => {
    const other = await openTab();
    world.rewrite = (json) => (json.includes("reply") ? json : json.replace("secret", "****"));
    chat.send("secret");
    chat.send("answer", { replyTo: chat.messages[1] });
    await world.pass();
    const { reply } = storedIn(team)[2];
    assert.deepEqual(
      [reply.message_seq, reply.payload, textsOf(other.chat)],
      [2, undefined, ["old", "****", "answer"]],
    );
  },
  { quoteCopy: true },
);

for (const [writer, marksCount] of [
  ["bob", 1],
  ["ann", 0],
]) {
  outboxTest(
    `a late message and a late deletion respect what ${writer} wrote meanwhile`,
    async ({ world, team, client, chat }) => {
      client.pause();
      chat.send("late");
      const deletion = watch(chat.delete());
      team.store("unseen", writer);
      client.resume();
      await world.pass();
      assert.equal(callsNamed(world, "unread").length, marksCount);
      assert.equal(deletion.error?.code, marksCount ? "chat_changed" : undefined);
    },
  );
}

for (const [ageH, state] of [
  [23.9, "sent"],
  [24.1, "failed"],
]) {
  outboxTest(`a message that 0.6 stored ${ageH} hours ago is ${state}`, async ({ world }) => {
    const createdAtMs = Date.now() - ageH * 3_600_000;
    const action = {
      name: "send",
      id: "1",
      tab: "gone",
      clientMsgNo: "1",
      channelId: "team",
      channelType: 2,
      createdAtMs,
      payload: btoa("{}"),
    };
    world.values.set('wukong-outbox:["ann","1"]', JSON.stringify(action));
    world.values.set('wukong-outbox:["ann","2"]', "damaged");
    world.values.set('wukong-outbox:["eve","3"]', JSON.stringify({ ...action, id: "3", clientMsgNo: "3" }));
    assert.deepEqual(statesOf((await world.reload(OPTIONS)).chat), ["sent", state]);
  });
}

outboxTest("a message that is too large is not sent", async ({ team, chat }) => {
  await assert.rejects(chat.send("x".repeat(640 * 1024)), { code: 9 });
  assert.equal(team.rows.length, 1);
});

for (const [text, expected] of [
  ["fetch failed: lost", ["old", "/a", "next"]],
  ["no such files", ["old", "next"]],
]) {
  outboxTest(
    `after a reload and the error "${text}" of an upload, the server has ${expected}`,
    async ({ world, team, client, chat }) => {
      client.pause();
      chat.sendFile(new File(["bytes"], "a.txt"));
      chat.send("next");
      await world.pass();
      const put = mock.method(globalThis, "fetch", async () => ({ status: 200 }));
      const upload = mock.fn(
        () => ({ uploadUrl: "/put", url: "/a" }),
        () => Promise.reject(new Error(text)),
        { times: 1 },
      );
      await world.reload({ ...OPTIONS, upload });
      put.mock.restore();
      assert.deepEqual(
        storedIn(team).map((each) => each.url ?? each.content),
        expected,
      );
      assert.equal(waitingKeys(world).length, expected.includes("/a") ? 0 : 2);
    },
    { upload: never },
  );
}

outboxTest(
  "another tab shows an action, and sends it only when the first is silent",
  async ({ world, client, chat, openTab }) => {
    const other = await openTab();
    world.answers.pin = never;
    watch(CHANGES.pin(chat));
    await world.pass(4_000);
    assert.deepEqual([other.chat.messages[0].isPinned, callsNamed(world, "pin").length], [true, 1]);
    client.stop();
    await world.pass(4_000);
    assert.equal(callsNamed(world, "pin").length, 2);
  },
);

outboxTest("a tab without a connection hands over what was not discarded", async ({ team, client, chat, openTab }) => {
  client.pause();
  chat.send("discarded");
  const kept = watch(chat.send("kept"));
  chat.discard(chat.messages[1]);
  await openTab();
  assert.deepEqual([textsOf(chat), team.rows.length, kept.isDone], [["old", "kept"], 2, true]);
});

outboxTest("a logout stops the user's tabs, and empties the storage", async ({ world, client, chat, openTab }) => {
  const other = await openTab();
  const stranger = await openTab({ uid: "eve", storageBytes: 0 });
  client.pause();
  other.client.pause();
  chat.send("a");
  await client.logout();
  await world.pass();
  assert.deepEqual([other.client.state, stranger.client.state, world.values.size], ["stopped", "connected", 0]);
  assert.deepEqual(world.errors.splice(0), ["logged out in another tab"]);
});

outboxTest(
  "actions that the storage has lost fail visibly, and storing resumes",
  async ({ world, team, client, chat }) => {
    client.pause();
    chat.send("a");
    watch(CHANGES.pin(chat));
    world.isOffline = true;
    const next = await world.reload(OPTIONS);
    world.values.clear();
    world.isOffline = false;
    await world.pass(15_000);
    assert.deepEqual([statesOf(next.chat), team.rows.length], [["sent", "failed"], 1]);
    assert.match(world.errors.pop(), /^pin has failed.*lost/);
    assert.match(world.storedText, /"old"/);
  },
);

outboxTest("a lost action that was stored again meanwhile is not left for the next start", async (tools) => {
  const { world, team, storage, client, chat } = tools;
  // A message that has waited causes an unread mark, and the acknowledgement of the next one changes that mark.
  world.answers.unread = failWith(503);
  client.pause();
  await world.pass();
  chat.send("a");
  team.store("unseen");
  client.resume();
  await world.pass();
  const [markKey] = waitingKeys(world);
  const acknowledge = world.hold("send");
  team.store("unseen");
  chat.send("b");
  await world.pass(2_500);
  const { getItem } = storage;
  world.values.delete(markKey);
  delete world.answers.unread;
  storage.getItem = (key) => {
    setTimeout(acknowledge, 100, 0);
    return getItem(key);
  };
  await world.pass(30_000);
  assert.deepEqual([team.rows.length, waitingKeys(world)], [5, []]);
});

chatTest("a tab that has not heard of a logout stores nothing if the app's login has ended", async (world, team) => {
  let token = "valid";
  const { client } = await world.reload({ token: () => token });
  token = null;
  world.values.clear();
  team.post("a");
  await world.pass();
  assert.deepEqual([client.state, world.values.size, world.errors.pop()], ["stopped", 0, "the login has expired"]);
});

outboxTest("a message is sent although the storage refuses it", async ({ world, storage, client, chat }) => {
  storage.setItem = () => Promise.reject(new Error("full"));
  client.pause();
  chat.send("a");
  client.resume();
  await world.pass();
  await world.stop();
  assert.deepEqual([statesOf(chat), [...new Set(world.errors.splice(0))]], [["sent", "sent"], ["full"]]);
});

outboxTest(
  "actions that a start could not read are sent after a later login",
  async ({ world, team, storage, client, chat }) => {
    client.pause();
    chat.send("a");
    storage.getAllKeys = mock.fn(storage.getAllKeys, () => Promise.reject(new Error("busy")), { times: 1 });
    await world.reload({ storage, storageBytes: 0 });
    await world.whileDisconnected();
    assert.deepEqual([team.rows.length, world.errors.pop()], [2, "busy"]);
  },
  { storageBytes: 0 },
);

for (const way of ["reconnect", "reload", "slow reload"]) {
  outboxTest(
    `a new installation drops the chats and fails the actions at a ${way}`,
    async ({ world, team, storage, client, chat }) => {
      client.pause();
      chat.send("waiting");
      await world.pass();
      world.installation = "second";
      team.rows = [];
      team.fill(2);
      let shown = chat;
      if (way === "reconnect") {
        client.resume();
      } else {
        if (way === "slow reload") {
          storage.getItem = (key) => new Promise((resolve) => setTimeout(resolve, 300, world.values.get(key)));
        }
        shown = (await world.reload({ ...OPTIONS, storage })).chat;
      }
      await world.pass();
      assert.deepEqual([textsOf(shown), team.rows.length], [["1", "2", "waiting"], 2]);
      assert.match(shown.messages[2].error.message, /reinstalled/);
      assert.doesNotMatch(world.storedText, /"old"/);
    },
  );
}

chatTest("a listener gets the messages of a new installation", async (world, team) => {
  team.fill(3);
  const { heard } = await world.start({ listens: true });
  await world.whileDisconnected(() => {
    world.installation = "second";
    team.rows = [];
    team.store("new");
  });
  assert.deepEqual(heard, ["new"]);
});

outboxTest("a login that names no installation changes nothing", async ({ world, client, chat }) => {
  client.pause();
  chat.send("a");
  world.installation = undefined;
  assert.deepEqual(statesOf((await world.reload(OPTIONS)).chat), ["sent", "sent"]);
  assert.match(world.storedText, /"installation":"first"/);
});

for (const busyCount of [2, 6]) {
  outboxTest(`a change behind ${busyCount} calls reaches no new installation`, async ({ world, team, chat }) => {
    world.answers.messages = never;
    const busy = () => watch(chat.fetchMessages([1]));
    Array.from({ length: busyCount }, busy);
    await world.pass(100);
    const outcome = watch(chat.setMuted(true));
    await world.pass(100);
    await world.whileDisconnected(() => {
      world.installation = "second";
      world.answers.messages = undefined;
    });
    await world.pass(5_000);
    assert.deepEqual([outcome.error.code, Boolean(team.state.muted)], ["installation_changed", false]);
  });
}

outboxTest("a load that runs out of time is repeated without a login", async ({ world, storage, client, chat }) => {
  client.pause();
  watch(chat.send("waiting"));
  await world.pass();
  let isBusy = true;
  const getAllKeys = () => (isBusy ? never() : storage.getAllKeys());
  const token = () => Promise.reject(new TypeError("Failed to fetch"));
  const page = await world.reload({ ...OPTIONS, token, storage: { ...storage, getAllKeys } });
  assert.equal(textsOf(page.chat).includes("waiting"), false);
  isBusy = false;
  await world.pass(10_000);
  assert.equal(textsOf(page.chat).at(-1), "waiting");
  assert.match(String(world.errors.splice(0)), /did not respond/);
});

outboxTest("stored actions fail if later ones have overtaken them", async ({ world, team, storage, client, chat }) => {
  client.pause();
  [chat.send("first"), chat.setMuted(true), chat.setPinned(true)].map(watch);
  await world.pass();
  let isBroken = true;
  const getAllKeys = async () => (isBroken ? Promise.reject(new Error("broken")) : storage.getAllKeys());
  const page = await world.reload({ ...OPTIONS, storage: { ...storage, getAllKeys } });
  isBroken = false;
  [page.chat.send("second"), page.chat.setMuted(false)].map(watch);
  await world.pass();
  await world.whileDisconnected();
  await world.pass(5_000);
  assert.deepEqual([textsOf(page.chat), statesOf(page.chat).at(-1)], [["old", "second", "first"], "failed"]);
  assert.deepEqual([team.state.muted, team.state.pinned], [false, true]);
  assert.match(String(world.errors.splice(0)), /a later action was sent first/);
});

chatTest("a missing copy is stored again only when the app has confirmed the login", async (world, team) => {
  team.store("secret");
  let isReachable = true;
  const token = async () => (isReachable ? "token" : Promise.reject(new TypeError("Failed to fetch")));
  await world.start({ isOpen: true, storage: world.storage, token });
  await world.pass(10_000);
  isReachable = false;
  world.values.clear();
  team.post("new");
  await world.pass(30_000);
  assert.doesNotMatch(world.storedText, /secret/);
  isReachable = true;
  await world.whileDisconnected();
  await world.pass(30_000);
  assert.match(world.storedText, /secret/);
});

outboxTest(
  "a pause also sends the reply that waits for the last acknowledgement",
  async ({ world, team, client, chat }) => {
    chat.send("question");
    chat.send("answer", { replyTo: chat.messages[1] });
    client.pause();
    await world.pass();
    assert.deepEqual([team.rows.length, client.state], [3, "waiting"]);
  },
);

chatTest("an upload that fails for over a minute keeps waiting if the connection is lost too", async (world) => {
  const { chat } = await world.start({ ...OPTIONS, upload: never });
  chat.sendFile(new File(["bytes"], "a.txt"));
  // Each attempt takes 30 seconds, so the third ends a minute after the first.
  await world.pass(80_000);
  world.isOffline = true;
  await world.whileDisconnected();
  await world.pass(20_000);
  assert.deepEqual(statesOf(chat), ["sending"]);
});

outboxTest(
  "a discarded file leaves its room in the storage to the next one",
  async ({ world, client, chat }) => {
    client.pause();
    for (const name of ["a.txt", "b.txt"]) {
      chat.sendFile(new File([new Uint8Array(600_000)], name));
      await world.pass();
      assert.equal(waitingKeys(world).length, 2, `the action and the bytes of ${name}`);
      chat.discard(chat.messages[1]);
    }
  },
  { upload: never },
);

outboxTest(
  "a tab without a connection keeps a file that is too large for the storage",
  async ({ world, client, chat, openTab }) => {
    client.pause();
    chat.sendFile(new File([new Uint8Array(2_000_000)], "a.txt"));
    await openTab();
    await world.pass();
    assert.deepEqual(statesOf(chat), ["sent", "sending"]);
  },
  { upload: never },
);

for (const newCount of [0, 1]) {
  outboxTest(
    `late actions respect ${newCount} new messages with the seqs that a restore has lost`,
    async ({ world, team, client, chat }) => {
      team.post("lost");
      team.post("also lost");
      await world.pass();
      client.pause();
      world.epoch = "1";
      team.rows.splice(-2);
      team.fill(newCount);
      await world.pass();
      chat.send("late");
      const deletion = watch(chat.delete());
      client.resume();
      await world.pass();
      assert.equal(callsNamed(world, "unread").length, newCount);
      assert.equal(deletion.error?.code, newCount ? "chat_changed" : undefined);
    },
  );
}
