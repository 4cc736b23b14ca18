/** The elements' search: its requests, the hits that it shows, and their lines. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { findExcerpt } from "../src/elements/panels/excerpt.js";
import { offersSearch } from "../src/elements/panels/features.js";
import { Search } from "../src/elements/panels/search.js";
import { describeHits } from "../src/elements/panels/status.js";
import { chatTest, failWith, quoteOf } from "./chat-world.mjs";
import { createWords, findPage, openElement } from "./panels-world.mjs";

const readText = (row) => JSON.parse(Buffer.from(row.payload, "base64")).content;

/** Returns an element whose function `search` begins a query. `answer` is the server's usual answer. */
async function open(world, team, testContext, options) {
  const element = await openElement(world, testContext, options);
  const answer = (_, { text, cursor }) => {
    const rows = team.rows.filter((row) => !row.revoke && readText(row).includes(text)).reverse();
    const [messages, next] = findPage(rows, cursor, 20);
    return structuredClone({ messages, next });
  };
  world.answers.search = answer;
  const search = (query, chat) => {
    const created = new Search(element.context, query, chat, () => element.page.isVisible);
    testContext.after(() => created.close());
    return created;
  };
  const describe = (each) => describeHits(element.context, each.list, each.hits.length);
  /** Keeps the answers that the server gives from now on, until the returned function is called. */
  const hold = () => {
    const waiting = [];
    world.answers.search = (...call) => {
      const given = answer(...call);
      return new Promise((resolve) => waiting.push(() => resolve(given)));
    };
    return () => {
      world.answers.search = answer;
      for (const release of waiting) {
        release();
      }
    };
  };
  return { ...element, search, describe, answer, hold };
}

const textsOf = (search) => search.hits.map((each) => each.text);
const recall = (team, row) => team.change(row, { revoke: 1, revoker: "bob", payload: "", version: "1" });

chatTest("search needs the app's feature and the grant, and a chat that the user may read", async (world, _, t) => {
  const { client, context, grant } = await openElement(world, t);
  assert.deepEqual([offersSearch(context), offersSearch(context, { error: new Error() })], [true, false]);
  assert.equal(offersSearch({ ...context, host: { features: "members research" } }), false);
  assert.equal(offersSearch({ ...context, notices: { isBanned: true } }), false);
  await grant([]);
  assert.equal(offersSearch(context), false);
  await grant(["search"]);
  client.stop();
  assert.equal(offersSearch(context), false);
});

chatTest("only the query at which the typing pauses is sent, and quotes cost no calls", async (world, team, t) => {
  team.store(quoteOf(team.store("original"), "copy"));
  const { search, describe, chat, takeCalls } = await open(world, team, t);
  const first = search("rep");
  await world.pass(200);
  first.close();
  const second = search("reply", chat);
  assert.equal(describe(second), "Searching…");
  await world.pass();
  assert.deepEqual(takeCalls("search"), [{ name: "search", text: "reply", ...team.fields, cursor: "" }]);
  assert.deepEqual([textsOf(second), describe(second), world.calls], [["reply"], "Messages found: 1", []]);
  const third = search("nothing");
  await world.pass();
  assert.equal(describe(third), "No message has all these words.");
});

chatTest("thousands of hits are read page by page, and at most five pages are kept", async (world, team, t) => {
  const { search, describe, takeCalls } = await open(world, team, t);
  for (let number = 1; number <= 3_000; number++) {
    team.store(`hit ${number}`);
  }
  const found = search("hit");
  await world.pass(400);
  assert.deepEqual([describe(found), found.list.hasEarlier], ["Messages found: 20+", false]);
  for (let count = 0; count < 6; count++) {
    assert.deepEqual(await Promise.all([found.list.loadMore(), found.list.loadMore()]), [true, false]);
  }
  assert.deepEqual([found.hits.length, found.hits[0].text, takeCalls("search").length], [100, "hit 2960", 7]);
  await world.pass(5_000);
  assert.deepEqual(
    takeCalls("search").map((each) => each.cursor),
    ["40", "60", "80", "100", "120"],
  );
  await found.list.loadEarlier();
  assert.deepEqual([found.hits.length, found.hits[0].text, found.list.hasEarlier], [20, "hit 2980", true]);
  team.store("hit that moves the others");
  await found.list.loadMore();
  assert.equal(found.hits.length, 39);
});

chatTest("an idle search is repeated less and less often, and never from a hidden page", async (world, team, t) => {
  const { search, takeCalls, page } = await open(world, team, t);
  const found = search("noon");
  await world.pass(100_000);
  assert.equal(takeCalls("search").length, 6);
  page.isVisible = false;
  team.post("noon");
  await world.pass(60_000);
  assert.deepEqual(takeCalls("search"), []);
  page.isVisible = true;
  await world.pass(600);
  assert.deepEqual([textsOf(found), takeCalls("search").length], [["noon"], 1]);
  found.close();
  await world.whileDisconnected();
  await world.pass(30_000);
  assert.deepEqual(takeCalls("search"), []);
});

chatTest("a hit goes when its message is recalled or edited, or its sender is blocked", async (world, team, t) => {
  const [recalled, edited] = [team.store("noon 1"), team.store("noon 2"), team.store("noon 3", "cora")];
  const { client, search } = await open(world, team, t);
  const found = search("noon");
  await world.pass(1_500);
  recall(team, recalled);
  await world.pass(200);
  assert.deepEqual(textsOf(found), ["noon 3", "noon 2"]);
  team.edit(edited, "at one");
  await world.pass(3_000);
  assert.deepEqual(textsOf(found), ["noon 3"]);
  await client.block("cora");
  assert.deepEqual(textsOf(found), []);
});

chatTest("an answer from before a recall is read again", async (world, team, t) => {
  const row = team.store("noon");
  const { search, hold } = await open(world, team, t);
  const release = hold();
  const found = search("noon");
  await world.pass(1_500);
  recall(team, row);
  await world.pass(100);
  release();
  await world.pass(300);
  assert.deepEqual([textsOf(found), found.list.isLoaded], [[], true]);
});

chatTest("after a hint, a chat's hits are hidden while no answer says which remain", async (world, team, t) => {
  const [row] = [team.store("noon 1"), team.store("noon 2")];
  const { search, answer, page } = await open(world, team, t);
  const found = search("noon");
  await world.pass();
  page.isVisible = false;
  recall(team, row);
  await world.pass(2_100);
  assert.deepEqual(textsOf(found), []);
  world.answers.search = failWith(500);
  page.isVisible = true;
  await world.pass();
  assert.deepEqual(textsOf(found), []);
  world.answers.search = answer;
  await world.pass(5_000);
  assert.deepEqual(textsOf(found), ["noon 2"]);
});

chatTest("constant edits cause one search a second, and none if their chat has no hit", async (world, team, t) => {
  const [, row] = [team.store("noon"), team.store("other")];
  const other = world.group("other");
  const { search, takeCalls } = await open(world, team, t);
  const found = search("noon");
  await world.pass(400);
  takeCalls("search");
  for (const [group, count] of [
    [other, 0],
    [team, 4],
  ]) {
    for (let step = 0; step < 35; step++) {
      group.hint("message_updated", row);
      team.hint("message_reacted", row);
      await world.pass(100);
      assert.deepEqual(textsOf(found), ["noon"]);
    }
    assert.equal(takeCalls("search").length, count);
  }
});

chatTest("offline, a query waits for the login, and the user's own recall hides its hit", async (world, team, t) => {
  team.fill(5);
  team.store("noon", "ann");
  team.fill(3);
  const { client, chat, search, describe, takeCalls } = await open(world, team, t, { isOpen: true });
  const found = search("noon");
  await world.pass();
  client.pause();
  takeCalls("search");
  const waiting = search("1");
  chat.recall(found.hits[0]).catch(() => {});
  await world.pass();
  assert.deepEqual([textsOf(found), describe(waiting)], [[], "There is no connection. Try again later."]);
  client.resume();
  await world.pass();
  assert.deepEqual([textsOf(waiting), takeCalls("search").length], [["1"], 2]);
});

chatTest("a refusal removes the hits and ends the repeats, until the user asks again", async (world, team, t) => {
  team.store("noon");
  const { search, describe, answer, takeCalls } = await open(world, team, t);
  const found = search("noon");
  await world.pass();
  world.answers.search = failWith(403);
  await world.pass(30_000);
  assert.deepEqual([textsOf(found), describe(found), takeCalls("search").length], [[], "This is not allowed here.", 2]);
  world.answers.search = answer;
  found.refresh();
  await world.pass(100);
  assert.deepEqual(textsOf(found), ["noon"]);
});

chatTest("on a slow network, abandoned queries neither pile up nor replace the last one", async (world, team, t) => {
  team.fill(9);
  const { search, hold, takeCalls } = await open(world, team, t);
  const release = hold();
  let last;
  for (const query of "123456789") {
    last?.close();
    last = search(query);
    await world.pass(400);
  }
  release();
  await world.pass();
  assert.deepEqual([textsOf(last), takeCalls("search").map((each) => each.text)], [["9"], ["1", "2", "3", "9"]]);
});

chatTest("a slow refresh does not undo the page that the user has asked for meanwhile", async (world, team, t) => {
  const { search, hold, answer, takeCalls } = await open(world, team, t);
  team.fill(200);
  const found = search("1");
  await world.pass();
  const release = hold();
  await world.pass(4_000);
  world.answers.search = answer;
  takeCalls("search");
  const moved = found.list.loadMore();
  await world.pass(100);
  assert.deepEqual(takeCalls("search"), []);
  release();
  await Promise.all([moved, world.pass(100)]);
  assert.equal(found.hits.length, 40);
});

chatTest("a query that is abandoned during its refresh reads no further page", async (world, team, t) => {
  const { search, hold, takeCalls } = await open(world, team, t);
  team.fill(200);
  const found = search("1");
  await world.pass();
  await found.list.loadMore();
  takeCalls("search");
  const release = hold();
  await world.pass(4_000);
  found.close();
  release();
  await world.pass();
  assert.equal(takeCalls("search").length, 1);
});

chatTest("a recall that the client has missed while it was away shows after the login", async (world, team, t) => {
  const row = team.store("noon");
  team.fill(50);
  const { search } = await open(world, team, t);
  const found = search("noon");
  await world.pass(1_000);
  await world.whileDisconnected(() => world.silently(() => recall(team, row)));
  assert.deepEqual(textsOf(found), []);
});

chatTest("a busy server is asked until it answers", async (world, team, t) => {
  team.store("noon");
  const { search, describe, answer } = await open(world, team, t);
  world.answers.search = failWith(503);
  const found = search("noon");
  await world.pass();
  assert.equal(describe(found), "Searching…");
  world.answers.search = answer;
  await world.pass(4_000);
  assert.deepEqual(textsOf(found), ["noon"]);
});

chatTest("an incomplete search says so at once, and is repeated less and less often", async (world, team, t) => {
  const [, row] = [team.store("noon"), team.store("noon again")];
  const { search, describe, answer, takeCalls } = await open(world, team, t);
  const notice = "Older messages aren't searchable yet.";
  const data = { code: "unavailable", retry_after_ms: 1_000, incomplete: true };
  world.answers.search = () => Promise.reject({ code: 503, message: "not yet", data });
  const found = search("noon");
  await world.pass(500);
  assert.equal(describe(found), notice);
  await world.pass(100_000);
  // At 0, 5, 15, 35, 65 and 95 seconds.
  assert.equal(takeCalls("search").length, 6);
  world.answers.search = () => ({ messages: [row], next: "1", incomplete: true });
  await world.pass(30_000);
  assert.deepEqual([describe(found), found.list.hasMore], [`Messages found: 1\n${notice}`, false]);
  world.answers.search = answer;
  await world.pass(30_000);
  assert.deepEqual([describe(found), textsOf(found)], ["Messages found: 2", ["noon again", "noon"]]);
});

chatTest("hits follow what the open chat knows, also while no search is possible", async (world, team, t) => {
  const row = team.store("noon");
  const { client, search, page } = await open(world, team, t, { isOpen: true });
  const found = search("noon");
  await world.pass();
  page.isVisible = false;
  world.silently(() => team.edit(row, "noon or later"));
  await Promise.all([client.refresh(), world.pass()]);
  assert.deepEqual(textsOf(found), ["noon or later"]);
  world.answers.changes = world.answers.history = failWith(403);
  team.hint("message_reacted", row);
  await world.pass();
  assert.deepEqual(textsOf(found), []);
  world.errors = [];
});

test("a hit's line marks what the server has matched, and begins shortly before it", (t) => {
  const context = { words: createWords({}, t, "bots"), host: { markdown: "bots" } };
  const show = (text, query, isBot) => findExcerpt(context, { text, isBot, fromUid: "bob" }, query).join("|");
  const answer = `# Plan\n\n**${"word ".repeat(100)}at *noon* today**`;
  assert.equal(show(answer, "noon", true), "…word word word at |noon| today");
  assert.equal(show(answer, "noon", false), "…word word word at *|noon|* today**");
  assert.equal(show("Café, cafeteria, CAFE", "cafe"), "|Café|, cafeteria, |CAFE|");
  assert.equal(show("cafe\u0301 a.b (x)", "Café (x .*"), "|cafe\u0301| a.b (|x|)");
  assert.equal(show("明天中午见noon", "中午 noon"), "明天|中午|见|noon|");
  assert.equal(show("안녕하세요", "하세"), "안녕|하세|요");
  assert.equal(show("في مَقْهى قريب", "مقهى"), "في |مَقْهى| قريب");
  assert.equal(show("no word", "?!"), "no word");
  assert.equal(show(`${"👩‍👩‍👧".repeat(22)}noon`, "noon"), `…${"👩‍👩‍👧".repeat(20)}|noon|`);
  assert.equal(show("We could meet tomorrow at about noon", "noon"), "…tomorrow at about |noon|");
  for (const filler of ["word ", "مَقْهى ", "ﬃ "]) {
    assert.match(show(`${filler.repeat(3_000)}at noon today`, "noon"), /^….{10,40}at \|noon\| today$/u);
  }
});

test("a hit's line has the name of its file, with the parts that the server has matched", (t) => {
  const context = { words: createWords({}, t), host: {} };
  const show = (content, query) => findExcerpt(context, { text: "", fromUid: "bob", ...content }, query).join("|");
  assert.equal(show({ file: { name: "invoice_1041.pdf" } }, "1041"), "invoice_|1041|.pdf");
  assert.equal(show({ image: { name: "Re\u0301sume\u0301Final.png" } }, "resume"), "|Re\u0301sume\u0301|Final.png");
  assert.equal(show({ file: { name: "三月发票.pdf" }, text: "is paid" }, "发票 paid"), "三月|发票|.pdf · is |paid|");
  assert.equal(show({ file: { name: "a.pdf" }, text: "Straße" }, "strasse"), "|Straße| · a.pdf");
});
