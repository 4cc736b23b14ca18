/** Stored command messages: the cursor, and the order of missed and pushed ones. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { CommandCursor } from "../src/client/command-cursor.js";
import { chatTest, failWith } from "./chat-world.mjs";

/** Returns an id that is `count` milliseconds after the year 2027 began. */
function makeId(count, slot = 0) {
  return `${((509_926_625_343n + BigInt(count)) << 22n) | (BigInt(slot) << 12n) | 1n}`;
}

/** Lets the server answer `commands`. `isOld`: as version 0.16 does. */
function serveCommands(world, { isOld = false, pageCount = 2 } = {}) {
  const log = world.group("commands");
  const server = { waiting: [], bodies: [] };
  let page = [];
  log.isListed = false;
  world.answers.commands = (_, body) => {
    server.bodies.push(body);
    if (isOld) {
      server.waiting = server.waiting.filter((row) => !(body.acknowledge && page.includes(row)));
      page = server.waiting.slice(0, pageCount);
      return page;
    }
    const known = [body.unread ? 0 : body.since, ...body.after].map(BigInt);
    const rows = log.rows.filter((row) => known.every((id) => BigInt(row.message_idstr) > id));
    return rows.slice(0, pageCount).map((row) => ({ ...row, acknowledged: false }));
  };
  server.store = (...names) => {
    const rows = names.map((cmd) => log.store({ cmd }, "bob", { header: { sync_once: 1 } }));
    server.waiting.push(...rows);
    return rows.at(-1);
  };
  server.push = (name) => log.push(server.store(name));
  return server;
}

/** Starts a client with a listener. */
async function start(world, options) {
  const starting = world.start(options);
  const client = world.clients.at(-1);
  const names = [];
  client.on("command", ({ content }) => names.push(content.cmd));
  await starting;
  return { client, names };
}

test("the cursor keeps exact ids by slot, in numbers of 31 bits", () => {
  const cursor = new CommandCursor(makeId(1), false);
  for (const id of [makeId(9, 1023), makeId(3, 5), makeId(2, 5)]) {
    cursor.advance(id);
  }
  const loaded = CommandCursor.load(JSON.parse(JSON.stringify({ ...cursor.positions, "2:0:commands:7:1": 4 })));
  assert.deepEqual(loaded.fields, { since: makeId(1), after: [makeId(9, 1023), makeId(3, 5)], unread: false });
  const ids = [makeId(1), makeId(2), makeId(3, 5), `${BigInt(makeId(3, 5)) + 1n}`, makeId(4, 1023)];
  assert.deepEqual(
    ids.map((id) => loaded.lacks(id)),
    [false, true, false, true, false],
  );
  assert.ok(Object.entries(cursor.positions).every(([key, value]) => key.startsWith("0:") && value < 2 ** 31));
});

chatTest("a page without a listener makes no call for commands, and saves nothing for them", async (world) => {
  const server = serveCommands(world);
  const { client } = await world.start({ listens: true });
  server.push("live");
  await world.whileDisconnected(() => server.store("missed"));
  assert.deepEqual([server.bodies, Object.keys(client.positions).filter((key) => key.includes("command"))], [[], []]);
});

chatTest("a pushed command arrives without a call, and a resumed program continues after it", async (world) => {
  const server = serveCommands(world);
  server.store("old");
  const first = await start(world);
  assert.deepEqual(await world.callsOf(() => server.push("live")), []);
  await world.stop();
  server.store("a", "b", "c");
  const second = await start(world, { positions: first.client.positions });
  assert.deepEqual([first.names, second.names], [["live"], ["a", "b", "c"]]);
  assert.deepEqual(
    server.bodies.map((each) => each.received),
    [false, true, true, true],
  );
});

chatTest("a pushed command waits, unacknowledged, while the read of the missed ones fails", async (world) => {
  const server = serveCommands(world);
  const { names } = await start(world, { commands: true });
  const { commands } = world.answers;
  world.answers.commands = failWith(500);
  await world.whileDisconnected(() => server.store("missed"));
  server.push("live");
  await world.pass();
  assert.deepEqual([names, world.acknowledged, world.errors.splice(0).length > 0], [[], [], true]);
  world.answers.commands = commands;
  await world.pass(30_000);
  assert.deepEqual([names, world.acknowledged], [["missed", "live"], [2]]);
});

chatTest("after a refused read, pushed commands arrive, but the cursor keeps the missed ones", async (world) => {
  const server = serveCommands(world);
  const { names } = await start(world, { commands: true });
  const { commands } = world.answers;
  world.answers.commands = failWith(403);
  await world.whileDisconnected(() => server.store("missed"));
  server.push("live");
  await world.pass();
  assert.deepEqual([names, world.errors.splice(0).length > 0], [["live"], true]);
  world.answers.commands = commands;
  await world.whileDisconnected();
  assert.deepEqual(names, ["live", "missed"]);
});

chatTest("a listener that is added later gets the missed commands before the next pushed one", async (world) => {
  const server = serveCommands(world);
  const { client } = await world.start();
  await world.whileDisconnected(() => server.store("missed"));
  const names = [];
  client.on("command", ({ content }) => names.push(content.cmd));
  server.push("live");
  await world.pass();
  assert.deepEqual(names, ["missed", "live"]);
});

chatTest("the cursor passes commands that the backend hides", async (world) => {
  const server = serveCommands(world);
  const { names } = await start(world);
  const { commands } = world.answers;
  const hide = (row) => (row.message_seq < 3 ? { message_idstr: row.message_idstr, hidden: true } : row);
  world.answers.commands = (...parameters) => commands(...parameters).map(hide);
  await world.whileDisconnected(() => server.store("a", "b", "c"));
  assert.deepEqual(names, ["c"]);
});

chatTest("a node of version 0.16 gets no acknowledgement for a page with an undelivered command", async (world) => {
  const server = serveCommands(world, { isOld: true });
  server.store("old");
  const plain = await start(world);
  await world.whileDisconnected(() => server.store("missed"));
  assert.deepEqual([plain.names, server.waiting.length], [["missed"], 2]);
  await world.stop();
  assert.deepEqual((await start(world, { positions: plain.client.positions })).names, []);
  await world.stop();
  server.store("third");
  const asking = await start(world, { commands: true });
  assert.deepEqual([asking.names, server.waiting], [["old", "missed", "third"], []]);
});

chatTest("a command that is pushed before the first sync stays ahead of later ones", async (world) => {
  const server = serveCommands(world);
  world.answers.sync = async (answer) => {
    delete world.answers.sync;
    const early = server.store("early");
    world.group("commands").push(early);
    server.push("later");
    return { ...answer, last_id: early.message_idstr };
  };
  assert.deepEqual((await start(world)).names, ["early", "later"]);
});

for (const commands of [false, true]) {
  chatTest(`one later call acknowledges all pushed commands, with commands: ${commands}`, async (world) => {
    const server = serveCommands(world);
    await start(world, { commands });
    server.bodies = [];
    server.push("first");
    await world.pass(3_000);
    const { message_idstr: lastId } = server.push("second");
    await world.pass(2_000);
    assert.deepEqual(server.bodies, []);
    await world.pass(60_000);
    assert.deepEqual(
      server.bodies.map(({ received, after }) => [received, after.at(-1)]),
      [[true, lastId]],
    );
  });
}

chatTest("a stopped client makes no call for its acknowledgement", async (world) => {
  const server = serveCommands(world);
  await start(world);
  server.push("live");
  await world.pass(0);
  await world.stop();
  assert.deepEqual(await world.callsOf(() => world.pass(10_000)), []);
});
