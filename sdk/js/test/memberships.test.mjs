/** The event "message" for a user who leaves and joins, and in the chats outside their list. */
import assert from "node:assert/strict";
import { chatTest, failWith, idsOf, quoteOf, textsOf } from "./chat-world.mjs";

const refuse = () => Promise.reject({ code: 403, message: "no member", data: { code: "channel_not_accessible" } });

function missAbsence(group, count = 2) {
  group.leave();
  const rows = Array.from({ length: count }, () => group.store("absent"));
  group.rejoin();
  return rows;
}

for (const isOpen of [false, true]) {
  const state = isOpen ? "an open" : "a closed";

  chatTest(`${state} chat shows the messages of an absence, but has no event for them`, async (world, team) => {
    const { chat, heard } = await world.start({ listens: true, isOpen });
    await world.whileDisconnected(() => {
      team.store("first");
      missAbsence(team);
      team.store("second");
      missAbsence(team, 1);
      team.state.read_seq = 5;
    });
    assert.deepEqual(textsOf(chat), ["first", "absent", "absent", "second", "absent"]);
    world.silently(() => missAbsence(team));
    team.post("pushed");
    await world.pass();
    assert.deepEqual(heard, ["first", "second", "pushed"]);
  });

  chatTest(`${state} chat skips a long absence`, async (world, team) => {
    const { chat, heard } = await world.start({ listens: true, isOpen });
    const calls = await world.callsOf(() =>
      world.whileDisconnected(() => [missAbsence(team, 900), team.store("back")]),
    );
    assert.deepEqual([heard, textsOf(chat).slice(-2)], [["back"], ["absent", "back"]]);
    assert.ok(calls.filter((name) => name === "history").length <= 4, `${calls}`);
  });

  chatTest(`${state} chat that the user has left delivers its last messages, and keeps none`, async (world, team) => {
    team.fill(1);
    const { client, chat, heard } = await world.reload({ listens: true, isOpen });
    const shown = [];
    client.subscribe(() => shown.push(...textsOf(chat)));
    await world.whileDisconnected(() => {
      const row = team.store("secret one");
      missAbsence(team);
      team.store(quoteOf(row));
      team.store("secret goodbye");
      team.leave();
      team.store("too late");
    });
    assert.deepEqual([heard, idsOf(client), client.unread], [["secret one", "reply", "secret goodbye"], [], 0]);
    assert.doesNotMatch(`${shown}${textsOf(chat)}${world.storedText}`, /secret/);
    assert.deepEqual(new Set(world.errors.splice(0)), new Set(isOpen ? ["no member"] : []));
  });
}

chatTest("an edited or pinned message of an absence causes no event", async (world, team) => {
  team.fill(1);
  const { chat, heard } = await world.start({ listens: true, isOpen: true });
  const rows = [];
  world.silently(() => rows.push(...missAbsence(team)));
  team.edit(rows[0], "edited");
  team.pin(rows[1]);
  await world.pass();
  assert.deepEqual([heard, textsOf(chat)], [[], ["1", "edited", "absent"]]);
});

chatTest("a chat that returns delivers nothing from before the start", async (world, team) => {
  team.fill(3);
  team.isListed = false;
  const { heard } = await world.start({ listens: true });
  await world.whileDisconnected(() => {
    team.isListed = true;
    team.fill(2);
  });
  assert.deepEqual(heard, ["4", "5"]);
});

chatTest("a left chat does not return to the list when it is opened", async (world, team) => {
  team.fill(1);
  team.leave();
  const { client, chat } = await world.start({ listens: true });
  chat.subscribe(() => {})();
  await world.pass();
  assert.deepEqual(idsOf(client), []);
});

chatTest("a removal during the catch-up loses no message", async (world, team) => {
  const { heard } = await world.start({ listens: true });
  world.answers.sync = (page) => {
    world.answers = {};
    world.silently(() => team.leave());
    return page;
  };
  await world.whileDisconnected(() => team.fill(3));
  assert.deepEqual(heard, ["1", "2", "3"]);
});

chatTest("a user who is added again during the catch-up keeps the chat's last message", async (world, team) => {
  const { chat, heard } = await world.start({ listens: true });
  const release = world.hold("history");
  await world.whileDisconnected(() => [team.fill(3), team.leave()]);
  team.rejoin();
  await world.pass();
  await release();
  assert.deepEqual([heard, chat.lastMessage.text], [["1", "2", "3"], "3"]);
});

chatTest("a left chat delivers once, also across a resumption, and then costs no call", async (world) => {
  const { positions } = (await world.start({ listens: true })).client;
  await world.stop();
  world.group("visited").fill(250);
  world.group("visited").leave();
  const { client, heard } = await world.start({ listens: true, positions });
  const calls = await world.callsOf(() => world.whileDisconnected());
  assert.deepEqual([heard.length, heard.at(-1), calls.sort()], [250, "250", ["blocked", "sync"]]);
  assert.deepEqual((await world.start({ listens: true, positions: client.positions })).heard, []);
  assert.deepEqual((await world.start({ listens: true })).heard, []);
});

for (const [title, answer] of [
  ["the server", refuse],
  ["a back end", failWith(403)],
]) {
  chatTest(`a left chat ends quietly if ${title} refuses its messages`, async (world, team) => {
    const { heard } = await world.start({ listens: true });
    world.answers.history = answer;
    await world.whileDisconnected(() => [team.fill(3), team.leave()]);
    assert.deepEqual([heard, await world.callsOf(() => world.pass(60_000))], [["3"], []]);
  });
}

for (const [title, type] of [
  ["a chat that the denylist hides", 2],
  ["a live room without a push", 9],
]) {
  chatTest(`${title} catches up outside the list`, async (world, team) => {
    Object.assign(team, { isUnlisted: true }).fields.channel_type = type;
    team.fill(2);
    const { client, heard } = await world.reload({ listens: true });
    await world.whileDisconnected(() => [team.store("secret"), team.store("secret too")]);
    assert.deepEqual([heard, idsOf(client), client.unread], [["secret", "secret too"], [], 0]);
    assert.doesNotMatch(world.storedText, /secret/);
    assert.deepEqual((await world.callsOf(() => world.whileDisconnected())).sort(), ["blocked", "sync"]);
  });
}

chatTest("a push does not list a chat that the denylist hides", async (world, team) => {
  Object.assign(team, { isUnlisted: true }).fill(1);
  const { client, heard } = await world.start({ listens: true });
  team.post("pushed");
  await world.pass(0);
  assert.deepEqual([heard, idsOf(client)], [["pushed"], []]);
});

chatTest("a live room's first push waits for the messages that it has missed", async (world, team) => {
  Object.assign(team, { isUnlisted: true }).fields.channel_type = 9;
  const { heard } = await world.start({ listens: true });
  const release = world.hold("sync");
  await world.whileDisconnected(() => team.store("missed"));
  team.post("live");
  await release();
  assert.deepEqual(heard, ["missed", "live"]);
});

chatTest("a client without a listener asks for nothing outside its list", async (world, team) => {
  await world.start();
  const calls = await world.callsOf(() => world.whileDisconnected(() => [team.fill(3), team.leave()]));
  assert.deepEqual([calls.sort(), world.calls.some((body) => body.unlisted)], [["blocked", "sync"], false]);
});

chatTest("an open chat is read again when the user returns while the denylist has them", async (world, team) => {
  team.fill(2);
  const { chat } = await world.start({ listens: true, isOpen: true });
  team.leave();
  await world.pass();
  assert.equal(chat.error.code, "channel_not_accessible");
  world.errors.splice(0);
  team.rejoin();
  team.isUnlisted = true;
  await world.pass();
  assert.deepEqual([chat.error, chat.messages.length], [undefined, 2]);
});

/** Fills the three kinds of chats outside the list with three messages, of which the user has read two. */
function fillUnlisted(world) {
  const groups = ["left", "denied", "live"].map(world.group, world);
  const [left, , live] = groups;
  live.fields.channel_type = 9;
  for (const group of groups) {
    group.isUnlisted = true;
    group.state.read_seq = 2;
    for (const text of ["read", "read too", `unread ${group.fields.channel_id}`]) {
      group.store(text);
    }
  }
  left.leave();
  return live;
}

for (const [title, positions] of [
  ["a new program", undefined],
  ["a program with the positions of version 0.16", { "0:since": 1 }],
]) {
  chatTest(`${title} starts with the unread messages outside the list, except in live rooms`, async (world) => {
    fillUnlisted(world);
    const options = { listens: true, start: "unread" };
    const { client, heard } = await world.start({ ...options, positions });
    assert.deepEqual(heard.sort(), ["unread denied", "unread left"]);
    assert.deepEqual((await world.start({ ...options, positions: client.positions })).heard, []);
  });
}

chatTest("a crash in the first run after version 0.16 repeats no history outside the list", async (world, team) => {
  team.store("listed");
  const live = fillUnlisted(world);
  const options = { listens: true, start: "unread" };
  world.answers.sync = (page) => ({ ...page, chats: [] });
  const { positions } = (await world.start({ ...options, positions: { "0:since": 1 } })).client;
  await world.stop();
  world.answers = {};
  live.fill(2);
  team.state.read_seq = 1;
  const { heard } = await world.start({ ...options, positions });
  assert.deepEqual(heard.sort(), ["4", "5", "listed", "unread denied", "unread left"]);
});
