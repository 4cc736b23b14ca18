/** The members and the presence that the elements read and describe. */
import assert from "node:assert/strict";
import { offersMembers, offersPresence } from "../src/elements/panels/features.js";
import { Roster } from "../src/elements/panels/roster.js";
import { describeChat, describePresence } from "../src/elements/panels/status.js";
import { chatTest, failWith } from "./chat-world.mjs";
import { findPage, openElement, PANEL_CALLS } from "./panels-world.mjs";

/** Returns an element with the group open. `server` has the members, and who is online or has blocked the user. */
async function open(world, team, testContext, uids = ["ann", "bob", "cora"]) {
  team.state.members = uids.length;
  const element = await openElement(world, testContext);
  const server = { uids, online: ["ann", "bob"], blocking: [] };
  world.answers.members = (_, { cursor }) => {
    const [page, next] = findPage(server.uids, cursor, 200);
    return { uids: page, next, count: server.uids.length, moderators: ["bob"] };
  };
  world.answers.presence = (_, body) => {
    const shown = body.uids.filter((uid) => !server.blocking.includes(uid));
    return { users: shown.map((uid) => ({ uid, online: server.online.includes(uid), last_seen: 0 })) };
  };
  const { context, chat, page, takeCalls } = element;
  const roster = new Roster(context, chat, () => page.isVisible);
  testContext.after(() => roster.close());
  /** Draws the element, lets time pass, and returns the line in its header. */
  const draw = async (isListOpen = false, durationMs = 1_100) => {
    roster.update(isListOpen);
    await world.pass(durationMs);
    roster.update(isListOpen);
    return describeChat(context.words, chat, roster);
  };
  const countCalls = () => ["members", "presence"].map((name) => takeCalls(name).length);
  return { ...element, server, roster, draw, countCalls };
}

chatTest("members and presence are offered only in chats where the server answers", async (world, _, t) => {
  const { context } = await openElement(world, t);
  const offer = (fields) => {
    const chat = { id: "bob", memberCount: 3, messages: [], ...fields };
    return [offersMembers(context, chat) && "members", offersPresence(context, chat) && "online"]
      .filter(Boolean)
      .join();
  };
  assert.deepEqual(
    [1, 2, 3, 8, 9, 10, 11].map((type) => offer({ type })),
    ["", "members,online", "members,online", "", "", "members,online", ""],
  );
  assert.deepEqual([offer({ type: 10, memberCount: 0 }), offer({ type: 2, error: new Error() })], ["", ""]);
  assert.equal(offer({ type: 1, messages: [{ fromUid: "ann" }] }), "");
  assert.equal(offer({ type: 1, messages: [{ fromUid: "bob" }] }), "online");
  assert.equal(offer({ type: 1, hasOlder: true }), "online");
  for (const features of ["members", "online"]) {
    context.host.features = features;
    assert.equal(offer({ type: 2 }), features);
  }
});

chatTest(
  "the header follows the app's features and the user's grants, and asks for no more",
  async (world, team, t) => {
    const { context, grant, draw, countCalls } = await open(world, team, t);
    context.host.features = "";
    assert.deepEqual([await draw(true), countCalls()], ["3 members", [0, 0]]);
    context.host.features = "members online";
    for (const calls of [["members"], ["presence"]]) {
      await grant(calls);
      assert.deepEqual([await draw(), countCalls()], ["3 members", [0, 0]]);
    }
    await grant(PANEL_CALLS);
    assert.deepEqual([await draw(), countCalls()], ["3 members, 2 online", [1, 1]]);
    await grant(["members"]);
    assert.deepEqual([await draw(true), countCalls()], ["3 members", [1, 0]]);
  },
);

chatTest("joins and logins show within ten seconds, and a hidden page asks for nothing", async (world, team, t) => {
  const { server, page, roster, draw, countCalls } = await open(world, team, t);
  await draw(false, 60_000);
  assert.deepEqual(countCalls(), [8, 8]);
  server.uids.push("dan");
  server.online.push("dan");
  assert.equal(await draw(false, 10_000), "4 members, 3 online");
  server.uids = ["ann"];
  roster.refresh();
  assert.equal(await draw(), "Only you");
  countCalls();
  page.isVisible = false;
  await draw(true, 30_000);
  assert.deepEqual(countCalls(), [0, 0]);
  page.isVisible = true;
  roster.close();
  await world.pass(30_000);
  assert.deepEqual(countCalls(), [0, 0]);
});

chatTest("a group of 10,000 is read only for the open list, which keeps one page", async (world, team, t) => {
  const uids = Array.from({ length: 10_000 }, (_, index) => (index === 1 ? "bob" : `user${index}`));
  const { roster, draw, countCalls, takeCalls } = await open(world, team, t, uids);
  assert.deepEqual([await draw(false, 20_000), countCalls()], ["10000 members", [0, 0]]);
  assert.deepEqual([await draw(true), countCalls()], ["10000 members", [1, 2]]);
  assert.deepEqual(roster.list.items.slice(0, 2), [
    { uid: "user0", isModerator: false },
    { uid: "bob", isModerator: true },
  ]);
  for (let count = 0; count < 3; count++) {
    await roster.list.loadMore();
  }
  countCalls();
  await draw(true, 2_000);
  assert.deepEqual(
    takeCalls("presence").map((each) => [each.uids[0], each.uids.length]),
    [600, 700].map((index) => [`user${index}`, 100]),
  );
  assert.deepEqual([roster.list.items.length, countCalls()], [200, [1, 0]]);
  await draw(false, 20_000);
  assert.deepEqual(countCalls(), [0, 0]);
});

chatTest("the header counts who is online up to 100 members, and takes the newer count", async (world, team, t) => {
  const uids = Array.from({ length: 100 }, (_, index) => `user${index}`);
  const { client, server, draw } = await open(world, team, t, uids);
  assert.equal(await draw(), "100 members, 0 online");
  server.uids.push("bob");
  assert.equal(await draw(true, 3_000), "101 members");
  await draw();
  team.state.members = 150;
  await Promise.all([client.refresh(), world.pass()]);
  assert.equal(await draw(), "150 members");
});

chatTest("a refresh during a read is followed by another read", async (world, team, t) => {
  const { server, roster, draw } = await open(world, team, t);
  const release = world.hold("presence");
  await draw(true);
  server.uids.push("dan");
  roster.refresh();
  await release(200);
  assert.equal(roster.list.items.length, 4);
});

chatTest("old presence is not shown after a failure or offline, but the members stay", async (world, team, t) => {
  const { client, roster, draw, grant } = await open(world, team, t);
  await draw(true);
  const { presence } = world.answers;
  world.answers.presence = failWith(500);
  assert.equal(await draw(true, 3_000), "3 members");
  world.answers.presence = presence;
  assert.equal(await draw(true, 6_000), "3 members, 2 online");
  client.pause();
  assert.deepEqual([await draw(true), roster.list.items.length], ["3 members", 3]);
  client.resume();
  await world.pass();
  await grant(PANEL_CALLS);
  assert.equal(await draw(true), "3 members, 2 online");
});

chatTest("a refused call is not repeated, and does not stop the other one", async (world, team, t) => {
  const { roster, draw, countCalls } = await open(world, team, t);
  world.answers.presence = failWith(403);
  await draw(true, 10_000);
  assert.deepEqual([roster.list.items.length, countCalls()], [3, [3, 1]]);
  world.answers.members = failWith(403);
  await draw(true, 40_000);
  assert.deepEqual([roster.list.items.length, countCalls()], [0, [1, 0]]);
});

chatTest("a member who has blocked the user looks offline", async (world, team, t) => {
  const { context, server, roster, draw } = await open(world, team, t);
  server.blocking = ["bob"];
  assert.equal(await draw(), "3 members, 1 online");
  const describe = (presence) => describePresence(context.words, presence);
  assert.deepEqual(
    ["ann", "bob", "stranger"].map((uid) => describe(roster.findPresence(uid))),
    ["Online", "Offline", ""],
  );
  assert.equal(describe({ isOnline: false, lastSeen: Date.now() / 1000 - 86_400 }), "Last seen: Yesterday");
});

chatTest("a chat of two shows the other user's presence once they have written", async (world, team, t) => {
  const { context } = await open(world, team, t);
  const chat = { id: "bob", type: 1, memberCount: 0, messages: [], presence: (uids) => real.presence(uids) };
  const real = context.client.chat("bob");
  const roster = new Roster(context, chat, () => true);
  for (const [messages, status] of [
    [[], ""],
    [[{ fromUid: "bob" }], "Online"],
  ]) {
    chat.messages = messages;
    roster.update(false);
    await world.pass();
    assert.equal(describeChat(context.words, chat, roster), status);
  }
  roster.close();
});
