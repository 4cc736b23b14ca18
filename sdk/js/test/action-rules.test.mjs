/** Which actions the elements' menus offer. */
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  listChatActions,
  listMemberActions,
  listMessageActions,
  listReactions,
  listUnblockable,
  mayJoinReaction,
} from "../src/elements/action-rules.js";
import { MessageActions } from "../src/elements/messages/actions.js";
import { chatTest } from "./chat-world.mjs";
import { setGlobal } from "./exact-clock.mjs";
import { messageAt } from "./shown-chat.mjs";

const READ_CALLS = ["sync", "history", "messages", "blocked"];
const CHANGE_CALLS = ["unread", "set_chat", "react", "edit", "recall", "pin", "unpin", "report", "block", "unblock"];
const ABILITIES = { mayWrite: true, mayEdit: false, canCopy: true };

/** Opens the group in an inbox, with a message of Bob and one of the user. */
async function open(world, team) {
  team.store("of bob");
  team.store("mine", "ann");
  const { client, chat } = await world.start({ isOpen: true });
  const context = { client, host: {}, notices: { isBanned: false }, choose: () => {} };
  const grant = (calls) => {
    world.pushEvent("message_updates.ready", { enabled: true, calls: [...READ_CALLS, ...calls] });
    return world.pass();
  };
  await grant(CHANGE_CALLS);
  const offer = (index, abilities) =>
    listMessageActions(context, chat, chat.messages.at(index), { ...ABILITIES, ...abilities }).join(" ");
  return { client, chat, context, grant, offer };
}

chatTest("a message's menu depends on its sender, its pin and the message field", async (world, team) => {
  const { offer } = await open(world, team);
  assert.equal(offer(0), "react reply copy pin report block");
  assert.equal(offer(1, { mayEdit: true }), "react reply copy edit pin recall");
  assert.equal(offer(1, { mayWrite: false, canCopy: false }), "react pin recall");
  team.pin(team.rows[0]);
  team.post({ type: 1001 }, "");
  await world.pass();
  assert.equal(offer(0), "react reply copy unpin report block");
  assert.equal(offer(2), "react reply pin");
});

chatTest("a message that is not stored can only be copied and discarded", async (world, team) => {
  const { chat, offer } = await open(world, team);
  const sent = chat.send("on its way");
  assert.equal(offer(-1), "copy discard");
  await world.pass();
  await sent;
});

chatTest("each item needs its own call", async (world, team) => {
  const { context, chat, grant, offer } = await open(world, team);
  const listAll = () => [
    ...new Set([...offer(0).split(" "), ...offer(1).split(" "), ...listChatActions(context, chat)]),
  ];
  const needs = { unread: "markUnread", set_chat: "mute pinChat", react: "react", recall: "recall", pin: "pin" };
  for (const [call, names] of Object.entries({ ...needs, report: "report", block: "block", unpin: "" })) {
    await grant([call]);
    const added = listAll().filter((name) => name !== "reply" && name !== "copy");
    assert.equal(added.join(" "), names);
  }
});

chatTest("a mute, a ban and the chat's rules remove the changes that they forbid", async (world, team) => {
  const { client, context, offer } = await open(world, team);
  const change = async (state) => {
    Object.assign(team.state, state);
    await Promise.all([client.refresh(), world.pass()]);
  };
  await change({ rules: { pin: "moderators" } });
  assert.equal(offer(1), "react reply copy recall");
  await change({ rules: undefined, muted_until: Math.floor(Date.now() / 1000) + 600 });
  assert.equal(offer(1), "reply copy recall");
  await change({ muted_until: undefined });
  context.notices.isBanned = true;
  assert.equal(offer(1), "reply copy");
});

chatTest(
  "a chat's menu offers the opposite of each switch, and the list's items only in an inbox",
  async (world, team) => {
    const { client, context, chat } = await open(world, team);
    assert.deepEqual(listChatActions(context, chat), ["markUnread", "mute", "pinChat"]);
    await Promise.all([chat.setMuted(true), chat.setPinned(true), world.pass()]);
    assert.deepEqual(listChatActions(context, chat), ["markUnread", "unmute", "unpinChat"]);
    assert.deepEqual(listChatActions({ ...context, choose: undefined }, chat), ["unmute"]);
    assert.deepEqual(listChatActions(context, client.chat("bob")), ["block"]);
    assert.deepEqual(listChatActions(context, client.chat("ann")), []);
  },
);

chatTest("a blocked user can be unblocked in their chat, in a group's menu and as a member", async (world, team) => {
  world.blocked = ["cora", "dan"];
  const { client, context, chat } = await open(world, team);
  assert.deepEqual(listChatActions(context, client.chat("cora")), ["unblock"]);
  assert.equal(listChatActions(context, chat).at(-1), "blockedUsers");
  assert.deepEqual(listMemberActions(context, chat, "cora"), ["openChat", "unblock"]);
  assert.deepEqual(listMemberActions({ ...context, choose: undefined }, chat, "bob"), ["block"]);
  assert.deepEqual(listMemberActions(context, chat, "ann"), []);
  context.host.allowAction = ({ uid }) => uid !== "cora";
  assert.deepEqual(listUnblockable(context, chat), ["dan"]);
  context.host.allowAction = ({ name }) => name !== "unblock";
  assert.equal(listChatActions(context, chat).at(-1), "pinChat");
});

chatTest("one rule of the app keeps a user from being blocked in every menu", async (world, team) => {
  const { client, context, chat, offer } = await open(world, team);
  context.host.allowAction = ({ name, uid }) => !(name === "block" && uid === "bob");
  assert.equal(offer(0), "react reply copy pin report");
  assert.deepEqual(listChatActions(context, client.chat("bob")), []);
  assert.deepEqual(listMemberActions(context, chat, "bob"), ["openChat"]);
  assert.deepEqual(listMemberActions(context, chat, "cora"), ["openChat", "block"]);
  context.host.allowAction = (action) => action.chat === chat && action.message.text === "mine";
  assert.deepEqual([offer(0), offer(1)], ["", "react reply copy pin recall"]);
});

chatTest("a rule of the app that throws removes the item, and is reported", async (world, team, testContext) => {
  const { context, chat } = await open(world, team);
  const reported = [];
  setGlobal(testContext, "reportError", (error) => reported.push(error));
  context.host.allowAction = ({ name, message }) => name === "openChat" || message.text;
  assert.deepEqual(listMemberActions(context, chat, "bob"), ["openChat"]);
  assert.equal(reported.length, 1);
});

chatTest("the app's reactions replace the usual ones, also below a message", async (world, team) => {
  const { context, chat, offer } = await open(world, team);
  const mayJoin = (emoji) => mayJoinReaction(context, chat, chat.messages[0], emoji);
  assert.deepEqual([listReactions(context).length, mayJoin("💩")], [6, true]);
  context.host.reactions = ["✅", "", "❓", "✅", null];
  assert.deepEqual([listReactions(context), mayJoin("❓"), mayJoin("💩")], [["✅", "❓"], true, false]);
  context.host.reactions = Array.from({ length: 1_000 }, (_, index) => `${index}`);
  assert.equal(listReactions(context).length, 48);
  context.host.reactions = [];
  assert.equal(offer(1), "reply copy pin recall");
  context.host = { allowAction: ({ name }) => name !== "react" };
  assert.deepEqual([offer(1), mayJoin("👍")], ["reply copy pin recall", false]);
});

test("choosing the user's own reaction takes it back, and choosing another one replaces it", () => {
  const sent = [];
  const actions = new MessageActions({ client: { uid: "ann" } }, { react: (_, emoji) => sent.push(emoji) });
  const reactions = [
    { uid: "bob", emoji: "🎉" },
    { uid: "ann", emoji: "👍" },
  ];
  for (const emoji of ["👍", "🎉", "😂"]) {
    actions.toggleReaction({ ...messageAt(1), reactions }, emoji);
  }
  assert.deepEqual(sent, ["", "🎉", "😂"]);
});
