/** What ids that a member has made up can cost, and that they take no name from a real user. */
import assert from "node:assert/strict";
import { Profiles } from "../src/client/profiles.js";
import { chatTest } from "./chat-world.mjs";
import { rejectWith, timedTest } from "./exact-clock.mjs";

const HOUR_MS = 3_600_000;
const createIds = (prefix, count) => Array.from({ length: count }, (_, index) => `${prefix}${index}`);

/** A back end that fails for each batch with an id that begins with "bad". */
function loadNames(ids) {
  const names = Object.fromEntries(ids.map((id) => [id, { name: `Name of ${id}` }]));
  return ids.some((id) => id.startsWith("bad")) ? rejectWith(500)() : names;
}

/** A page that shows these ids, and draws again after each answer. The server has named those of `users`. */
function createPage(ids, users = []) {
  const page = { ids, load: loadNames, requestsCount: 0 };
  const load = (batch) => {
    page.requestsCount++;
    return page.load(batch);
  };
  page.draw = () => page.ids.filter((id) => profiles.get(id, 1).name !== id);
  const profiles = new Profiles(
    load,
    () => {},
    page.draw,
    () => new Set(users),
  );
  profiles.onState("connected");
  page.draw();
  return page;
}

timedTest("a page with more ids than the cache holds requests each once, and names its senders", async (clock) => {
  const page = createPage(["bob", ...createIds("made-up", 10_500), "eve"], ["bob", "eve"]);
  await clock.pass(60_000);
  const named = page.draw();
  assert.deepEqual([page.requestsCount, named.length, named[0], named.at(-1)], [101, 10_001, "bob", "eve"]);
  page.ids = ["later"];
  await clock.pass(540_001);
  page.draw();
  await clock.pass(0);
  assert.deepEqual(page.draw(), ["later"]);
});

timedTest("the first repeat names the senders, however many ids are refused", async (clock) => {
  const page = createPage([...createIds("bad", 5_050), "bob", "eve"], ["bob", "eve"]);
  await clock.pass(225);
  assert.deepEqual(page.draw(), ["bob", "eve"]);
  await clock.pass(HOUR_MS);
  assert.deepEqual([page.requestsCount, clock.timers.size], [51 + 1 + 32, 0]);
});

for (const isConfirmed of [true, false]) {
  timedTest(`one refused id harms none of 99 ${isConfirmed ? "senders" : "other ids"}`, async (clock) => {
    const ids = [...createIds("first", 40), "bad", ...createIds("last", 59)];
    const page = createPage(ids, isConfirmed ? ids : []);
    await clock.pass(2_000);
    assert.equal(page.draw().length, 99);
    await clock.pass(HOUR_MS);
    assert.deepEqual([page.requestsCount <= 28, clock.timers.size], [true, 0]);
  });
}

timedTest("a failing back end gets few requests, and all names follow soon after it works", async (clock) => {
  const ids = createIds("user", 100);
  const page = Object.assign(createPage(ids, ids), { load: rejectWith(500) });
  await clock.pass(300_000);
  assert.ok(page.requestsCount < 100, `${page.requestsCount} requests`);
  page.load = loadNames;
  await clock.pass(50_000);
  assert.equal(page.draw().length, 100);
});

timedTest("a drawing requests ids that were given up after a minute, and then after ten", async (clock) => {
  const page = createPage(createIds("bad", 100));
  for (const [pauseMs, isRequested] of [
    [40_000, false],
    [60_000, true],
    [300_000, false],
    [400_000, true],
  ]) {
    await clock.pass(pauseMs);
    const { requestsCount } = page;
    page.draw();
    await clock.pass(0);
    assert.equal(page.requestsCount > requestsCount, isRequested);
  }
});

timedTest("a text that is too long for an id is neither kept nor requested", async (clock) => {
  const page = createPage(["x".repeat(1_025)]);
  await clock.pass(0);
  assert.equal(page.requestsCount, 0);
});

chatTest("the client takes senders, reactors and quoted users for real ones", async (world, team) => {
  const quoted = team.store("old", "quoted");
  team.fill(60);
  team.store({ type: 1, content: "hi", reply: { message_seq: quoted.message_seq } }, "sender");
  team.react(team.rows.at(-1), "reactor", "+");
  const batches = [];
  const profiles = (ids) => batches.push(ids) && loadNames(ids);
  const { client } = await world.start({ isOpen: true, profiles });
  for (const uid of ["bad", "ann", "quoted", "mentioned", "sender", "reactor"]) {
    client.profile(uid);
  }
  await world.pass();
  assert.deepEqual(batches.slice(1, 3), [
    ["ann", "quoted", "sender", "reactor"],
    ["bad", "mentioned"],
  ]);
  assert.equal(client.profile("mentioned").name, "Name of mentioned");
  world.errors = [];
});
