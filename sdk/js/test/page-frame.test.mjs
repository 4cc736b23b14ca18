/** A whole element in its page: properties, texts, banners, the header, menus, the inbox and the panels. */
import assert from "node:assert/strict";
import { failWith } from "./chat-world.mjs";
import { document, ROW_PX } from "./page-window.mjs";
import { addPerson, fillRead, GRANTS, pageTest } from "./page-world.mjs";
import { findPage } from "./panels-world.mjs";

const INBOX = { tag: "wukong-inbox", channel: null };
const DAY_S = 86_400;

function listenForChats(context) {
  const ids = [];
  const listener = ({ detail }) => ids.push(detail.chat?.id ?? null);
  document.addEventListener("chatchange", listener);
  context.after(() => document.removeEventListener("chatchange", listener));
  return ids;
}

function answerSearch(world, team) {
  world.answers.search = (_, { text, cursor }) => {
    const rows = team.rows.filter((row) => Buffer.from(row.payload, "base64").includes(text)).reverse();
    const [messages, next] = findPage(rows, cursor, 20);
    return { messages, next };
  };
}

function answerMembers(world, uids) {
  world.answers.members = () => ({ uids, next: "", count: uids.length, moderators: ["bob"] });
  world.answers.presence = (_, body) => ({
    users: body.uids.map((uid) => ({ uid, online: uid !== "cora", last_seen: 0 })),
  });
}

pageTest("an element opens one chat for a change of two properties, and closes the last", async (page, world, _, t) => {
  addPerson(world, "bob");
  const ids = listenForChats(t);
  await page.open();
  await page.set({ texts: {} });
  await page.set({ channel: "bob", channelType: null });
  assert.deepEqual([page.element.chat.type, page.read("h2"), page.chat.isOpen], [1, ["Bob"], false]);
  await page.set({ channel: null });
  assert.deepEqual([ids, page.read(".placeholder")], [["team", "bob", null], ["Choose a chat."]]);
});

pageTest("an element that moves keeps its place, and one that goes closes its chat", async (page, _, team) => {
  fillRead(team, 20);
  await page.open();
  await page.scroll(".log", 3);
  const log = page.find(".log");
  page.element.remove();
  log.scrollTop = 0;
  document.body.append(page.element);
  await page.settle();
  assert.deepEqual([log.isConnected, page.screen[0]], [true, "4"]);
  page.element.remove();
  await page.settle();
  assert.deepEqual([page.chat.isOpen, page.read("*")], [false, []]);
});

pageTest("properties are checked, and count also if they were set before the registration", async (page, _, team) => {
  team.store("**bold**");
  await page.open({ markdown: "some" });
  assert.deepEqual([page.element.markdown, page.read(".words")], [null, ["**bold**"]]);
  assert.throws(() => page.set({ client: {} }), /WukongClient/);
  assert.throws(() => page.set({ reactions: "👍" }), /an array/);
  Object.defineProperty(page.element, "markdown", { value: "all", configurable: true });
  document.body.append(page.element);
  await page.settle();
  assert.deepEqual(page.read(".markdown strong"), ["bold"]);
});

pageTest("texts follow the page's language and the app's replacements", async (page) => {
  await page.open();
  document.body.setAttribute("lang", "zh_CN");
  await page.settle();
  assert.match(page.read(".hint")[0], /^\p{Script=Han}+$/u);
  await page.set({ lang: "de", texts: { memberCount: "{count} Leute {other}" } });
  assert.deepEqual([...page.read(".hint"), ...page.read(".title small")], ["No messages yet", "3 Leute {other}"]);
  assert.equal(page.find(".frame").lang, "de");
});

pageTest("days have names that change at midnight without an event", async (page, _, team, t) => {
  const intervals = t.mock.method(globalThis, "setInterval");
  const nowS = Date.now() / 1000;
  for (const daysCount of [2, 1, 0]) {
    team.store("hi", "bob", { timestamp: nowS - daysCount * DAY_S });
  }
  await page.open();
  assert.deepEqual(page.read(".day"), ["Jan 13, 2027", "Yesterday", "Today"]);
  t.mock.timers.tick(DAY_S * 1000);
  intervals.mock.calls.at(-1).arguments[0]();
  await page.settle();
  assert.deepEqual(page.read(".day"), ["Jan 13, 2027", "Jan 14, 2027", "Yesterday"]);
});

pageTest("a banner stays while the client reconnects, and says when it has stopped", async (page, world) => {
  await page.open();
  world.isOffline = true;
  await world.whileDisconnected();
  assert.deepEqual([page.client.state, page.read(".connection")], ["connecting", ["Offline, reconnecting…"]]);
  world.isOffline = false;
  await world.pass(20_000);
  assert.deepEqual(page.read(".connection"), []);
  await world.stop();
  await page.settle();
  assert.deepEqual([page.read(".connection"), page.read("textarea")], [["Not connected."], []]);
});

for (const [reason, banner] of [
  ["", "You were logged out."],
  ["<b>lost</b>", "You were logged out: <b>lost</b>"],
]) {
  pageTest(`a logout shows its reason "${reason}" as text`, async (page, world) => {
    await page.open();
    world.notify("disconnect", { reasonCode: 200, reason });
    await world.pass();
    assert.deepEqual(page.read(".connection"), [banner]);
  });
}

pageTest("a ban shows in a banner, and closes the field until it ends", async (page, world) => {
  await page.open();
  world.isOffline = true;
  world.notify("disconnect", { reasonCode: 12, reason: "banned" });
  await world.pass();
  assert.deepEqual(page.read(".connection, .composer"), ["A ban is in force.", "You cannot write in this chat."]);
  world.isOffline = false;
  await world.pass(20_000);
  assert.deepEqual([page.read(".connection"), page.findAll("textarea").length], [[], 1]);
});

pageTest("a failure shows until it is closed, or until the next action or chat", async (page, world, team) => {
  team.store("hi");
  world.group("b");
  await page.open();
  world.answers.pin = () => Promise.reject({ code: 403, message: "no", data: { code: "not_moderator" } });
  for (const step of [() => page.click("Close"), () => page.useMenu("hi", "Reply"), () => page.set({ channel: "b" })]) {
    await page.useMenu("hi", "Pin");
    assert.deepEqual(page.read('[role="alert"]'), ["Only moderators can do this."]);
    await step();
    assert.deepEqual(page.read('[role="alert"]'), []);
  }
});

pageTest("a change from before a reload shows its failure only in its chat", async (page, world, team) => {
  team.store("hi");
  world.group("other");
  const failures = [];
  for (const channel of ["other", "team"]) {
    world.hold("pin");
    await page.open({ options: { storage: world.storage } });
    await page.useMenu("hi", "Pin");
    page.element.remove();
    await world.stop();
    const release = world.hold("pin");
    const held = world.answers.pin;
    world.answers.pin = () => held().then(failWith(403));
    await page.open({ channel, options: { storage: world.storage } });
    await release();
    failures.push(page.read(".problem p"));
    page.element.remove();
    await world.stop();
  }
  assert.deepEqual([failures, world.errors.splice(0).length], [[[], ["This is not allowed here."]], 2]);
});

pageTest("the header names the chat and who is typing", async (page, world, team) => {
  team.store("hi");
  await page.open();
  const type = (uid) => {
    const command = { type: 99, cmd: "typing", param: { ...team.fields, from_uid: uid } };
    const payload = Buffer.from(JSON.stringify(command)).toString("base64");
    const sender = { channelId: "team", channelType: 2, fromUid: uid };
    world.notify("recv", {
      ...sender,
      messageId: "1",
      messageSeq: 0,
      payload,
      header: { noPersist: true, syncOnce: true },
    });
  };
  assert.deepEqual([page.read(".heading"), page.readLabels(".heading button")], [["Team 3 members"], ["Chat actions"]]);
  type("bob");
  await page.settle();
  assert.deepEqual(page.read(".typing"), ["Bob is typing…"]);
  ["cora", "dan", "eve"].forEach(type);
  await page.settle();
  assert.deepEqual(page.read(".typing"), ["Bob, Cora, Dan are typing…"]);
  await page.set({ allowAction: () => false });
  assert.deepEqual(page.readLabels(".heading button"), []);
});

pageTest("the chat's menu sets its switches, and marking it as unread closes it", async (page, _, team) => {
  fillRead(team, 1);
  await page.open({ tag: "wukong-inbox" });
  for (const [label, marks] of [
    ["Mute", ["Muted"]],
    ["Pin chat", ["Muted", "Pinned"]],
    ["Unmute", ["Pinned"]],
    ["Unpin chat", []],
  ]) {
    await page.click("Chat actions");
    await page.click(label);
    assert.deepEqual(page.read(".row .line .icon"), marks);
  }
  await page.click("Chat actions");
  await page.click("Mark as unread");
  assert.deepEqual([page.element.chat, page.listCalls("unread").length], [null, 1]);
});

pageTest("a block asks first, closes the field, and is lifted there or in a group's menu", async (page, world) => {
  addPerson(world, "bob").store("hi");
  world.answers.block = () => world.blocked.push("bob") && {};
  world.answers.unblock = () => world.blocked.pop() && {};
  await page.open({ channel: "bob", channelType: 1 });
  const block = async () => {
    await page.click("Chat actions");
    await page.click("Block Bob");
    assert.deepEqual(world.blocked, []);
    await page.click("Block Bob");
    assert.deepEqual(page.read(".composer"), ["You have blocked Bob. Unblock Bob"]);
  };
  await block();
  await page.click("Unblock Bob");
  await block();
  await page.set({ channel: "team", channelType: 2 });
  await page.click("Chat actions");
  await page.click("Blocked users");
  await page.click("Unblock Bob");
  assert.deepEqual(world.blocked, []);
});

pageTest("arrow keys go round in a menu, and each way out closes it", async (page, _, team) => {
  team.store("hi");
  await page.open({ reactions: ["✅"] });
  await page.useMenu("hi");
  const labels = [page.focusedLabel];
  for (const key of ["ArrowUp", "ArrowDown", "ArrowRight", "ArrowLeft"]) {
    await page.press(key);
    labels.push(page.focusedLabel);
  }
  assert.deepEqual(labels, ["✅", "Block Bob", "✅", "Reply", "✅"]);
  for (const [leave, label] of [
    [() => page.press("Escape"), "Message actions"],
    [() => page.press("Tab"), "Message actions"],
    [() => page.fire(page.find(".backdrop"), "click"), "Message actions"],
    [() => page.click(page.find("textarea")), "Message"],
  ]) {
    await page.useMenu("hi");
    assert.equal(page.find(".more").getAttribute("aria-expanded"), "true");
    await leave();
    assert.deepEqual([page.read('.menu, [aria-expanded="true"]'), page.focusedLabel], [[], label]);
  }
});

pageTest("a menu opens below its message, or above it at the frame's end", async (page, _, team, t) => {
  team.store("hi");
  await page.open();
  const place = async (top) => {
    t.mock.method(page.find(".body"), "getBoundingClientRect", () => ({ top, bottom: top + 40, left: 70, right: 200 }));
    await page.useMenu("hi");
    const { left, top: menuTop } = page.find(".menu").style;
    await page.press("Escape");
    return [left, menuTop];
  };
  const frame = { top: 10, bottom: 310, height: 300, left: 20, width: 500 };
  t.mock.method(page.find(".frame"), "getBoundingClientRect", () => frame);
  assert.deepEqual([await place(100), await place(260)].flat(), ["50px", "138px", "50px", "242px"]);
});

pageTest("the inbox's rows show what is new, and keys and clicks open their chats", async (page, world, team, t) => {
  const ids = listenForChats(t);
  team.fill(120);
  team.state.mention_seq = 120;
  const bob = addPerson(world, "bob");
  bob.store("hello");
  Object.assign(bob.state, { read_seq: 1, marked_unread: true });
  await page.open(INBOX);
  assert.deepEqual(page.read(".row .muted"), ["hello", "Bob: 120"]);
  assert.deepEqual(page.read(".row .badge"), ["Marked as unread", "@ Mentions you", "99+ 120 unread"]);
  await page.click(page.find(".row"));
  assert.deepEqual([page.read('[aria-current="true"] strong'), page.focusedLabel], [["Bob"], "Message"]);
  await page.click("Back to chats");
  team.post("newer");
  await world.pass();
  assert.deepEqual([page.read(".row strong"), page.read('.row[tabindex="0"] strong')], [["Team", "Bob"], ["Bob"]]);
  assert.match(page.focusedLabel, /^Bob/);
  await page.press("ArrowUp");
  page.isTouchScreen = true;
  await page.click(page.focused);
  assert.deepEqual([page.focusedLabel, page.element.channel], ["Messages", null]);
  await page.set({ channel: null });
  assert.deepEqual(ids, ["bob", null, "team", null]);
});

pageTest("a long inbox grows, and draws only the rows near the screen", async (page, world, team) => {
  team.isListed = false;
  for (let number = 110; number > 0; number--) {
    world.group(`chat ${number}`).store("hi");
  }
  await page.open(INBOX);
  const describe = () => [page.read(".row strong")[0], page.read(".row strong").at(-1), page.read(".pager").length];
  assert.deepEqual(describe(), ["chat 1", "chat 50", 1]);
  await page.scroll(".chats", 40);
  assert.deepEqual(describe(), ["chat 1", "chat 83", 1]);
  await page.scroll(".chats", 90);
  assert.deepEqual(describe(), ["chat 51", "chat 110", 0]);
  assert.equal(page.find(".gap").style.height, `${50 * ROW_PX}px`);
  assert.deepEqual(page.read('.row[tabindex="0"] strong'), ["chat 91"]);
});

pageTest("an empty inbox says so only after it has loaded", async (page, world, team) => {
  team.isListed = false;
  const release = world.hold("sync");
  await page.open(INBOX);
  assert.deepEqual(page.read(".sidebar"), ["Loading…"]);
  await release();
  assert.deepEqual(page.read(".sidebar"), ["No chats yet"]);
});

pageTest("the inbox's search marks its words, opens a hit, and ends with Escape", async (page, world, team) => {
  team.store("a red apple");
  team.store("a pear");
  answerSearch(world, team);
  await page.open({ ...INBOX, features: "search" });
  await page.type(" red", ".search input", { isComposing: true });
  await world.pass();
  assert.equal(page.listCalls("search").length, 0);
  await page.fire(page.focused, "compositionend");
  await world.pass();
  assert.deepEqual([page.listCalls("search")[0].text, page.read(".summary")], ["red", ["Messages found: 1"]]);
  assert.deepEqual([page.read(".results .clipped"), page.read("mark")], [["Bob · Team"], ["red"]]);
  await page.press("Escape", { isComposing: true });
  await page.press("ArrowDown");
  await page.click(page.focused);
  assert.deepEqual(page.read(".target .words"), ["a red apple"]);
  await page.fire(page.find(".results .row"), "keydown", { key: "Escape" });
  assert.deepEqual([page.read(".results"), page.focused.value], [[], ""]);
});

pageTest("a chat's search goes on at the next page's first hit, and keeps its hits", async (page, world, team) => {
  for (let number = 1; number <= 22; number++) {
    team.store(`note ${number}`);
  }
  answerSearch(world, team);
  await page.open({ features: "search" });
  await page.click("Search this chat");
  assert.ok(page.focused.matches(".panel input"));
  await page.type("note", ".panel input");
  await world.pass();
  assert.deepEqual([page.listCalls("search")[0].channel_id, page.read(".summary")], ["team", ["Messages found: 20+"]]);
  await page.press("Escape", { isComposing: true });
  await page.press("F2");
  await page.click("More results");
  await world.pass();
  assert.deepEqual([page.read(".excerpt", page.focused), page.read(".results .pager")], [["note 2"], []]);
  await page.click("Close");
  assert.deepEqual([page.read(".panel"), page.focusedLabel], [[], "Search this chat"]);
  await page.click(page.focused);
  assert.deepEqual([page.focused.value, page.read(".excerpt").length], ["note", 22]);
  // A narrow element shows the panel instead of the chat.
  page.find(".conversation").hidden = true;
  await page.click(page.find(".results .row"));
  assert.deepEqual([page.read(".panel"), page.read(".target .words")], [[], ["note 22"]]);
});

pageTest("the members have roles, presence and menus, while the user has the grant", async (page, world, team) => {
  const uids = ["ann", "bob", "cora"];
  addPerson(world, "bob");
  team.store("hi");
  answerMembers(world, uids);
  await page.open({ tag: "wukong-inbox", features: "members online" });
  assert.deepEqual(page.read(".heading small"), ["3 members, 2 online"]);
  await page.click("Members");
  await world.pass();
  assert.deepEqual(page.read(".member"), ["Ann You Online", "Bob Moderator Online", "Cora Offline"]);
  assert.deepEqual([page.read("button.member").length, page.read(".member .online").length], [2, 2]);
  await page.press("Escape");
  assert.deepEqual([page.read(".panel"), page.focusedLabel], [[], "Members"]);
  await page.click("Members");
  page.findAll(".member")[2].focus();
  uids.pop();
  page.element.refreshMembers();
  await world.pass();
  assert.equal(page.focusedLabel, "Ann You Online");
  await page.grant(GRANTS.filter((name) => name !== "members"));
  assert.deepEqual(page.read(".panel, .show-members"), []);
  await page.grant(GRANTS);
  await page.click("Members");
  await page.set({ allowAction: ({ name, uid }) => name === "block" && uid === "bob" });
  assert.deepEqual(page.read("button.member strong"), ["Bob"]);
  await page.set({ allowAction: null });
  await page.click(page.find("button.member"));
  assert.deepEqual(page.read(".menu button"), ["Send a message", "Block Bob"]);
  await page.click("Send a message");
  assert.deepEqual([page.element.chat.id, page.element.chat.type], ["bob", 1]);
});

pageTest("a member's row follows their presence while the members fail to load again", async (page, world, team) => {
  team.store("hi");
  answerMembers(world, ["bob", "cora"]);
  await page.open({ features: "members online" });
  await page.click("Members");
  await world.pass();
  assert.deepEqual(page.read(".member"), ["Bob Moderator Online", "Cora Offline"]);
  world.answers.members = failWith(503);
  world.answers.presence = () => ({ users: [{ uid: "cora", online: true, last_seen: 0 }] });
  await world.pass(10_000);
  assert.deepEqual(page.read(".member"), ["Bob Moderator Offline", "Cora Online"]);
});

pageTest("a hidden element asks for no presence, and a failed list says why", async (page, world, team) => {
  team.store("hi");
  answerMembers(world, ["ann", "bob"]);
  await page.open({ features: "members online", hidden: true });
  assert.deepEqual(page.listCalls("presence"), []);
  world.answers.members = failWith(403);
  await page.set({ hidden: false });
  await page.click("Members");
  await world.pass();
  assert.deepEqual(page.read(".summary"), ["This is not allowed here."]);
});
