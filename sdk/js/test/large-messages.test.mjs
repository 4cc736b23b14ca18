/** What a member's large messages can make the other members' clients read, store and keep. */
import assert from "node:assert/strict";
import { toQuote } from "../src/client/content.js";
import { chatTest, idsOf, quoteOf, textsOf } from "./chat-world.mjs";

const LARGE = "x".repeat(20_000);
const HUGE = "x".repeat(600_000);
const namesOf = (world) => world.calls.map((each) => each.name);
const describePins = (chat) => chat.pins.map(({ messageSeq, text, isCut }) => [messageSeq, text.length, isCut]);

/** Makes the server cut large messages to three characters, and put `pageCount` of them into an answer. */
function serveCut(world, pageCount = Infinity) {
  const payload = btoa(JSON.stringify({ type: 1, content: "cut" }));
  for (const [name, field] of Object.entries({ pins: "messages", messages: "messages", changes: "updates" })) {
    world.answers[name] = (answer, { preview_bytes: limitBytes = Infinity }) => {
      const rows = name === "changes" ? answer[field] : answer[field].slice(0, pageCount);
      const large = rows.filter((row) => row.payload.length > limitBytes);
      return {
        ...answer,
        [field]: rows.map((row) => (large.includes(row) ? { ...row, payload } : row)),
        more: rows.length < answer[field].length,
        cut: large.map((row) => row.message_seq),
      };
    };
  }
}

/** Ends each page of the history after one huge message, as the server does. */
function serveShortPages(world) {
  world.answers.history = (answer, { above }) => {
    const rows = above === undefined ? answer.messages.toReversed() : answer.messages;
    const count = rows.findIndex((row) => row.payload.length > HUGE.length) + 1 || rows.length;
    const messages = above === undefined ? rows.slice(0, count).reverse() : rows.slice(0, count);
    return { ...answer, messages, more: answer.more || count < rows.length };
  };
}

chatTest("a large pin or original is a preview until the chat has the whole message", async (world, team) => {
  const [pinned, quoted] = [team.store(LARGE, "ann"), team.store(LARGE)];
  team.fill(50);
  team.store(quoteOf(quoted));
  team.pin(pinned);
  team.pin(team.store(LARGE));
  serveCut(world);
  const { chat } = await world.start({ isOpen: true, storage: world.storage });
  const describe = (each) => {
    const { reply } = each.messages.find((message) => message.reply);
    return [describePins(each)[0], reply.text.length, reply.isCut];
  };
  assert.deepEqual(
    [describe(chat), describePins(chat)[1]],
    [
      [[1, 3, true], 3, true],
      [54, 20_000, undefined],
    ],
  );
  assert.equal(chat.mayEdit(chat.pins[0]), false);
  assert.equal((await chat.fetchMessages([1]))[0].text, LARGE);
  assert.equal((await chat.fetchMessages([53]))[0].reply.isCut, true);
  assert.deepEqual(describe((await world.reloadOffline({ isOpen: true })).chat), [[1, 3, true], 3, true]);

  const reloaded = (await world.reload({ isOpen: true })).chat;
  await reloaded.loadOlder();
  assert.deepEqual(describe(reloaded), [[1, 20_000, undefined], 20_000, undefined]);
  assert.deepEqual(textsOf(reloaded).slice(0, 3), [LARGE, LARGE, "3"]);
  assert.equal(reloaded.mayEdit(reloaded.pins[0]), true);
});

for (const call of ["pins", "messages"]) {
  chatTest(`a recall waits for only one page of ${call}`, async (world, team) => {
    const large = Array.from({ length: 4 }, () => team.store(LARGE));
    team.fill(50);
    for (const row of large) {
      team.pin(row, call === "pins");
      team.store(call === "messages" ? quoteOf(row) : "no reply");
    }
    const secret = team.store("secret");
    serveCut(world, 1);
    const answer = world.answers[call];
    const release = world.hold(call);
    const wait = world.answers[call];
    world.answers[call] = (...usual) => wait(answer(...usual));
    const { chat } = await world.start({ isOpen: true });
    team.change(secret, { revoke: 1, version: "1" });
    await world.pass();
    await release();
    const calls = namesOf(world).filter((name) => name === call || name === "changes");
    assert.deepEqual(calls.slice(0, 2), [call, "changes"]);
    assert.equal(calls.filter((name) => name === call).length, 4);
    const found = call === "pins" ? chat.pins : chat.messages.filter((each) => each.reply?.state === "found");
    assert.deepEqual([found.length, chat.lastMessage.isRemoved], [4, true]);
  });
}

chatTest("a change of a large message costs its size only if the chat shows a new text", async (world, team) => {
  const old = team.store(LARGE);
  team.fill(50);
  const shown = team.store(LARGE);
  team.fill(1);
  serveCut(world);
  const { chat, updated } = await world.start({ isOpen: true, listens: true });
  const pinBoth = () => [team.pin(old), team.pin(shown), team.edit(old, `${LARGE}!`)];
  assert.ok(!(await world.callsOf(pinBoth)).includes("history"));
  assert.deepEqual(describePins(chat), [
    [1, 3, true],
    [52, 20_000, undefined],
  ]);
  assert.ok((await world.callsOf(() => team.edit(shown, `${LARGE}!`))).includes("history"));
  assert.deepEqual([updated, chat.messages.at(-2).text, chat.pins[1].text], [[`${LARGE}!`], `${LARGE}!`, `${LARGE}!`]);
  await world.callsOf(() => [team.edit(old, "short"), team.pin(shown, false)]);
  assert.deepEqual([describePins(chat), chat.messages.length], [[[1, 5, undefined]], 50]);
});

chatTest("a large message whose push comes after the preview of its edit is read again", async (world, team) => {
  team.fill(1);
  serveCut(world);
  const { chat } = await world.start({ isOpen: true });
  serveShortPages(world);
  team.store(HUGE);
  const row = team.store("before");
  const pushed = { ...row };
  const answer = world.answers.history;
  world.answers.history = (...usual) => team.push(pushed) && answer(...usual);
  await world.callsOf(() => team.edit(row, LARGE));
  assert.deepEqual(textsOf(chat), ["1", HUGE, LARGE]);
});

chatTest("an open chat that has missed megabytes shows the newest page instead", async (world, team) => {
  team.fill(1);
  const { chat } = await world.start({ isOpen: true });
  serveShortPages(world);
  world.calls = [];
  await world.whileDisconnected(() => {
    Array.from({ length: 12 }, () => team.store(HUGE));
    team.fill(50);
  });
  assert.equal(namesOf(world).filter((name) => name === "history").length, 7 + 1);
  assert.deepEqual([chat.messages.length, chat.lastMessage.text, chat.hasOlder], [50, "63", true]);
});

chatTest("a chat reads past only a few huge messages of a blocked user", async (world, team) => {
  team.fill(1);
  Array.from({ length: 8 }, () => team.store(HUGE, "troll"));
  world.blocked = ["troll"];
  serveShortPages(world);
  const { client, chat } = await world.start({ isOpen: true });
  await client.refresh();
  assert.deepEqual([namesOf(world).filter((name) => name === "history").length, chat.messages], [4, []]);
  await chat.loadOlder();
  assert.deepEqual(textsOf(chat), ["1"]);
});

chatTest(
  "a chat keeps 16 MiB of large messages, and more after the user has loaded older ones",
  async (world, team) => {
    const { chat } = await world.start({ isOpen: true });
    const postHuge = async (count) => {
      Array.from({ length: count }, () => team.post(HUGE));
      await world.pass(100);
      return [chat.messages[0].messageSeq, chat.messages.length, chat.hasOlder];
    };
    team.post("small");
    assert.deepEqual(await postHuge(27), [1, 28, false]);
    assert.deepEqual(await postHuge(1), [3, 27, true]);
    await chat.loadOlder();
    assert.deepEqual(await postHuge(1), [1, 30, false]);
  },
);

chatTest("a huge last message takes no room from the other chats in the storage", async (world, team) => {
  world.group("other").store("hello");
  team.store(HUGE);
  await world.start({ storage: world.storage });
  await world.pass(10_000);
  assert.ok(world.storedText.length < 10_000);
  assert.deepEqual(idsOf((await world.reloadOffline()).client).sort(), ["other", "team"]);
  assert.equal((await world.reload()).chat.lastMessage.text, HUGE);
});

chatTest("a reply copies only the beginning of a large message", () => {
  const file = { url: LARGE, name: LARGE, size: 1 };
  const { payload } = toQuote({ text: `x${"😀".repeat(10_000)}`, file }, "Bob");
  assert.deepEqual(payload, { type: 8, content: `x${"😀".repeat(1_999)}`, url: "", name: "x".repeat(4_000), size: 1 });
});
