/** The event "message" while the server refuses all reads of the user, as without the grant `read`. */
import assert from "node:assert/strict";
import { chatTest } from "./chat-world.mjs";

/** Returns a function that allows reads again, and waits for the client's next attempt. */
function lockOut(world, code = "not_granted") {
  const refuse = () => Promise.reject({ code: 403, message: code, data: { code } });
  world.answers = { sync: refuse, history: refuse, changes: refuse, messages: refuse };
  return async () => {
    world.answers = {};
    await world.pass(10_000);
    assert.deepEqual(new Set(world.errors.splice(0)), new Set([code]));
  };
}

for (const code of ["not_granted", "calls_off", "token_not_checked", "banned"]) {
  chatTest(`a missed message comes when the refusal ${code} has ended, after few attempts`, async (world, team) => {
    team.fill(1);
    const { client, heard } = await world.start({ listens: true });
    const allow = lockOut(world, code);
    team.store("missed");
    team.post("pushed");
    const calls = await world.callsOf(() => world.pass(60_000));
    assert.deepEqual([heard, client.positions["2:team"]], [[], 1]);
    assert.ok(calls.length < 15, `${calls}`);
    await allow();
    assert.deepEqual(heard, ["missed", "pushed"]);
  });
}

chatTest("a login during a lockout loses no message, also in new chats, and erases the copy", async (world, team) => {
  team.store("secret");
  const { heard } = await world.reload({ listens: true });
  assert.match(world.storedText, /secret/);
  const allow = lockOut(world);
  await world.whileDisconnected(() => [team.store("a"), world.group("new").store("b")]);
  world.group("new").post("c");
  const calls = await world.callsOf(() => world.pass(60_000));
  assert.ok(calls.length < 15, `${calls}`);
  assert.doesNotMatch(world.storedText, /secret/);
  await allow();
  assert.deepEqual(heard.sort(), ["a", "b", "c"]);
});

chatTest("a program that resumes during a lockout can send, and catches up afterwards", async (world, team) => {
  team.fill(1);
  const { positions } = (await world.start({ listens: true })).client;
  await world.stop();
  const allow = lockOut(world);
  team.store("a");
  world.group("new").store("b");
  const { client, heard } = await world.start({ listens: true, positions });
  await client.send("other", 2, { type: 1, content: "own" });
  team.post("c");
  world.group("new").post("d");
  await world.pass();
  assert.deepEqual([client.state, heard, client.positions], ["connected", [], positions]);
  await allow();
  assert.deepEqual(heard.sort(), ["a", "b", "c", "d"]);
});

chatTest(
  "a new program that was never allowed to read delivers its pushes, and repeats no read",
  async (world, team) => {
    const allow = lockOut(world, "calls_off");
    const { heard } = await world.start({ listens: true });
    team.post("first");
    team.store("missed");
    team.post("last");
    await world.pass();
    assert.deepEqual([heard, await world.callsOf(() => world.pass(60_000))], [["first", "last"], []]);
    await allow();
  },
);
