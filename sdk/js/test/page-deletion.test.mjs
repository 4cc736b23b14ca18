/** The feature `delete` in a whole element. */
import assert from "node:assert/strict";
import { failWith } from "./chat-world.mjs";
import { addPerson, fillRead, GRANTS, pageTest } from "./page-world.mjs";

const INBOX = { tag: "wukong-inbox", features: "delete" };
const listDeletions = (page) => page.listCalls("set_chat").filter((each) => each.deleted);

async function ask(page) {
  await page.click("Chat actions");
  await page.click("Delete chat");
}

async function deleteChat(page) {
  await ask(page);
  await page.click("Delete chat");
}

pageTest("only the feature offers to delete a chat, and only then does allowAction see it", async (page, world) => {
  addPerson(world, "bob").store("hi");
  const seen = new Set();
  const allowAction = ({ name, uid }) => seen.add(`${name} ${uid}`);
  const isOffered = async (properties) => {
    await page.set(properties);
    await page.click("Chat actions");
    const labels = page.read(".menu button");
    await page.press("Escape");
    return labels.includes("Delete chat");
  };
  await page.open({ ...INBOX, channel: "bob", channelType: 1, features: "search members online voice", allowAction });
  assert.deepEqual([await isOffered(), seen.has("deleteChat bob")], [false, false]);
  assert.deepEqual([await isOffered({ features: "delete" }), seen.has("deleteChat bob")], [true, true]);
  assert.equal(await isOffered({ allowAction: ({ name }) => name !== "deleteChat" }), false);
  await page.grant(GRANTS.filter((name) => name !== "set_chat"));
  assert.equal(await isOffered({ allowAction: null }), false);
});

pageTest(
  "a deletion needs a confirmation, closes the chat, and leaves the focus in the list",
  async (page, world, team) => {
    fillRead(team, 1);
    world.group("other").store("hi");
    await page.open(INBOX);
    await ask(page);
    assert.match(
      page.read(".menu")[0],
      /^Delete this chat for you\? You lose its messages .* next message\. Delete chat/,
    );
    assert.equal(await page.press("Enter", { repeat: true }), true);
    assert.deepEqual(page.read(".clipped", page.focused), ["Cancel"]);
    await page.fire(page.find(".menu .bad"), "click", { detail: 2 });
    await page.click("Cancel");
    assert.deepEqual([listDeletions(page), page.focusedLabel], [[], "Chat actions"]);
    await deleteChat(page);
    assert.deepEqual([listDeletions(page).length, page.element.chat, page.read(".row strong")], [1, null, ["other"]]);
    assert.equal(page.focused, page.find(".row"));
  },
);

pageTest("a chat whose deletion fails returns to the list, with the reason", async (page, world, team) => {
  fillRead(team, 1);
  await page.open(INBOX);
  team.answers.set_chat = () => ({});
  world.answers.set_chat = failWith(403);
  await deleteChat(page);
  assert.deepEqual([page.read(".row strong"), page.read(".problem p")], [["Team"], ["This is not allowed here."]]);
});

pageTest(
  "offline, a chat goes at once with its unsent messages, but not with unseen ones",
  async (page, world, team) => {
    fillRead(team, 1);
    await page.open(INBOX);
    page.client.pause();
    await page.type("unsent");
    await page.press("Enter");
    await ask(page);
    assert.equal(page.read(".details p")[1], "Your unsent messages in this chat are discarded.");
    await page.click("Delete chat");
    assert.deepEqual(page.read(".row, .problem"), []);
    team.store("unseen");
    page.client.resume();
    await world.pass();
    assert.deepEqual([listDeletions(page), team.rows.length, page.read(".row strong")], [[], 2, ["Team"]]);
    assert.deepEqual(page.read(".problem p"), ["The chat was not deleted, because new messages have arrived."]);
  },
);

pageTest("a chat without a list stays open, and says that its deletion waits", async (page, world, team) => {
  fillRead(team, 1);
  await page.open({ features: "delete" });
  page.client.pause();
  await deleteChat(page);
  assert.deepEqual(page.read(".confirmation"), ["The chat will be deleted when you are back online."]);
  page.client.resume();
  await world.pass();
  assert.deepEqual([listDeletions(page).length, page.element.chat], [1, page.chat]);
});
