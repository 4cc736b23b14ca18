/** Threads in a whole element. */
import assert from "node:assert/strict";
import { document } from "./page-window.mjs";
import { fillRead, pageTest } from "./page-world.mjs";

const INBOX = { tag: "wukong-inbox" };
const readThread = (page) => page.read(".thread .words");
const toIds = ({ fields }) => ({ channel: fields.channel_id, channelType: fields.channel_type });

/** Stores a root with two replies, and opens the element. Resolves to the thread on the server. */
async function open(page, team, properties) {
  const thread = team.thread(fillRead(team, 1)[0]);
  thread.store("first", "bob");
  thread.store("second", "cora");
  await page.open({ ...properties, grants: ["threads", "follow", "unfollow"] });
  return thread;
}

pageTest("a root shows its count, its last repliers and the time as replies arrive", async (page, world, team) => {
  const thread = await open(page, team);
  assert.match(page.read(".replies")[0], /^2 replies Last reply: \d+:\d+( AM)?$/);
  thread.post("third", "dan");
  team.thread(team.post("next")).post("only");
  await world.pass();
  assert.deepEqual(page.read(".replies strong"), ["3 replies", "1 reply"]);
  const letters = page.findAll(".replies .avatar").map((each) => each.dataset.letter);
  assert.deepEqual(letters, ["D", "C", "B", "B"]);
});

pageTest("a thread needs its grant, and allowAction removes only the item", async (page, _world, team) => {
  await open(page, team, { allowAction: ({ name }) => name !== "replyInThread" });
  const isOffered = () => page.readLabels(".toolbar button").includes("Reply in thread");
  assert.deepEqual([isOffered(), page.findAll(".replies").length], [false, 1]);
  await page.set({ allowAction: null });
  assert.equal(isOffered(), true);
  await page.grant(["history"]);
  assert.deepEqual([isOffered(), page.findAll(".replies").length], [false, 0]);
});

pageTest("the panel has its own field and draft, and its messages have no threads", async (page, _world, team) => {
  const thread = await open(page, team);
  await page.type("for the chat");
  await page.useMenu("1", "Reply in thread");
  assert.deepEqual([readThread(page), page.focusedLabel], [["1", "first", "second"], "Reply in thread"]);
  assert.equal(page.readLabels(".thread .toolbar button").includes("Reply in thread"), false);
  assert.deepEqual(page.read(".thread .replies"), []);
  await page.useMenu("second", "Reply");
  assert.ok(page.focused.matches(".thread textarea"));
  await page.type("mine", ".thread textarea");
  await page.press("Enter");
  assert.deepEqual([thread.rows.length, team.rows.length, page.find("textarea").value], [3, 1, "for the chat"]);
});

pageTest("Escape cancels a quote first, then closes the thread and returns the focus", async (page, _world, team) => {
  await open(page, team);
  await page.click(page.find(".replies"));
  await page.useMenu("second", "Reply");
  await page.press("Escape");
  await page.press("Escape", { isComposing: true });
  assert.deepEqual([page.findAll(".subject").length, page.findAll(".thread").length], [0, 1]);
  await page.press("Escape");
  assert.equal(page.element.thread?.id, undefined);
  assert.ok(page.focused.matches(".replies"));
});

pageTest("a follower's replies are unread until the panel shows them", async (page, world, team) => {
  const thread = await open(page, team);
  await page.click(page.find(".replies"));
  await page.click("Follow");
  await page.click("Close the thread");
  thread.state.mention_seq = 3;
  thread.post({ type: 1, content: "@Ann", mention: { uids: ["ann"] } });
  await world.pass();
  assert.deepEqual(page.read(".replies .badge .hidden"), ["Mentions you", "1 unread"]);
  await page.click(page.find(".replies"));
  await world.pass();
  assert.deepEqual([thread.state.read_seq, page.read(".replies .badge")], [3, []]);
  await page.click("Unfollow");
  assert.equal(thread.isFollowing, false);
});

pageTest("a recalled root keeps its thread", async (page, world, team) => {
  await open(page, team);
  team.change(team.rows[0], { revoke: 1, revoker: "bob" });
  await world.pass();
  await page.click(page.find(".replies"));
  assert.deepEqual(readThread(page), ["Message recalled", "first", "second"]);
});

pageTest(
  "an unread thread opens from the list, also in an app that copies the chat's id",
  async (page, world, team) => {
    const other = world.group("other");
    other.thread(other.store("my question", "ann")).fill(2);
    await open(page, team, INBOX);
    const { element } = page;
    const events = [];
    element.addEventListener("chatchange", ({ detail: { chat } }) => Object.assign(element, { channel: chat.id }));
    element.addEventListener("threadchange", ({ detail }) => events.push(detail.thread?.parent.id));
    assert.deepEqual(page.read(".unread-threads button"), ["other my question 2 2 unread"]);
    await page.click(page.find(".unread-threads button"));
    await world.pass();
    assert.deepEqual([element.chat.id, readThread(page)], ["other", ["my question", "1", "2"]]);
    assert.deepEqual(page.read(".unread-threads"), []);
    await page.set({ channel: "team" });
    await page.set({ channel: "other" });
    assert.deepEqual([element.thread?.id, events], [undefined, ["other", undefined]]);
  },
);

pageTest("the id of a thread opens it beside its chat", async (page, _world, team) => {
  const thread = await open(page, team);
  await page.set(toIds(thread));
  assert.deepEqual([page.element.chat.id, readThread(page)], ["team", ["1", "first", "second"]]);
  await page.click("Close the thread");
  assert.deepEqual([page.element.chat.id, readThread(page)], ["team", []]);
});

pageTest("a hit in a thread opens it in place of the search, which keeps its hits", async (page, world, team) => {
  const thread = await open(page, team, { features: "search" });
  world.answers.search = () => ({ messages: [{ ...thread.rows[0], ...team.fields }], next: "" });
  await page.click("Search this chat");
  await page.type("first", ".search input");
  await world.pass();
  await page.click(page.find(".results .row"));
  assert.deepEqual([page.read(".words", page.focused), page.read(".panel")], [["first"], []]);
  await page.click("Search this chat");
  assert.deepEqual([readThread(page), page.read("mark")], [[], ["first"]]);
  assert.ok(page.focused.matches(".search input"));
});

pageTest("the app draws replies, and the root in both places", async (page, _world, team) => {
  const renderMessage = ({ text }) => Object.assign(document.createElement("b"), { textContent: text });
  await open(page, team, { renderMessage });
  await page.click(page.find(".replies"));
  const readSlots = () =>
    page.findAll(".bubble slot").flatMap(({ name }) => page.read(`[slot="${name}"]`, page.element));
  assert.deepEqual(readSlots(), ["1", "1", "first", "second"]);
  await page.click("Close the thread");
  assert.deepEqual([readSlots(), page.element.children.length], [["1"], 1]);
});

pageTest("a reply that fails after its thread was closed shows its error", async (page, world, team) => {
  await open(page, team, { options: { keepFailed: true } });
  const { promise, resolve } = Promise.withResolvers();
  world.answers.send = () => promise;
  await page.click(page.find(".replies"));
  await page.type("mine", ".thread textarea");
  await page.press("Enter");
  await page.press("Escape");
  resolve({ reasonCode: 11 });
  await world.pass();
  assert.equal(page.findAll(".problem").length, 1);
});
