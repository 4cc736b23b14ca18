/** What the rows of messages and of chats show, and the keys of their lists. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Attachments } from "../src/elements/attachments/attachment.js";
import { ChatList } from "../src/elements/chat-list.js";
import { describeLastMessage, selectRows } from "../src/elements/chat-rows.js";
import { handleListKey } from "../src/elements/list-keys.js";
import { Pager } from "../src/elements/messages/pager.js";
import { layOutRows } from "../src/elements/messages/row-layout.js";
import { Rows } from "../src/elements/messages/rows.js";
import { chatWith, createContext, findNodes, messageAt, messagesFrom, NOON_S, waiting } from "./shown-chat.mjs";

/** Returns the indexes of the rows that have this flag. */
function findRows(flag, messages, around = {}) {
  const layouts = layOutRows(messages, { uid: "ann", channelType: 2, hasEnd: true, lineSeq: 0, ...around });
  return [...layouts.keys()].filter((index) => layouts[index][flag]);
}

const fromUsers = (...uids) => uids.map((fromUid, index) => messageAt(index + 1, { fromUid }));
const atTimes = (...seconds) => seconds.map((each, index) => messageAt(index + 1, { timestamp: NOON_S + each }));

test("a day begins at the first row and at local midnight, but not at the edge of the drawn rows", () => {
  const messages = atTimes(0, 43_199, 43_200);
  assert.deepEqual(findRows("startsDay", messages), [0, 2]);
  assert.deepEqual(findRows("isFirst", messages), [0, 1, 2]);
  assert.deepEqual(findRows("startsDay", messages.slice(1), { before: messages[0] }), [1]);
});

test("a group ends with another sender, a pause of over five minutes, or the line of new messages", () => {
  assert.deepEqual(findRows("isFirst", fromUsers("bob", "bob", "cora")), [0, 2]);
  assert.deepEqual(findRows("isFirst", atTimes(0, 300, 601)), [0, 2]);
  assert.deepEqual(findRows("isFirst", messagesFrom(1, 3), { lineSeq: 2 }), [0, 1]);
});

test("the line of new messages is neither above the first message nor above a waiting one", () => {
  const messages = [...messagesFrom(1, 3), waiting("own")];
  assert.deepEqual(
    [0, 1, 3].map((lineSeq) => findRows("startsUnread", messages, { lineSeq })),
    [[], [], [2]],
  );
});

test("the first row of another user has their avatar, and in a group their name", () => {
  const messages = fromUsers("bob", "bob", "ann", "", "cora");
  assert.deepEqual(findRows("isOwn", messages), [2]);
  assert.deepEqual(findRows("showsName", messages), [0, 4]);
  assert.deepEqual(findRows("hasAvatar", messages, { channelType: 1 }), [0, 4]);
  assert.deepEqual(findRows("showsName", messages, { channelType: 1 }), []);
});

test("only the user's last stored message says how far it has come", () => {
  const messages = [...fromUsers("ann", "ann", "bob"), waiting("own")];
  assert.deepEqual(findRows("showsOutcome", messages), [1]);
  assert.deepEqual(findRows("showsOutcome", messages, { hasEnd: false }), []);
  assert.deepEqual(findRows("showsOutcome", [messages[0], messageAt(2, { fromUid: "ann", isRemoved: true })]), []);
});

test("the Tab key stops at the focused message, or else at the last one with a menu", () => {
  const messages = [...messagesFrom(1, 2), messageAt(3, { isRemoved: true })];
  assert.deepEqual(
    ["1", "3", ""].map((focusedKey) => findRows("isTabStop", messages, { focusedKey })),
    [[0], [1], [1]],
  );
});

test("a chat's row has its last message with the sender, unless somebody is typing", () => {
  const context = createContext();
  const describe = (messages, fields) => describeLastMessage(context, chatWith(messages, fields));
  assert.equal(describe(fromUsers("bob")), "BOB: text 1");
  assert.equal(describe(fromUsers("bob"), { id: "bob", type: 1 }), "text 1");
  assert.equal(describe(fromUsers("")), "text 1");
  assert.equal(describe(fromUsers("bob"), { typing: ["bob"] }), "Typing…");
  assert.equal(describe([waiting("own")]), "You: text 0");
  assert.equal(describe([waiting("own", "failed")]), "Not sent: text 0");
  context.notices.isBanned = true;
  assert.equal(describe([waiting("own")]), "Not sent: text 0");
  assert.equal(describe([]), context.words.get("noMessages"));
  assert.equal(describe([], { isOpen: true, isLoaded: false }), "");
  assert.equal(describe([], { error: new Error("refused") }), "");
});

test("a chat's row shows each change of its badges, and opens its chat", () => {
  const chat = chatWith(messagesFrom(1, 1), { profile: {} });
  const context = { ...createContext(), choose: (chosen) => Object.assign(context.host, { chat: chosen }) };
  context.client.chats = [chat];
  const list = new ChatList(context);
  for (const [change, badges] of [
    [{}, []],
    [{ isMarkedUnread: true }, [["badge", ""]]],
    [{ unread: 3 }, [["badge", "3"]]],
    [{ isMuted: true }, [["badge off", "3"]]],
    [{ unread: 0, isMarkedUnread: false, isMentioned: true }, [["badge", "@"]]],
  ]) {
    Object.assign(chat, change);
    const shown = findNodes(list.draw(), "badge").map(({ props, children }) => [props.class, children[0].children[0]]);
    assert.deepEqual(shown, badges);
  }
  findNodes(list.draw(), "row")[0].props.onclick();
  assert.equal(findNodes(list.draw(), "row")[0].props["aria-current"], true);
});

test("the drawn chats cover the screen with a margin, and are few wherever the list is", () => {
  for (const topIndex of [0, 24, 25, 49, 50, 2_512, 4_985]) {
    const [start, end] = selectRows({ topIndex, count: 15 }, 5_000);
    assert.ok(start >= 0 && start <= Math.max(topIndex - 25, 0), `${topIndex}: ${start}`);
    assert.ok(end <= 5_000 && end >= Math.min(topIndex + 40, 5_000) && end - start <= 90, `${topIndex}: ${end}`);
  }
  assert.deepEqual(selectRows({ topIndex: 4_000, count: 15 }, 20), [0, 20]);
});

test("the arrow keys move between the items of a list, and End leaves the app's fields alone", () => {
  const press = (key, target) => {
    const effects = [];
    const items = [0, 1, 2].map((index) => ({ focus: () => effects.push(index) }));
    const currentTarget = { querySelectorAll: () => items, contains: (node) => node !== "field" };
    const event = { key, currentTarget, target: items[target] ?? target, preventDefault: () => effects.push("taken") };
    handleListKey(event, ".item", () => effects.push("end"));
    return effects.join(" ");
  };
  assert.deepEqual([press("ArrowUp", 1), press("ArrowDown", 1)], ["taken 0", "taken 2"]);
  assert.deepEqual([press("ArrowUp", 0), press("ArrowDown", 2)], ["taken 0", "taken 2"]);
  assert.deepEqual([press("ArrowDown", "link"), press("a", 1)], ["", ""]);
  assert.deepEqual([press("End", "link"), press("End", "field")], ["taken end", ""]);
  assert.equal(press("End", { localName: "video" }), "");
});

test("a page loads by itself once for each outermost message, while the user is near it and online", async () => {
  const context = createContext();
  let loadsCount = 0;
  const pager = new Pager(context, "olderMessages", async () => void loadsCount++);
  const counts = [];
  for (const [seq, isNear, state] of [
    [90, false, "connected"],
    [90, true, "connected"],
    [90, true, "connected"],
    [40, true, "connected"],
    [40, true, "connecting"],
    [40, true, "connected"],
  ]) {
    context.client.state = state;
    pager.update(messageAt(seq), isNear);
    await new Promise(setImmediate);
    counts.push(loadsCount);
  }
  assert.deepEqual(counts, [0, 1, 1, 2, 2, 3]);
});

test("a message's row is drawn again only when it gets the name of a user whom it shows", () => {
  for (const [role, fields] of Object.entries({
    sender: { fromUid: "cora" },
    quoted: { reply: { state: "found", fromUid: "cora", messageSeq: 1, text: "a question" } },
    reactor: { reactions: [{ uid: "cora", emoji: "👍" }] },
    revoker: { isRemoved: true, revoker: "cora" },
  })) {
    const context = createContext();
    const names = {};
    context.client.profile = (uid) => ({ name: names[uid] });
    const chat = chatWith([{ ...messageAt(2), ...fields }]);
    const actions = { rowInputs: [], drawToolbar() {}, findOwnReaction() {}, mayJoinReaction() {} };
    const rows = new Rows(context, chat, actions, new Attachments(context, chat));
    const draw = () => rows.draw(chat.messages, undefined, 0)[0];
    const first = draw();
    names.dan = "Dan Wu";
    assert.equal(draw(), first, role);
    names.cora = "Cora Li";
    assert.ok(JSON.stringify(draw()).includes("Cora Li"), role);
  }
});
