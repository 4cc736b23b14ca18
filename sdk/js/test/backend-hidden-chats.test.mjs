/** No list, command or search hit reveals a chat that the app's rules hide. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createBackend } from "../src/backend.js";
import { group, refuse, serveCalls } from "./backend-world.mjs";
import { settle } from "./exact-clock.mjs";

const [OPEN, HIDDEN] = [group("open"), group("hidden")];
const RULES = {
  allow: async ({ call, channelId }) => call !== "history" || channelId === "open",
  isMember: async ({ channelId }) => channelId === "open",
};

/** Defines a test for each rule. It gets a function that returns a server with these answers, and its `call`. */
function ruleTest(title, body) {
  for (const [name, rule] of Object.entries(RULES)) {
    test(`with ${name}, ${title}`, (context) =>
      body((answers) => {
        const server = serveCalls(context, answers);
        return Object.assign(server, { call: createBackend(server.api, "ann", { [name]: rule }) });
      }));
  }
}

/** Returns the call `search` over these hits. A cursor is the number of the hits before it. */
function searchChats(hits) {
  return ({ body }) => {
    const first = Number(body.cursor ?? 0);
    const messages = hits.slice(first, first + 20);
    const cursors = messages.map((_, index) => `${first + index + 1}`);
    return { messages, cursors, next: first + 20 < hits.length ? cursors.at(-1) : "" };
  };
}

ruleTest("`conversations` leaves out a hidden chat", async (start) => {
  assert.deepEqual(await start({ conversations: [HIDDEN, OPEN, HIDDEN] }).call("conversations", {}), [OPEN]);
});

ruleTest("`sync` has only the name and tag of a hidden chat, and no totals", async (start) => {
  const chats = [OPEN, HIDDEN].map((chat) => ({ ...chat, tag: "t", message: "secret", unread: 1, last_reply_id: "7" }));
  const answer = await start({ sync: { chats, gone: ["g"], unread: 2, unread_beyond: 1 } }).call("sync", {});
  assert.deepEqual(JSON.parse(JSON.stringify(answer)), {
    chats: [chats[0], { ...HIDDEN, tag: "t", hidden: true }],
    gone: ["g"],
  });
});

ruleTest("`sync` passes `unlisted` and `last_id` on, and hides unlisted chats like others", async (start) => {
  const chats = [OPEN, HIDDEN].map((chat) => ({ ...chat, tag: "t", unlisted: true, absences: [[1, 2]] }));
  const server = start({ sync: { chats, last_id: "9" } });
  assert.deepEqual(JSON.parse(JSON.stringify(await server.call("sync", { unlisted: true }))), {
    chats: [chats[0], { ...HIDDEN, tag: "t", hidden: true }],
    last_id: "9",
  });
  assert.deepEqual(server.takeCalls()[0].body, { unlisted: true });
});

ruleTest("pages of hidden commands are acknowledged and skipped", async (start) => {
  const pages = [[HIDDEN], [HIDDEN], [HIDDEN, OPEN], [HIDDEN], []];
  const server = start({ commands: () => pages.shift() });
  assert.deepEqual(await server.call("commands", { acknowledge: false }), [OPEN]);
  assert.deepEqual(await server.call("commands", { acknowledge: true }), []);
  assert.deepEqual(
    server.takeCalls().map(({ body }) => body.acknowledge),
    [false, true, true, true, true],
  );
});

ruleTest("a client with a cursor gets only the id of a hidden command", async (start) => {
  const rows = [HIDDEN, OPEN].map((row, index) => ({ ...row, message_idstr: `${index}`, acknowledged: false }));
  const server = start({ commands: rows });
  assert.deepEqual(await server.call("commands", { since: "0" }), [{ message_idstr: "0", hidden: true }, rows[1]]);
});

ruleTest("one call skips at most 100 pages of commands", async (start) => {
  const server = start({ commands: [HIDDEN] });
  await assert.rejects(server.call("commands", {}), { status: 503, code: "unavailable" });
  assert.equal(server.requests.length, 100);
});

ruleTest("a command to a list of users belongs to no chat", async (start) => {
  const temporary = (id) => ({ channel_id: id, channel_type: 8 });
  const addressed = ["1".repeat(12), "1".repeat(20)].map(temporary);
  const others = ["1".repeat(11), "1".repeat(21), `a${"1".repeat(12)}`, `${"1".repeat(12)}a`].map(temporary);
  const { call } = start({ commands: [...others, group("1".repeat(12)), ...addressed] });
  assert.deepEqual(await call("commands", {}), addressed);
});

ruleTest("the pages of a search are full, and have a cursor only if a readable hit follows", async (start) => {
  const hits = Array.from({ length: 120 }, (_, seq) => ({ ...(seq % 3 ? HIDDEN : OPEN), seq }));
  const open = hits.filter((each) => each.channel_id === "open");
  const server = start({ search: searchChats(hits) });
  assert.deepEqual(await server.call("search", { text: "a" }), { messages: open.slice(0, 20), next: "58" });
  assert.deepEqual(await server.call("search", { text: "a", cursor: "58" }), { messages: open.slice(20), next: "" });
  assert.ok(server.takeCalls().every(({ body }) => body.text === "a"));
});

ruleTest("one search reads at most 50 pages", async (start) => {
  const { call } = start({ search: searchChats(Array(1_001).fill(HIDDEN)) });
  assert.deepEqual(await call("search", {}), { messages: [], next: "1000" });
});

/** Returns the call `search` of a server that has indexed only these hits. */
function searchIndexed(hits) {
  return (request) => {
    const page = searchChats(hits)(request);
    return page.messages.length > 0
      ? { ...page, next: page.cursors.at(-1), incomplete: page.next ? undefined : true }
      : refuse(503, { code: "unavailable", msg: "not yet", incomplete: true });
  };
}

ruleTest("an incomplete search keeps its hits, and is the same with and without hidden ones", async (start) => {
  for (const hidden of [[], [HIDDEN], Array(30).fill(HIDDEN)]) {
    const found = await start({ search: searchIndexed([OPEN, ...hidden]) }).call("search", {});
    assert.deepEqual(found, { messages: [OPEN], next: "1", incomplete: true });
    const { call, takeCalls } = start({ search: searchIndexed(hidden) });
    await assert.rejects(call("search", {}), { status: 503, message: "not yet", incomplete: true });
    assert.equal(takeCalls().length, Math.ceil(hidden.length / 20) + 1);
  }
});

test("an incomplete search in a hidden chat is the same with and without hits", async (context) => {
  const start = (hits) => {
    const search = (request) => (request.dry_run ? {} : searchIndexed(hits)(request));
    return createBackend(serveCalls(context, { search }).api, "ann", { allow: RULES.allow });
  };
  for (const hits of [[], [HIDDEN]]) {
    assert.deepEqual(await start(hits)("search", HIDDEN), { messages: [], next: "" });
  }
  assert.deepEqual(await start([OPEN])("search", OPEN), { messages: [OPEN], next: "1", incomplete: true });
  await assert.rejects(start([])("search", OPEN), { incomplete: true });
});

test("a search in one chat has hits and a cursor only if its history is allowed", async (context) => {
  const { api } = serveCalls(context, { search: { messages: [OPEN], cursors: ["1"], next: "1" } });
  const call = createBackend(api, "ann", { allow: RULES.allow });
  assert.deepEqual(await call("search", OPEN), { messages: [OPEN], next: "1" });
  assert.deepEqual(await call("search", HIDDEN), { messages: [], next: "" });
  for (const half of [{ channel_id: "hidden" }, { channel_type: 2 }, { channel_id: "" }]) {
    await assert.rejects(call("search", half), { status: 400 });
  }
  await assert.rejects(createBackend(api, "ann", { isMember: RULES.isMember })("search", HIDDEN), { status: 403 });
  const withoutSearch = createBackend(api, "ann", { allow: (access) => access.call !== "search" });
  for (const body of [OPEN, {}, { channel_id: null, channel_type: null }]) {
    await assert.rejects(withoutSearch("search", body), { code: "not_allowed" });
  }
});

test("without rules, lists and hits pass unchanged", async (context) => {
  const answers = {
    sync: { chats: [HIDDEN], unread: 2, unread_beyond: 1 },
    conversations: [HIDDEN],
    commands: [HIDDEN],
    search: { messages: [HIDDEN], cursors: ["1"], next: "1" },
  };
  const { api, requests } = serveCalls(context, answers);
  for (const [name, answer] of Object.entries(answers)) {
    assert.deepEqual(await createBackend(api, "ann")(name, {}), answer);
  }
  assert.equal(requests.length, 4);
});

test("each chat of a list is judged once by its id and type, and by both rules", async (context) => {
  const people = ["open", ""].map((id) => ({ channel_id: id, channel_type: 1 }));
  const { api } = serveCalls(context, { conversations: [OPEN, OPEN, HIDDEN, ...people] });
  const asked = [];
  const allow = ({ uid, call, channelId, channelType }) =>
    asked.push(`${uid} ${call} ${channelType}:${channelId}`) && !(channelType === 1 && channelId === "open");
  const rows = await createBackend(api, "ann", { ...RULES, allow })("conversations", {});
  assert.deepEqual(rows, [OPEN, OPEN, people[1]]);
  assert.deepEqual(asked.slice(1).sort(), ["ann history 1:____system", "ann history 1:open", "ann history 2:open"]);
});

test("the rules judge 16 chats at once", async (context) => {
  const chats = Array.from({ length: 40 }, (_, index) => group(`${index}`));
  const counts = { now: 0, most: 0 };
  const isMember = async () => {
    counts.most = Math.max(counts.most, ++counts.now);
    await settle();
    return counts.now--;
  };
  const call = createBackend(serveCalls(context, { conversations: chats }).api, "ann", { isMember });
  assert.deepEqual([await call("conversations", {}), counts.most], [chats, 16]);
});
