/** The messages in a whole element: where the list stands, what a row shows, and the actions on it. */
import assert from "node:assert/strict";
import { failWith, quoteOf } from "./chat-world.mjs";
import { document, window } from "./page-window.mjs";
import { addPerson, fillRead, GRANTS, pageTest } from "./page-world.mjs";

const RECALLED = { revoke: 1, revoker: "bob" };
const TO_END = "Go to the newest message";
const toTarget = (messageSeq) => ({ channelId: "team", channelType: 2, messageSeq });

pageTest("a chat says that it loads, that it is empty, or why it is refused", async (page, world) => {
  const describe = () => [page.read(".log")[0], page.find(".log").getAttribute("aria-busy")];
  const release = world.hold("history");
  await page.open();
  assert.deepEqual(describe(), ["Loading…", "true"]);
  await release();
  assert.deepEqual(describe(), ["No messages yet", "false"]);
  world.answers.history = () => Promise.reject({ code: 403, message: "no", data: { code: "channel_not_accessible" } });
  await page.set({ channel: "other" });
  assert.deepEqual(page.read(".log"), ["You are not a member of this group."]);
  world.errors = [];
});

pageTest("a chat opens at its first unread message, and is read as far as it was shown", async (page, _, team) => {
  fillRead(team, 5);
  team.fill(20);
  await page.open();
  assert.deepEqual([page.screen[2], page.screen.at(-1), team.state.read_seq], ["6", "11", 11]);
  assert.deepEqual(page.read(".words", page.find(".divider.unread").parentNode), ["6"]);
  assert.deepEqual(page.read(".to-end .badge"), ["14 14 unread"]);
  await page.scroll(".log", 8);
  assert.equal(team.state.read_seq, 16);
  await page.click(TO_END);
  assert.deepEqual([page.screen.at(-1), team.state.read_seq, page.read(".to-end")], ["25", 25, []]);
});

pageTest("the first unread message is found before the newest page, behind recalled ones", async (page, _, team) => {
  fillRead(team, 2);
  for (const row of team.fill(50)) {
    Object.assign(row, RECALLED);
  }
  team.fill(55);
  await page.open();
  assert.deepEqual([page.screen[2], team.state.read_seq], ["53", 58]);
});

pageTest("the list follows new messages only at its end, and stops before a burst", async (page, world, team) => {
  fillRead(team, 12);
  await page.open();
  team.post("followed");
  await world.pass();
  assert.deepEqual([page.screen.at(-1), team.state.read_seq], ["followed", 13]);
  await page.scroll(".log", 1);
  team.post("below");
  await world.pass();
  assert.deepEqual([page.screen[0], team.state.read_seq], ["2", 13]);
  await page.click(page.find(".log"));
  await page.press("End");
  assert.equal(page.screen.at(-1), "below");
  for (const row of team.fill(10)) {
    team.push(row);
  }
  await world.pass();
  assert.deepEqual([page.screen[2], team.state.read_seq], ["15", 20]);
});

pageTest("a window without the focus marks only while the user points at the element", async (page, world, team, t) => {
  t.mock.method(document, "hasFocus", () => false);
  team.store("hi");
  await page.open();
  assert.equal(team.state.read_seq, 0);
  await page.fire(page.element, "pointermove");
  await world.pass(3_000);
  team.post("later");
  await world.pass();
  assert.equal(team.state.read_seq, 1);
});

pageTest("older messages load near the top, and after a failure only with the button", async (page, world, team) => {
  fillRead(team, 60);
  await page.open();
  const countPages = () => page.listCalls("history").filter((each) => each.below).length;
  await page.scroll(".log", 9);
  assert.equal(countPages(), 0);
  world.answers.history = failWith(400);
  await page.scroll(".log", 2);
  await page.scroll(".log", 0);
  assert.deepEqual([countPages(), page.read(".problem")], [1, []]);
  await page.click("Older messages");
  assert.deepEqual([countPages(), page.read(".problem").length], [2, 1]);
  const release = world.hold("history");
  await page.click("Older messages");
  assert.deepEqual(page.read(".log .pager"), ["Loading…"]);
  await release();
  assert.deepEqual([page.screen[0], page.read(".words")[0], page.read(".log .pager")], ["11", "1", []]);
  assert.deepEqual(page.read(".announcer p"), []);
});

pageTest("a quote leads to its original, from where newer messages load", async (page, _, team) => {
  const [, , original] = fillRead(team, 110);
  team.store(quoteOf(original, "3"));
  team.state.read_seq++;
  await page.open();
  await page.click("Bob 3");
  assert.deepEqual([page.read(".target .words"), page.screen.includes("3")], [["3"], true]);
  assert.ok(page.focused.matches(".target"));
  assert.deepEqual(page.read(".log .pager"), ["Newer messages"]);
  const count = page.chat.messages.length;
  await page.scroll(".log", count);
  assert.ok(page.chat.messages.length > count);
  await page.click(TO_END);
  assert.deepEqual([page.screen.at(-1), page.read(".target")], ["reply", []]);
});

pageTest("of two jumps the last decides, and one to a lost message says so", async (page, world, team) => {
  fillRead(team, 60);
  team.state.first_seq = 3;
  await page.open();
  const release = world.hold("history");
  void page.element.showMessage(toTarget(5));
  await page.settle();
  await page.click(page.find(".log"));
  await page.press("End");
  await release();
  assert.deepEqual([page.screen.at(-1), page.read(".target")], ["60", []]);
  void page.element.showMessage(toTarget(1));
  await world.pass();
  assert.deepEqual([page.read(".problem p"), page.read(".target")], [["This message no longer exists."], []]);
});

pageTest("a screen reader hears the last new messages of others, and a stream once", async (page, world, team) => {
  team.store("old");
  await page.open();
  team.post({ type: 1001 });
  team.post("own", "ann");
  const stream = team.stream();
  stream.write("half");
  await world.pass();
  assert.deepEqual(page.read(".announcer p"), ["Bob: Message"]);
  assert.deepEqual(page.read(".streaming"), ["half"]);
  stream.end();
  await world.pass();
  assert.deepEqual(page.read(".announcer p"), ["Bob: Message", "bot: half"]);
  for (const row of team.fill(6)) {
    team.push(row);
  }
  await world.pass();
  assert.deepEqual(page.read(".announcer p"), ["Bob: 6", "Bob: 7", "Bob: 8", "Bob: 9", "Bob: 10"]);
});

pageTest("a bubble shows its quote, its content and what has happened to it", async (page, _, team) => {
  const ending = (status) => ({ event_meta: { completed: true, events: [{ event_key: "main", status }] } });
  const recalled = team.store("secret", "bob", { ...RECALLED, version: "1" });
  team.store("<b>text</b>", "bob", { version: "1", message_extra: { is_pinned: 1 } });
  team.store(quoteOf(recalled, "secret"));
  team.store(quoteOf(recalled, "secret"), "ann", { revoke: 1, revoker: "cora" });
  team.store("erased", "bob", { revoke: 1 });
  team.store({ type: 1001 });
  team.store({ type: 8, name: "lost.pdf" });
  team.store("half", "bot", { bot: 1, ...ending("cancelled") });
  team.store("half", "bot", { bot: 1, ...ending("error") });
  team.store("unread", "ann");
  team.store("seen", "ann", { message_extra: { readed_count: 1, unread_count: 2 } });
  await page.open();
  assert.deepEqual(
    page.read(".bubble").map((each) => each.replace(/ \d+:\d+ [AP]M/, "")),
    [
      "Message recalled",
      "<b>text</b> Pinned edited",
      "Bob Recalled or deleted reply",
      "Recalled by Cora",
      "Message deleted",
      "This message cannot be shown here.",
      "lost.pdf",
      "half stopped",
      "half incomplete",
      "unread Sent",
      "seen Read by 1 of 3",
    ],
  );
  assert.deepEqual([page.find(".quote").disabled, page.read(".removed .toolbar")], [true, []]);
});

pageTest("a chat of two says Read, and a long text unfolds", async (page, world) => {
  const bob = addPerson(world, "bob");
  bob.store(`${"x".repeat(10_000)}end`);
  bob.store("seen", "ann", { message_extra: { readed_count: 1 } });
  await page.open({ channel: "bob", channelType: 1 });
  assert.deepEqual(page.read(".outcome"), ["Read"]);
  assert.doesNotMatch(page.read(".bubble.long")[0], /end/);
  await page.click("Show all");
  assert.match(page.read(".bubble.long .words")[0], /xend$/);
});

pageTest("reactions are counted and named, and a click sets or takes back the user's", async (page, world, team) => {
  const reactions = Object.entries({ bob: "👍", cora: "👍", dan: "🎉" }).map(([uid, emoji]) => ({ uid, emoji }));
  team.store("hi", "bob", { reactions });
  await page.open();
  const release = world.hold("react");
  assert.deepEqual([page.read(".pill"), page.find(".pill").title], [["👍 2", "🎉 1"], "Bob, Cora"]);
  await page.click("🎉 1");
  assert.deepEqual(page.read('.pill[aria-pressed="true"]'), ["🎉 2"]);
  await page.set({ reactions: ["✅"] });
  assert.deepEqual(page.read(".pill[disabled]"), ["👍 2"]);
  await page.click("🎉 2");
  assert.deepEqual(page.read(".pill"), ["👍 2", "🎉 1"]);
  await page.click("✅");
  await release();
  assert.equal(page.listCalls("react").at(-1).emoji, "✅");
});

pageTest("a message shows at most 20 kinds of reactions, and the user's own", async (page, _, team) => {
  const others = Array.from({ length: 25 }, (_, index) => ({ uid: `user${index}`, emoji: `kind${index}` }));
  team.store("hi", "bob", { reactions: [...others, { uid: "ann", emoji: "own" }] });
  await page.open();
  assert.deepEqual(page.read(".pill").slice(19), ["kind19 1", "own 1"]);
  assert.equal(page.findAll(".pill").at(-1).title, "…");
});

pageTest("a message's menu follows the grants, and has the app's items", async (page, _, team) => {
  team.store("hi");
  await page.open({ reactions: [] });
  const shared = [];
  page.element.addEventListener("messagemenu", ({ detail }) => {
    detail.items.push({ label: "Share", run: () => shared.push(detail.message.text) });
  });
  await page.useMenu("hi");
  assert.deepEqual(page.read(".menu button"), ["Reply", "Copy text", "Pin", "Share", "Report", "Block Bob"]);
  await page.click("Share");
  assert.deepEqual([shared, page.read(".menu")], [["hi"], []]);
  await page.grant(GRANTS.filter((name) => !["pin", "report", "block"].includes(name)));
  await page.useMenu("hi");
  assert.deepEqual(page.read(".menu button"), ["Reply", "Copy text", "Share"]);
});

pageTest("copying and reporting are confirmed for a moment, and a recall asks first", async (page, world, team) => {
  team.store("theirs");
  team.store("mine", "ann");
  await page.open();
  await page.useMenu("theirs", "Copy text");
  assert.deepEqual([await navigator.clipboard.readText(), page.read(".confirmation")], ["theirs", ["Copied"]]);
  await world.pass(4_000);
  assert.deepEqual(page.read(".confirmation"), []);
  await page.useMenu("theirs", "Report", "Abuse or harassment");
  assert.match(JSON.stringify(page.listCalls("report")), /"abuse"/);
  assert.deepEqual(page.read(".confirmation"), ["Thank you. The message was reported."]);
  await page.useMenu("mine", "Recall");
  assert.deepEqual(page.read(".menu > *"), ["Recall this message for everybody?", "Recall", "Cancel"]);
  await page.click("Cancel");
  assert.equal(page.listCalls("recall").length, 0);
  await page.useMenu("mine", "Recall", "Recall");
  assert.equal(page.listCalls("recall")[0].message_id, team.rows[1].message_idstr);
});

pageTest("a finger's long press opens the menu, which goes with its message", async (page, world, team) => {
  const row = team.store("hi");
  await page.open();
  await page.fire(page.find(".words"), "pointerdown", { pointerType: "mouse" });
  assert.equal(page.read(".menu").length, 0);
  await page.fire(page.find(".words"), "pointerdown", { pointerType: "touch" });
  await page.settle();
  assert.equal(page.read(".menu").length, 1);
  team.change(row, RECALLED);
  await world.pass();
  assert.deepEqual([page.read(".menu"), page.focusedLabel], [[], "Messages"]);
});

pageTest("the bar of pins begins at the newest, goes round, and asks before it unpins", async (page, _, team) => {
  const rows = fillRead(team, 3);
  for (const row of rows) {
    row.message_extra = { is_pinned: 1 };
  }
  await page.open();
  await page.click("Pinned, 3 of 3 3");
  assert.deepEqual(page.read(".target .words"), ["3"]);
  await page.click("Pinned, 2 of 3 2");
  await page.click("Pinned, 1 of 3 1");
  await page.click("Unpin");
  assert.equal(page.listCalls("unpin").length, 0);
  await page.click("Unpin");
  assert.equal(page.listCalls("unpin")[0].message_id, rows[2].message_idstr);
  await page.set({ allowAction: ({ name }) => name !== "unpin" });
  assert.equal(page.findAll(".pins button").length, 1);
  await page.set({ allowAction: null });
  await page.changeEntry(team, { rules: { pin: "moderators" } });
  assert.equal(page.findAll(".pins button").length, 1);
});

pageTest("the app's content is drawn once for each content, and goes with it", async (page, world, team) => {
  const order = team.store({ type: 1001, order: 1 });
  team.store("plain");
  const drawn = [];
  const renderMessage = ({ content }) => content.order && drawn.push(content.order) && `order ${content.order}`;
  await page.open({ renderMessage });
  const wrapper = page.element.firstChild;
  assert.deepEqual([page.read(".words"), page.find(".bubble slot").name], [["plain"], wrapper.slot]);
  team.react(order, "bob", "👍");
  await world.pass();
  team.edit(order, { type: 1001, order: 2 });
  await world.pass();
  assert.deepEqual([drawn, wrapper.textContent, page.element.childNodes.length], [[1, 2], "order 2", 1]);
  await page.set({ renderMessage: () => "all" });
  assert.equal(page.element.textContent, "allall");
  team.change(order, RECALLED);
  await world.pass();
  assert.deepEqual([page.element.textContent, page.read(".words")], ["all", ["Message recalled"]]);
  await page.set({ channel: null });
  assert.equal(page.element.childNodes.length, 0);
});

pageTest("a message for which the app throws keeps its usual content", async (page, _, team) => {
  team.store("hi");
  await page.open({ renderMessage: () => assert.fail("broken") });
  assert.deepEqual([page.read(".words"), page.appErrors.splice(0)], [["hi"], ["broken"]]);
});

pageTest("a growing text keeps its nodes, and the app's content keeps the selection", async (page, world, team) => {
  await page.open();
  const stream = team.stream();
  stream.write("one two");
  await world.pass();
  const text = page.find(".words").firstChild;
  stream.write(" three");
  await world.pass();
  assert.deepEqual([text.isConnected, text.data], [true, "one two three"]);
  await page.set({ renderMessage: (message) => document.createTextNode(message.text) });
  const node = page.element.firstChild.firstChild;
  window.getSelection().setBaseAndExtent(node, 4, node, 7);
  stream.write(" four");
  await world.pass();
  assert.deepEqual([page.element.textContent, `${window.getSelection()}`], ["one two three four", "two"]);
});

pageTest("an allowed picture opens in a viewer, behind which nothing is read", async (page, world, team) => {
  team.store({ type: 2, url: "https://files.example/cat.png", width: 100, height: 100 });
  await page.open();
  assert.deepEqual([page.findAll(".bubble img").length, page.findAll("a.file").length], [0, 1]);
  await page.set({ allowUrl: () => true });
  await page.click(page.find(".preview"));
  team.post("covered");
  await world.pass();
  assert.deepEqual([page.find("dialog").open, team.state.read_seq], [true, 1]);
  await page.click("Close");
  await world.pass();
  assert.deepEqual([page.read("dialog"), team.state.read_seq], [[], 2]);
});

pageTest("a line shows that a bot is thinking, and lets the user who asked stop it", async (page, world, team) => {
  await page.open();
  await page.grant([...GRANTS, "stop_answer"]);
  for (const [bot_uid, is_asker] of Object.entries({ other: false, helper: true })) {
    world.pushEvent("answer_state", { ...team.fields, bot_uid, is_asker, message_id: "1", state: "thinking" });
  }
  await page.settle();
  assert.deepEqual(page.read(".answer, .typing"), ["helper is thinking… Stop", "other is thinking…", ""]);
  await page.click("Stop");
  assert.deepEqual([page.listCalls("stop_answer").length, page.focusedLabel], [1, "Message"]);
});

pageTest("each line stops the answer of its own bot, whichever began first", async (page, world, team) => {
  await page.open();
  await page.grant([...GRANTS, "stop_answer"]);
  for (const answer of [
    { bot_uid: "other", message_id: "1", is_asker: false },
    { bot_uid: "helper", message_id: "2", is_asker: true },
    { bot_uid: "writer", message_id: "3", is_asker: true },
  ]) {
    world.pushEvent("answer_state", { ...team.fields, ...answer, state: "thinking" });
  }
  await page.settle();
  assert.deepEqual(page.read(".answer"), [
    "helper is thinking… Stop",
    "writer is thinking… Stop",
    "other is thinking…",
  ]);
  await page.click("Stop", page.findAll(".answer")[1]);
  assert.deepEqual(
    page.listCalls("stop_answer").map((call) => call.message_id),
    ["3"],
  );
});

pageTest("an expired message leaves the screen, and doesn't keep its chat unread", async (page, world, team) => {
  team.store("missed", "bob", { expire: 1 });
  await page.open();
  assert.deepEqual([page.read(".words"), team.state.read_seq], [[], 1]);
  team.post("fleeting", "bob", { expire: 3 });
  await page.settle();
  assert.deepEqual(page.read(".words"), ["fleeting"]);
  await world.pass(3_000);
  assert.deepEqual(page.read(".words"), []);
});
