/** Shown names in a whole element: the search of chats and people, mentions, and the order of members. */
import assert from "node:assert/strict";
import { failWith } from "./chat-world.mjs";
import { document } from "./page-window.mjs";
import { addPerson, GRANTS, pageTest } from "./page-world.mjs";
import { findPage } from "./panels-world.mjs";

const INBOX = { tag: "wukong-inbox", channel: null, features: "search members" };

function withNames(names) {
  return { profiles: async (ids) => Object.fromEntries(ids.map((id) => [id, { name: names[id] }])) };
}

function answerMembers(world, uids) {
  world.answers.members = (_, { cursor }) => {
    const [page, next] = findPage(uids, cursor || 0, 200);
    return { uids: page, next, count: uids.length };
  };
}

/** Returns the names that the search shows for a query. */
async function find(page, world, query) {
  page.find(".search input").value = "";
  await page.type(query, ".search input");
  await world.pass();
  return page.findAll(".names strong").map((each) => each.textContent);
}

const readMembers = (page) => page.read(".member strong");

pageTest("chats are found by any part of their names, also without the grant", async (page, world) => {
  const names = { a: "Leak at 12 Elm Road", b: "Søren Müller", c: "维修一组", d: "Helmut O’Brien", e: "Elm", f: "???" };
  for (const id of Object.keys(names)) {
    addPerson(world, id).store("hi");
  }
  await page.open({ ...INBOX, features: "search", options: withNames(names) });
  await page.grant(GRANTS.filter((name) => name !== "search"));
  const expected = {
    "road ELM": "a",
    "muller soren": "b",
    "Mu\u0308l": "b",
    一组: "c",
    obrien: "d",
    elm: "ead",
    "?": "f",
  };
  for (const [query, ids] of Object.entries(expected)) {
    assert.deepEqual(
      await find(page, world, query),
      [...ids].map((id) => names[id]),
    );
  }
  assert.deepEqual(await find(page, world, "elm street"), []);
  assert.deepEqual([page.read(".summary"), page.listCalls("search")], [["No chat or person has this name."], []]);
});

pageTest("the search lists the names that begin with the query before more recent chats", async (page, world) => {
  const names = { a: "Bo Li", b: "Bob Brown", c: "Plank Bot", d: "Abbot" };
  for (const id of Object.keys(names)) {
    addPerson(world, id).store("hi");
  }
  world.answers.search = () => ({ messages: [], next: "" });
  await page.open({ ...INBOX, features: "search", options: withNames(names) });
  assert.deepEqual(await find(page, world, "bo"), Object.values(names));
});

/** Returns the names that the message field suggests for a text. */
async function suggest(page, text) {
  page.find("textarea").value = "";
  await page.type(text);
  return page.read('[role="option"] span.clipped');
}

pageTest("mentions rank the beginnings of names before recent senders", async (page, world, team) => {
  const all = ["Ann", "Ann Lee", "Anna", "Mary-Ann", "Danny", "Joanna", "Bob Brown", "Plank Bot", "René", "Rene"];
  all.push("Irène", "O'Brien", "王伟", "王伟明", "小王", "Allen");
  const names = { ...Object.fromEntries(all.map((name, index) => [`u${index}`, name])), Bot7: "Helper" };
  for (const uid of Object.keys(names)) {
    team.store("hi", uid);
  }
  answerMembers(world, Object.keys(names));
  await page.open({ options: withNames(names) });
  const expected = {
    "@Ann": ["Ann", "Ann Lee", "Anna", "Mary-Ann", "Joanna"],
    "@bo": ["Bob Brown", "Plank Bot", "Helper"],
    "@rene": ["Rene", "René", "Irène"],
    "@Rene\u0301": ["René", "Rene", "Irène"],
    "@o’b": ["O'Brien"],
    "@obr": ["O'Brien"],
    "请@王": ["王伟明", "王伟", "小王"],
    "@王伟": ["王伟", "王伟明"],
    "@all": ["all", "Allen"],
    "@Ann l": ["Ann Lee"],
    "@Ann ": [],
    "@Ann?": [],
    "@Ann look": [],
    "@n Lee": [],
  };
  for (const [text, suggested] of Object.entries(expected)) {
    assert.deepEqual(await suggest(page, text), suggested, text);
  }
  await suggest(page, "hi @bob b");
  await page.press("Enter");
  assert.equal(page.find("textarea").value, "hi @Bob Brown ");
});

pageTest("Enter sends letters that are only inside a word of a name as text", async (page, world, team) => {
  const names = { u1: "Carol Chen", u2: "Bob Brown", u3: "王伟明" };
  answerMembers(world, Object.keys(names));
  await page.open({ options: withNames(names) });
  for (const [text, keys, expected] of [
    ["use @e", ["Enter"], ""],
    ["at @ro", ["Enter"], ""],
    ["at @ro", ["Tab"], "at @Bob Brown "],
    ["at @ro", ["ArrowDown", "Enter"], "at @Carol Chen "],
    ["hi @br", ["Enter"], "hi @Bob Brown "],
    ["hi @u1", ["Enter"], "hi @Carol Chen "],
    ["请@伟明", ["Enter"], "请@王伟明 "],
  ]) {
    assert.notDeepEqual(await suggest(page, text), [], text);
    for (const key of keys) {
      await page.press(key);
    }
    assert.equal(page.find("textarea").value, expected, text);
  }
  assert.deepEqual([team.rows.length, page.read(".words"), page.read(".mention")], [2, ["use @e", "at @ro"], []]);
});

pageTest("a mention searches further pages of members once it has a letter, up to a limit", async (page, world) => {
  const uids = Array.from({ length: 5_200 }, (_, index) => `u${index}`);
  answerMembers(world, uids);
  await page.open({ options: withNames({ u1: "Lizoe", u4999: "Zoe", u5000: "Zoe Beyond" }) });
  await suggest(page, "@");
  assert.equal(page.listCalls("members").length, 1);
  assert.deepEqual(await suggest(page, "@zo"), ["Zoe", "Lizoe"]);
  await world.pass(20_000);
  await suggest(page, "@zoe");
  assert.equal(page.listCalls("members").length, 25);
});

pageTest(
  "names that arrive late are ranked, and the user whom the keys have chosen stays",
  async (page, world, team) => {
    const late = { u1: "Ann 1", u2: "Ann 2", u3: "Ann 3", u4: "Ann 4", u5: "Ann 5" };
    team.store("hi", "joanna");
    team.store("hi", "danny");
    answerMembers(world, Object.keys(late));
    const slow = withNames(late).profiles;
    const profiles = (ids) =>
      new Promise((resolve) => setTimeout(() => resolve(slow(ids)), ids[0] in late ? 3_000 : 0));
    await page.open({ options: { profiles } });
    assert.deepEqual(await suggest(page, "@ann"), ["danny", "joanna"]);
    await page.press("ArrowDown");
    await world.pass(3_000);
    assert.deepEqual(page.read('[role="option"]'), ["Ann 1", "Ann 2", "Ann 3", "Ann 4", "joanna"]);
    await page.press("Enter");
    assert.equal(page.find("textarea").value, "@joanna ");
  },
);

pageTest(
  "the keys lead from the names to the messages, and a chosen chat ends the search",
  async (page, world, team) => {
    world.answers.search = () => ({ messages: [team.rows[0]], next: "" });
    team.store("the team meets");
    await page.open({ ...INBOX, features: "search" });
    await find(page, world, "team");
    await page.press("ArrowDown");
    await page.press("ArrowDown");
    assert.ok(page.focused.matches(".results .row"));
    await page.press("ArrowUp");
    assert.deepEqual(page.read("mark", page.focused), ["Team"]);
    await page.click(page.focused);
    assert.deepEqual([page.element.chat.id, page.find(".search input").value, page.read(".found")], ["team", "", []]);
  },
);

pageTest(
  "people are the senders and members of the user's groups whom they may write to",
  async (page, world, team) => {
    const names = { ann: "Lee Ann", bob: "Lee Bob", u1: "Lee Zoe", u2: "Lee Eve", u3: "Lee Dan" };
    world.answers.search = () => ({ messages: [], next: "" });
    answerMembers(world, Object.keys(names));
    team.store("hi");
    addPerson(world, "u3").store("hi");
    await page.open({ ...INBOX, features: "search", options: withNames(names) });
    assert.deepEqual([await find(page, world, "lee"), page.listCalls("members")], [["Lee Dan", "Lee Bob"], []]);
    await page.set({ features: "search members" });
    await world.pass(5_000);
    assert.deepEqual(await find(page, world, "le"), ["Lee Dan", "Lee Bob", "Lee Eve", "Lee Zoe"]);
    assert.equal(page.listCalls("members").length, 1);
    await page.set({ allowAction: ({ name, uid }) => name !== "openChat" || uid !== "u2" });
    world.answers.block = () => world.blocked.push("bob") && {};
    await Promise.all([page.client.block("bob"), world.pass()]);
    assert.deepEqual(await find(page, world, "lee"), ["Lee Dan", "Lee Zoe"]);
    addPerson(world, "u1");
    await page.click(page.findAll(".names .row")[1]);
    assert.deepEqual([page.element.chat.id, page.element.chat.type], ["u1", 1]);
  },
);

pageTest("the search loads the chats beyond the list, and shows many matches in steps", async (page, world) => {
  world.answers.search = failWith(503);
  for (let number = 0; number < 30; number++) {
    world.group(`job ${number}`).store("hi");
  }
  await page.open({ ...INBOX, features: "search", options: { ...withNames({}), chatCount: 3 } });
  assert.ok(page.client.hasMoreChats);
  assert.equal((await find(page, world, "job")).length, 5);
  await page.click("More chats and people");
  assert.deepEqual([page.findAll(".names .row").length, page.findAll(".names .row").indexOf(page.focused)], [30, 5]);
  world.errors = [];
});

pageTest("members are in the alphabetical order of the page's language", async (page, world) => {
  const names = { 1: "Zoe", 2: "Åsa", 3: "bob", 4: "Van 10", 5: "Van 9" };
  answerMembers(world, Object.keys(names));
  await page.open({ features: "members", options: withNames(names) });
  await page.click("Members");
  assert.deepEqual(readMembers(page), ["Åsa", "bob", "Van 9", "Van 10", "Zoe"]);
  await page.type("@");
  assert.deepEqual(page.read(".suggestions .clipped"), readMembers(page));
  await page.type("asa");
  assert.deepEqual(page.read(".suggestions .clipped"), ["Åsa"]);
  document.body.lang = "sv_SE";
  await page.set({ texts: {} });
  assert.deepEqual(readMembers(page), ["bob", "Van 9", "Van 10", "Zoe", "Åsa"]);
});

pageTest("names that arrive late move no member until the pointer has left the list", async (page, world) => {
  let release;
  const gate = new Promise((resolve) => {
    release = resolve;
  });
  const { profiles } = withNames({ 1: "张三", 2: "王五", 3: "李四" });
  answerMembers(world, ["1", "2", "3"]);
  await page.open({ features: "members", lang: "zh", options: { profiles: (ids) => gate.then(() => profiles(ids)) } });
  await page.click(page.find(".show-members"));
  await page.fire(page.find(".member"), "pointermove");
  release();
  await page.settle();
  assert.deepEqual(readMembers(page), ["张三", "王五", "李四"]);
  await page.fire(page.find(".results"), "pointerleave");
  assert.deepEqual(readMembers(page), ["李四", "王五", "张三"]);
});

pageTest("a group of up to 1,000 is sorted as a whole, and a larger one by pages", async (page, world) => {
  const uids = Array.from({ length: 250 }, (_, index) => `${99_999 - index}`);
  answerMembers(world, uids);
  await page.open({ features: "members" });
  await page.click("Members");
  assert.deepEqual(readMembers(page), uids.toReversed());
  uids.push(...Array.from({ length: 751 }, (_, index) => `${90_000 - index}`));
  await world.pass(3_000);
  await page.click("More members");
  assert.deepEqual(readMembers(page), uids.slice(200, 400).reverse());
  assert.deepEqual([page.focused, page.read(".summary").length], [page.find(".member"), 1]);
  assert.match(page.read(".summary")[0], /each page is sorted/);
});
