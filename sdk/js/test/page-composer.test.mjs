/** The message field in a whole element: sending, replies, edits, mentions and files. */
import assert from "node:assert/strict";
import { addPerson, fillRead, pageTest } from "./page-world.mjs";

const decode = ({ payload }) => JSON.parse(Buffer.from(payload, "base64"));
const readField = (page) => page.find("textarea").value;
const createFiles = (...names) => names.map((name) => new File(["text"], name, { type: "text/plain" }));
const upload = async ({ name }) => `https://files.example/${name}`;

/** Lets the pre-send hook refuse each message with the reason 100. */
function refuseMessages(world, team) {
  world.answers.send = ({ messageSeq }) => messageSeq && team.rows.pop() && { reasonCode: 100 };
}

pageTest("Enter sends the text, empties the field and goes to the end", async (page, _, team) => {
  fillRead(team, 20);
  await page.open();
  await page.scroll(".log", 0);
  await page.type("  ");
  await page.press("Enter");
  assert.deepEqual([team.rows.length, page.find(".primary").getAttribute("aria-disabled")], [20, "true"]);
  await page.type("hello");
  assert.equal(page.find(".primary").getAttribute("aria-disabled"), "false");
  assert.deepEqual([await page.press("Enter", { shiftKey: true }), await page.press("Enter")], [false, true]);
  assert.deepEqual([page.screen.at(-1), readField(page), page.read(".outcome")], ["hello", "", ["Sent"]]);
});

pageTest("each chat keeps its draft, and the page gets no key that writes", async (page, world, team) => {
  world.group("other");
  team.store("hi");
  await page.open();
  const keys = [];
  page.element.addEventListener("keydown", ({ key }) => keys.push(key));
  await page.useMenu("hi", "Reply");
  await page.type("draft");
  await page.set({ channel: "other" });
  assert.deepEqual([readField(page), page.read(".subject")], ["", []]);
  await page.set({ channel: "team" });
  assert.deepEqual([readField(page), page.read(".subject")], ["draft", ["Reply to Bob hi"]]);
  page.element.focus();
  await page.settle();
  for (const key of ["a", "Escape", "F2"]) {
    await page.press(key);
  }
  assert.deepEqual([keys, readField(page), page.read(".subject")], [["F2"], "draft", []]);
});

pageTest("a refused reply returns to the field, with the app's text for the reason", async (page, world, team) => {
  team.store("hi");
  await page.open({ texts: { "error.100": "No swearing" } });
  await page.useMenu("hi", "Reply");
  await page.type("darn");
  refuseMessages(world, team);
  await page.click("Send");
  assert.deepEqual([readField(page), page.read(".subject")], ["darn", ["Reply to Bob hi"]]);
  assert.deepEqual(page.read(".problem p"), ["No swearing"]);
  world.answers.send = undefined;
  await page.click("Send");
  assert.deepEqual([page.read(".quote"), page.read(".problem, .subject")], [["Bob hi"], []]);
});

pageTest("with keepFailed, a refused message stays in the chat for a retry", async (page, world, team) => {
  await page.open({ options: { keepFailed: true } });
  refuseMessages(world, team);
  for (const text of ["first", "second"]) {
    await page.type(text);
    await page.press("Enter");
  }
  assert.deepEqual(
    [readField(page), page.read(".problem"), page.read(".meta .icon")],
    ["", [], ["Not sent", "Not sent"]],
  );
  await page.click("Discard");
  const release = world.hold("send");
  await page.click("Retry");
  assert.deepEqual([page.read(".words"), page.read(".meta .icon")], [["first"], ["Sending…"]]);
  await release();
  assert.deepEqual(page.read(".meta .icon"), ["Sent"]);
});

pageTest("Edit moves a refused reply into the field, with its quote and mentions", async (page, world, team) => {
  team.store("hi");
  await page.open({ options: { keepFailed: true } });
  refuseMessages(world, team);
  const { chat } = page.element;
  const mention = { uids: ["bob"] };
  chat.send({ type: 1, content: "@Bob darn", mention }, { replyTo: chat.messages[0] });
  await page.settle();
  await page.click("Edit");
  assert.deepEqual([readField(page), page.read(".subject")], ["@Bob darn", ["Reply to Bob hi"]]);
  assert.deepEqual([page.read(".words"), page.focusedLabel], [["hi"], "Message"]);
  world.answers.send = undefined;
  await page.type("!");
  await page.press("Enter");
  const { content, mention: sent, reply } = decode(team.rows.at(-1));
  assert.deepEqual([content, sent.uids, reply.message_seq], ["@Bob darn!", ["bob"], 1]);
});

pageTest("a correction keeps the user's draft and their unfinished edit", async (page, world, team) => {
  team.store("mine", "ann");
  await page.open({ options: { keepFailed: true } });
  refuseMessages(world, team);
  await page.type("darn");
  await page.press("Enter");
  await page.type("draft");
  await page.useMenu("mine", "Edit");
  await page.type("!");
  await page.useMenu("darn", "Edit");
  assert.deepEqual([readField(page), page.read(".subject")], ["draft\ndarn", []]);
  await page.press("Enter");
  assert.equal(readField(page), "mine!");
});

pageTest("a failed text has no Edit if the app forbids it, or has added fields", async (page, world, team) => {
  await page.open({ options: { keepFailed: true } });
  refuseMessages(world, team);
  page.element.chat.send({ type: 1, content: "order", order: 7 });
  page.element.chat.send("plain");
  await page.settle();
  assert.deepEqual(page.read(".outcome button"), ["Retry", "Discard", "Edit", "Retry", "Discard"]);
  for (const forbidden of ["edit", "discard"]) {
    await page.set({ allowAction: ({ name }) => name !== forbidden });
    assert.ok(!page.read(".outcome button").includes("Edit"));
  }
});

for (const [reason, text] of [
  [100, "No swearing"],
  [25, "You are muted."],
  [101, "Not this"],
  [undefined, "Not this"],
]) {
  pageTest(`an edit that a hook rejects with the reason ${reason} shows "${text}"`, async (page, world, team) => {
    team.store("mine", "ann");
    await page.open({ texts: { "error.100": "No swearing", "error.message_refused": "Not this" } });
    world.answers.edit = () => Promise.reject({ code: 403, message: "no", data: { code: "message_refused", reason } });
    await page.useMenu("mine", "Edit");
    await page.type("!");
    await page.click("Save");
    assert.deepEqual([readField(page), page.read(".problem p")], ["mine!", [text]]);
  });
}

pageTest("Up edits the last own text with its fields, and a failure keeps it", async (page, world, team) => {
  team.store("older", "ann");
  team.store({ type: 1, content: "mine", extra: 7 }, "ann");
  team.store({ type: 1001, content: "no text" }, "ann");
  team.store("theirs");
  await page.open();
  await page.type("");
  await page.press("ArrowUp");
  assert.deepEqual([readField(page), page.focusedLabel], ["mine", "Edit your message"]);
  await page.press("Enter");
  assert.deepEqual([page.listCalls("edit"), readField(page)], [[], ""]);
  world.answers.edit = () => Promise.reject({ code: 403, message: "no", data: { code: "too_late" } });
  await page.press("ArrowUp");
  await page.type("!");
  await page.click("Save");
  assert.deepEqual(decode(page.listCalls("edit")[0]), { type: 1, content: "mine!", extra: 7 });
  assert.deepEqual([readField(page), page.read(".problem p")], ["mine!", ["It is too late to change this message."]]);
});

pageTest("an edit keeps the indentation of code, and can change only that", async (page, _, team) => {
  team.store("  a\n  b", "ann");
  await page.open();
  assert.equal(page.find(".words").textContent, "  a\n  b");
  await page.type("");
  await page.press("ArrowUp");
  page.find("textarea").value = `  ${readField(page)}`;
  await page.type("");
  await page.press("Enter");
  assert.equal(decode(page.listCalls("edit")[0]).content, "    a\n  b");
});

pageTest("Up edits no older message while the last one is unsent", async (page, _, team) => {
  team.store("older", "ann");
  await page.open();
  page.client.pause();
  await page.type("typo");
  await page.press("Enter");
  await page.press("ArrowUp");
  assert.equal(readField(page), "");
});

pageTest("a closed field says why", async (page, _, team) => {
  team.store("hi");
  await page.open();
  for (const [fields, text] of [
    [{ rules: { post: "moderators" } }, /^You cannot write in this chat\.$/],
    [{ muted_until: Math.floor(Date.now() / 1000) + 600 }, /^You are muted until 8:10 AM\.$/],
    [{ disbanded: true }, /^This group was disbanded\.$/],
  ]) {
    await page.changeEntry(team, fields);
    assert.match(page.read(".composer")[0], text);
  }
});

pageTest("an @ suggests recent senders and members, and a pick becomes a mention", async (page, world, team) => {
  for (const uid of ["bob", "cora", "ann"]) {
    team.store("hi", uid);
  }
  world.answers.members = () => ({ uids: ["ann", "bob", "dan", "dan2", "eve"], next: "", count: 5 });
  await page.open();
  const readOptions = () => page.read('[role="option"]');
  await page.type("a@");
  assert.deepEqual(readOptions(), []);
  await page.type(" @");
  assert.deepEqual(readOptions(), ["Cora", "Bob", "Dan dan", "Dan dan2", "eve"]);
  await page.press("ArrowUp");
  assert.deepEqual(page.read(`#${page.focused.getAttribute("aria-activedescendant")}[aria-selected="true"]`), ["eve"]);
  await page.type("Dan");
  await page.press("ArrowDown");
  await page.press("Enter");
  assert.deepEqual([readField(page), readOptions()], ["a@ @Dan ", []]);
  await page.type("@b");
  await page.press("Escape");
  assert.deepEqual(readOptions(), []);
  await page.type("ob");
  await page.press("Enter");
  const { content, mention } = decode(team.rows.at(-1));
  assert.deepEqual([content, mention.uids, page.listCalls("members").length], ["a@ @Dan @Bob", ["dan2", "bob"], 1]);
});

pageTest("an @ inside a word of any script with spaces suggests and mentions nobody", async (page, world, team) => {
  team.store("hi");
  world.answers.members = () => ({ uids: [], next: "", count: 3 });
  await page.open();
  for (const [before, isMention] of [
    ...["josé", "jose\u0301", "иван", "संजू", "ann_"].map((word) => [word, false]),
    ...["你好", "こんにちは", "สวัสดี", "❤️", "(", "hi,"].map((word) => [word, true]),
  ]) {
    await page.type(`${before}@bob`);
    assert.deepEqual(page.read('[role="option"]'), isMention ? ["Bob"] : [], before);
    await page.type(" ");
    await page.press("Enter");
    assert.deepEqual(
      JSON.parse(Buffer.from(team.rows.at(-1).payload, "base64")).mention?.uids,
      isMention ? ["bob"] : undefined,
      before,
    );
  }
});

pageTest("the rules decide on @all, and a chat of two suggests the other", async (page, world, team) => {
  team.store("hi");
  addPerson(world, "cora");
  world.answers.members = () => ({ uids: [], next: "", count: 3 });
  await page.open();
  await page.type("@");
  assert.deepEqual(page.read('[role="option"]'), ["Bob", "all"]);
  await page.changeEntry(team, { rules: { mention_all: "moderators" } });
  assert.deepEqual(page.read('[role="option"]'), ["Bob"]);
  await page.changeEntry(team, { role: "moderator" });
  assert.deepEqual(page.read('[role="option"]'), ["Bob", "all"]);
  await page.set({ channel: "cora", channelType: 1 });
  await page.type("@");
  await page.fire(page.find('[role="option"]'), "click");
  assert.equal(readField(page), "@Cora ");
});

pageTest("files are picked, dropped and pasted, up to ten", async (page) => {
  await page.open({ options: { upload } });
  const paste = (types, name) =>
    page.fire(page.find("textarea"), "paste", { clipboardData: { types, files: createFiles(name) } });
  const drag = (type, types, files) => page.fire(page.find(".conversation"), type, { dataTransfer: { types, files } });
  page.find(".attach input").files = createFiles("picked");
  await page.fire(page.find(".attach input"), "change");
  assert.deepEqual([await drag("dragover", ["Files"]), await drag("dragover", ["text/plain"])], [true, false]);
  assert.deepEqual(
    [await paste(["text/plain", "text/html"], "copy"), await paste(["text/html"], "pasted")],
    [false, true],
  );
  await drag("drop", ["Files"], createFiles(..."12345678"));
  assert.deepEqual([page.read(".files li"), page.read(".confirmation")], [["picked", "pasted", ..."12345678"], []]);
  await page.click("Remove pasted");
  await drag("drop", ["Files"], createFiles(..."ab"));
  assert.deepEqual(page.read(".files li"), ["picked", ..."12345678a"]);
  assert.deepEqual(page.read(".confirmation"), ["Send up to 10 files at once."]);
});

pageTest("a file goes before its text, and is the reply only without one", async (page, world, team) => {
  team.store("hi");
  team.store("mine", "ann");
  await page.open({ options: { upload } });
  for (const text of ["look", ""]) {
    await page.useMenu("hi", "Reply");
    await page.fire(page.find(".conversation"), "drop", { dataTransfer: { files: createFiles("a.txt") } });
    await page.type(text);
    await page.press("Enter");
    await world.pass();
  }
  const describe = ({ name, content, reply }) => `${name ?? content}${reply ? " replies" : ""}`;
  assert.deepEqual(team.rows.slice(2).map(decode).map(describe), ["a.txt", "look replies", "a.txt replies"]);
  await page.useMenu("mine", "Edit");
  assert.deepEqual(page.read(".attach"), []);
});

pageTest("a client without uploads takes no files", async (page) => {
  await page.open();
  const isTaken = await page.fire(page.find(".conversation"), "drop", { dataTransfer: { files: createFiles("a") } });
  assert.deepEqual([isTaken, page.read(".attach, .files")], [false, []]);
});

pageTest("the button for files follows what the server announces", async (page, world) => {
  await page.open();
  const counts = [];
  for (const can_upload of [true, false]) {
    await world.whileDisconnected(() => {
      world.files = { url: "https://chat.example/wukong-files/", max_bytes: 100, can_upload };
    });
    counts.push(page.findAll(".attach").length);
  }
  assert.deepEqual(counts, [1, 0]);
});
