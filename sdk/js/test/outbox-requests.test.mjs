/** The calls of changes, also through a back end and before the client knows its user or the chat. */
import assert from "node:assert/strict";
import { Item } from "../src/client/outbox/item.js";
import { callChange } from "../src/client/outbox/requests.js";
import { chatTest, textsOf } from "./chat-world.mjs";
import { callsNamed, never, OPTIONS, outboxTest, waitingKeys, watch } from "./outbox-world.mjs";

/** Returns the options for a back end that needs no connection. */
function withBackend(world) {
  const backend = async (name, body) => {
    world.calls.push({ name, ...body });
    const session = { uid: "ann", token: "token", url: "ws://test", calls: ["sync", "set_chat"] };
    return world.answers[name]?.() ?? (name === "session" ? session : structuredClone(world.answer(name, body)));
  };
  return { ...OPTIONS, url: undefined, uid: undefined, backend };
}

/** Makes a change in "team" that has waited for five seconds. Resolves to its last call. */
async function callLate(world, change, { isWanted = true } = {}) {
  const call = async (name, body) => world.calls.push({ name, ...body }) && world.answer(name, body);
  const context = {
    calls: { call },
    connection: { uid: "ann", now: Date.now() / 1000 },
  };
  const item = new Item({ body: {}, createdAtMs: Date.now() - 5_000, ...change }, world.group("team"));
  await callChange(context, item, () => isWanted);
  return world.calls.at(-1);
}

chatTest("in a chat that was not loaded, the time decides what a late deletion has not seen", async (world, team) => {
  const deletion = { name: "set_chat", body: { deleted: true } };
  team.store("before").timestamp -= 6;
  assert.equal((await callLate(world, deletion)).name, "set_chat");
  team.store("after").timestamp -= 5;
  await assert.rejects(callLate(world, deletion), { code: "chat_changed", status: 409 });
  await assert.rejects(callLate(world, { ...deletion, seenSeq: 0 }), { code: "chat_changed" });
});

chatTest("the search for unseen messages stays between the seen and the sent one", async (world, team) => {
  team.fill(50);
  team.fill(2, "ann");
  team.fill(1);
  await callLate(world, { name: "unread", seenSeq: 50, belowSeq: 52 });
  assert.deepEqual(
    world.calls.map((each) => [each.name, each.hide_deleted]),
    [["history", 1]],
  );
});

chatTest("an edit asks for the epoch only if it has none, and may be given up meanwhile", async (world) => {
  assert.equal((await callLate(world, { name: "edit" })).epoch, "0");
  assert.equal((await callLate(world, { name: "edit", body: { epoch: "7" } })).epoch, "7");
  assert.equal((await callLate(world, { name: "edit" }, { isWanted: false })).name, "history");
});

chatTest("without a connection, a back end gets one attempt of a change", async (world, team) => {
  const { chat } = await world.start(withBackend(world));
  world.isOffline = true;
  world.answers.set_chat = () => Promise.reject(new TypeError("Failed to fetch"));
  await world.whileDisconnected(() => watch(chat.setMuted(true)));
  assert.equal(callsNamed(world, "set_chat").length, 1);
  Object.assign(world, { isOffline: false, answers: {} });
  await world.pass(20_000);
  assert.ok(team.state.muted);
});

chatTest("a stopped client makes a change through its back end, and shows it", async (world, team) => {
  const { chat } = await world.start(withBackend(world));
  await world.stop();
  await chat.setMuted(true);
  assert.deepEqual([team.state.muted, chat.isMuted], [true, true]);
});

chatTest("a file from before the first login is stored and gets its sender once the user is known", async (world) => {
  const options = withBackend(world);
  const session = await options.backend("session");
  world.answers.session = () => new Promise((resolve) => setTimeout(resolve, 3_000, session));
  const { chat } = await world.reload({ ...options, upload: never });
  chat.sendFile(new File(["bytes"], "a.txt"));
  assert.deepEqual(waitingKeys(world), []);
  await world.pass();
  assert.deepEqual([waitingKeys(world).length, chat.messages[0].fromUid], [2, "ann"]);
});

outboxTest("a refused edit does not fail those of another message", async ({ world, team, client, chat }) => {
  team.post("second", "ann");
  await world.pass();
  world.answers.edit = (answer, { message_id }) =>
    message_id === team.rows[0].message_idstr ? Promise.reject({ code: 409, message: "conflict", data: {} }) : answer;
  client.pause();
  const edits = [0, 1, 1].map((index) => watch(chat.edit(chat.messages[index], "new")));
  client.resume();
  await world.pass();
  assert.deepEqual(
    edits.map((each) => each.isDone),
    [undefined, true, true],
  );
});

outboxTest("a repeated mark is stored once, unless another has come between", async ({ world, client, chat }) => {
  client.pause();
  watch(chat.markUnread());
  const keys = waitingKeys(world);
  watch(chat.markUnread());
  await world.pass();
  assert.deepEqual(waitingKeys(world), keys);
  [chat.markRead(), chat.markUnread()].map(watch);
  assert.deepEqual(
    (await world.callsOf(() => client.resume())).filter((name) => /read/.test(name)),
    ["read", "unread"],
  );
});

outboxTest("a late message marks nothing that the user has read since", async ({ world, team, chat }) => {
  let store;
  world.answers.send = (answer) => {
    const row = team.rows.pop();
    team.state.read_seq = 0;
    return new Promise((resolve) => {
      store = () => resolve({ ...answer, messageSeq: team.rows.push({ ...row, message_seq: 3 }) });
    });
  };
  chat.send("late");
  team.post("seen");
  await world.pass(3_000);
  watch(chat.markRead());
  await world.callsOf(store);
  assert.deepEqual([textsOf(chat), callsNamed(world, "unread")], [["old", "seen", "late"], []]);
});
