/** Drafts in the option `storage`: what a new page shows, and when they are removed. */
import assert from "node:assert/strict";
import { errorCode, GROUP, WukongClient } from "../src/wukong-client.js";
import { failWith } from "./chat-world.mjs";
import { setGlobal } from "./exact-clock.mjs";
import { document } from "./page-window.mjs";
import { addPerson, pageTest } from "./page-world.mjs";

const KICKED = 12;
const decode = ({ payload }) => JSON.parse(Buffer.from(payload, "base64"));
const readField = (page) => page.find("textarea").value;
const toKey = (id, uid = "ann") => `wukong-draft:${JSON.stringify([uid, id, GROUP])}`;
const listKeys = (world) => [...world.values.keys()].filter((key) => key.startsWith("wukong-draft:"));
const listSaved = (world) => listKeys(world).map((key) => JSON.parse(world.values.get(key)).content);

function pasteFile(page) {
  const clipboardData = { files: [new File(["a"], "a.txt")], types: ["Files"] };
  return page.fire(page.find("textarea"), "paste", { clipboardData });
}

function createWebStorage({ values }) {
  return {
    get length() {
      return values.size;
    },
    key: (index) => [...values.keys()][index],
    getItem: (key) => values.get(key) ?? null,
    setItem: (key, value) => void values.set(key, value),
    removeItem: (key) => void values.delete(key),
  };
}

/** Returns a storage whose method answers for drafts only after `release`. isLate: it also takes effect only then. */
function holdStorage(world, method, isLate = false) {
  const { storage } = world;
  const run = storage[method];
  const released = new Promise((resolve) => Object.assign(storage, { release: resolve }));
  storage[method] = async (key = "wukong-draft:", value = undefined) => {
    const result = isLate && key.startsWith("wukong-draft:") ? released.then(() => run(key, value)) : run(key, value);
    await (key.startsWith("wukong-draft:") && released);
    return result;
  };
  return storage;
}

/** Adds an element with a client of its own, as a further tab has. */
function openTab(page, world, options, properties) {
  return page.open({ options: { storage: world.storage, storageBytes: 0, ...options }, ...properties });
}

async function leave(world) {
  document.body.replaceChildren();
  await world.stop();
}

async function reload(page, world, ...settings) {
  await leave(world);
  await openTab(page, world, ...settings);
}

/** Defines a test whose page has the saved draft "secret" in the group "team". */
function draftTest(title, body) {
  pageTest(title, async (page, world, team, context) => {
    team.store("hi");
    world.group("other").isListed = false;
    await openTab(page, world);
    await page.type("secret");
    assert.deepEqual(listSaved(world), ["secret"]);
    await body(page, world, team, context);
  });
}

for (const [kind, tag, createStorage] of [
  ["an asynchronous", "wukong-chat", (world) => world.storage],
  ["a synchronous", "wukong-inbox", createWebStorage],
]) {
  pageTest(`${kind} storage keeps the text and mentions of ${tag} until they are sent`, async (page, world, team) => {
    const open = () => reload(page, world, { storage: createStorage(world) }, { tag });
    team.store("hi", "dan");
    team.store("hi", "dan2");
    await open();
    await page.type(" 好 @Dan");
    await page.press("Enter");
    await open();
    assert.equal(readField(page), " 好 @Dan ");
    await page.click("Send");
    assert.deepEqual(decode(team.rows.at(-1)).mention.ranges, [{ uid: "dan2", offset: 2, length: 4 }]);
    await open();
    assert.deepEqual([readField(page), listKeys(world)], ["", []]);
  });
}

draftTest("each user and each chat has a draft of its own", async (page, world) => {
  addPerson(world, "bob");
  await page.set({ channel: "bob", channelType: 1 });
  await page.type("for Bob");
  await reload(page, world, { uid: "cora" });
  assert.equal(readField(page), "");
  await page.type("by Cora");
  await page.client.logout();
  assert.deepEqual(listSaved(world), ["secret", "for Bob"]);
  await reload(page, world, {}, { channel: "bob", channelType: 1 });
  assert.equal(readField(page), "for Bob");
});

pageTest("a text that is rejected after a reload returns to the field of its chat", async (page, world, team) => {
  world.group("other");
  const release = world.hold("send");
  const held = world.answers.send;
  world.answers.send = ({ messageSeq }) => messageSeq && team.rows.pop() && held({ reasonCode: 100 });
  await openTab(page, world);
  await page.type("darn");
  await page.press("Enter");
  await leave(world);
  await openTab(page, world, {}, { channel: "other" });
  const second = Object.assign(document.createElement("wukong-chat"), { client: page.client });
  document.body.append(second);
  await release();
  second.remove();
  assert.equal(world.errors.splice(0).length, 1);
  await reload(page, world);
  assert.equal(readField(page), "darn");
});

pageTest("edits, quotes and attachments are not saved", async (page, world, team) => {
  team.store("theirs");
  team.store("mine", "ann");
  await openTab(page, world, { upload: () => "https://files.example/a" });
  await page.useMenu("theirs", "Reply");
  await page.type("new");
  await pasteFile(page);
  assert.match(page.read(".composer")[0], /a\.txt/);
  await page.useMenu("mine", "Edit");
  await page.type(" edited");
  assert.doesNotMatch(world.storedText, /theirs|mine|a\.txt/);
  await reload(page, world);
  assert.deepEqual([readField(page), page.read(".subject")], ["new", []]);
});

pageTest("a pasted download key is not saved, and the mentions after it stay", async (page, world, team) => {
  const url = `https://files.example/wukong-files/wkfile${"a".repeat(36)}/a.png`;
  team.store("hi");
  await openTab(page, world);
  await page.type(`${url}?key=private @B`);
  await page.press("Enter");
  const { content, mention } = JSON.parse(world.values.get(toKey("team")));
  assert.deepEqual([content, mention.ranges[0].offset], [`${url} @Bob `, url.length + 1]);
});

draftTest("a stop keeps a draft for the next start, and emptying the field removes it", async (page, world) => {
  page.client.stop();
  page.client.start();
  await world.pass();
  assert.equal(readField(page), "secret");
  page.find("textarea").value = "";
  await page.type("");
  assert.deepEqual(listKeys(world), []);
});

pageTest("without a storage, a draft ends with the client", async (page, world) => {
  await page.open({ options: { storage: null } });
  await page.type("secret");
  page.client.stop();
  page.client.start();
  await world.pass();
  assert.equal(readField(page), "");
});

draftTest("a message that waits in the outbox is no draft, and one that fails is again", async (page, world, team) => {
  const release = world.hold("send");
  await page.click("Send");
  assert.deepEqual(listKeys(world), []);
  await release();
  world.answers.send = ({ messageSeq }) => messageSeq && team.rows.pop() && { reasonCode: 100 };
  await page.type("refused");
  await page.click("Send");
  await reload(page, world);
  assert.equal(readField(page), "refused");
});

draftTest("between tabs the last write wins, and a tab that only shows a draft writes nothing", async (page, world) => {
  // happy-dom cannot draw an element while another one has the focus.
  const switchTo = (element) => {
    document.body.replaceChildren(element);
    page.element = element;
    return page.settle();
  };
  const first = page.element;
  first.remove();
  await openTab(page, world);
  const second = page.element;
  await page.type(" of two");
  await switchTo(first);
  await page.type(" of one");
  assert.deepEqual(listSaved(world), ["secret of one"]);
  await page.click("Send");
  await switchTo(second);
  assert.equal(readField(page), "secret of two");
  await reload(page, world);
  assert.equal(readField(page), "");
});

pageTest("sending only a file leaves the draft of another tab alone", async (page, world, team) => {
  await openTab(page, world, { upload: () => "https://files.example/a" });
  world.values.set(toKey("team"), JSON.stringify({ content: "elsewhere", savedAtMs: 1 }));
  await pasteFile(page);
  await page.click("Send");
  assert.deepEqual([team.rows.length, listSaved(world)], [1, ["elsewhere"]]);
});

// -- slow and broken storages

draftTest("what the user types before a draft has loaded follows it", async (page, world) => {
  const storage = holdStorage(world, "getItem");
  await leave(world);
  page.client = new WukongClient({ url: "ws://test", uid: "ann", WebSocket: world.socketClass, storage });
  world.clients.push(page.client);
  page.client.start();
  document.body.append(page.element);
  await page.set({ client: page.client });
  await page.type("early");
  assert.deepEqual(listSaved(world), ["secret"]);
  storage.release();
  await page.settle();
  assert.deepEqual([readField(page), listSaved(world)], ["secret\nearly", ["secret\nearly"]]);
});

draftTest("a draft loads when the backend has named the user", async (page, world) => {
  let logIn;
  const session = new Promise((resolve) => {
    logIn = () => resolve({ url: "ws://test", uid: "ann", calls: ["sync", "history"] });
  });
  const backend = async (name, body) => (name === "session" ? session : world.answer(name, body));
  await reload(page, world, { backend, url: undefined, uid: undefined });
  await page.type("early");
  assert.deepEqual([readField(page), listSaved(world)], ["early", ["secret"]]);
  logIn();
  await page.settle();
  assert.deepEqual([readField(page), listSaved(world)], ["secret\nearly", ["secret\nearly"]]);
});

for (const ending of ["is hidden", "stops its client"]) {
  pageTest(`a page that ${ending} writes the last keystroke without waiting`, async (page, world, _, context) => {
    const listeners = [];
    setGlobal(context, "addEventListener", (name, listener) => name === "visibilitychange" && listeners.push(listener));
    Object.defineProperty(document, "visibilityState", { value: "hidden", configurable: true });
    context.after(() => delete document.visibilityState);
    await openTab(page, world, { storage: holdStorage(world, "setItem") });
    await page.type("a");
    await page.type("b");
    assert.deepEqual(listSaved(world), ["a"]);
    (ending === "is hidden" ? listeners[0] : () => page.client.stop())();
    await world.pass(0);
    assert.deepEqual(listSaved(world), ["ab"]);
  });
}

pageTest("a full storage is reported once, and gets the draft when it has room", async (page, world) => {
  const { storage } = world;
  const { setItem } = storage;
  const codes = [];
  storage.setItem = () => Promise.reject(new Error("full"));
  await openTab(page, world, { storage });
  page.client.on("error", (error) => codes.push(errorCode(error)));
  await page.type("a");
  await page.type("b");
  assert.deepEqual([readField(page), codes, world.errors.splice(0)], ["ab", ["storage_failed"], ["full"]]);
  storage.setItem = setItem;
  await page.type("c");
  assert.deepEqual(listSaved(world), ["abc"]);
});

pageTest("damaged values are ignored", async (page, world) => {
  const mention = { uids: ["bob"], ranges: [null, { uid: "bob", offset: 7, length: -1 }] };
  const texts = ["{", "null", '{"content":7,"savedAtMs":1}', JSON.stringify({ content: "@x", savedAtMs: 1, mention })];
  world.values.set('wukong-draft:["ann",', texts.at(-1));
  for (const [index, text] of texts.entries()) {
    world.group(`${index}`);
    world.values.set(toKey(`${index}`), text);
  }
  await openTab(page, world);
  const shown = [];
  for (const index of texts.keys()) {
    await page.set({ channel: `${index}` });
    shown.push(readField(page));
  }
  assert.deepEqual(shown, ["", "", "", "@x"]);
});

pageTest("the storage keeps a user's newest 100 drafts, of up to 50,000 characters", async (page, world) => {
  for (let index = 0; index < 100; index++) {
    world.values.set(toKey(`${index}`), JSON.stringify({ content: "old", savedAtMs: 100 - index }));
  }
  await openTab(page, world);
  await page.type("a".repeat(50_000));
  const isSaved = (id) => world.values.has(toKey(id));
  assert.deepEqual([listKeys(world).length, isSaved("team"), isSaved("99")], [100, true, false]);
  await page.type("a");
  assert.deepEqual([readField(page).length, isSaved("team")], [50_001, false]);
});

// -- chats that end

const CHAT_ENDINGS = {
  "the user deletes it": (page) => void page.chat.delete(),
  "another device deletes it": (_, __, team) => Object.assign(team, { isListed: false }).hint("chat_changed"),
  "it is disbanded": (page, _, team) => page.changeEntry(team, { disbanded: true }),
  "the user may no longer read it": async (_, world) => {
    world.answers.history = world.answers.changes = () =>
      Promise.reject({ code: 403, message: "no member", data: { code: "channel_not_accessible" } });
    await world.whileDisconnected();
    assert.ok(world.errors.splice(0).length > 0);
  },
};

for (const [cause, end] of Object.entries(CHAT_ENDINGS)) {
  draftTest(`a chat loses its draft when ${cause}`, async (page, world, team) => {
    await end(page, world, team);
    await world.pass();
    assert.deepEqual(listKeys(world), []);
    world.answers = {};
    team.isListed = true;
    await page.changeEntry(team, { disbanded: false, members: 4 });
    assert.equal(readField(page), "");
  });
}

draftTest("a chat keeps its draft if a proxy refuses a read with status 403", async (page, world, team) => {
  const before = [readField(page), listKeys(world)];
  world.answers.history = world.answers.changes = failWith(403);
  await world.whileDisconnected();
  assert.ok(world.errors.splice(0).length > 0);
  world.answers = {};
  await page.changeEntry(team, { members: 4 });
  assert.deepEqual([readField(page), listKeys(world)], before);
  assert.notEqual(readField(page), "");
});

draftTest("a chat that has never been in the list loses its draft when the user deletes it", async (page, world) => {
  await page.set({ channel: "other" });
  await page.type("first words");
  await Promise.all([page.element.chat.delete(), world.pass()]);
  assert.deepEqual([readField(page), listSaved(world)], ["", ["secret"]]);
});

draftTest("a message that fails because its chat has ended is not saved", async (page, world, team) => {
  const refusals = [];
  world.answers.send = () => new Promise((resolve) => refusals.push(() => resolve({ reasonCode: 24 })));
  await page.click("Send");
  team.rows.pop();
  Object.assign(team.state, { disbanded: true });
  team.hint("chat_changed");
  await page.settle();
  refusals.at(-1)();
  await page.settle();
  assert.deepEqual([page.read(".problem p").length, listKeys(world)], [1, []]);
});

draftTest("a chat keeps its draft if its deletion fails", async (page, world, team) => {
  team.answers.set_chat = () => ({});
  world.answers.set_chat = failWith(400);
  await Promise.all([assert.rejects(page.chat.delete()), world.pass()]);
  assert.deepEqual([readField(page), listSaved(world)], ["secret", ["secret"]]);
});

draftTest("a page without elements removes the draft of a chat that has left the list", async (page, world, team) => {
  await page.set({ channel: "other" });
  await page.type("first words");
  await leave(world);
  team.isListed = false;
  await world.start({ storage: world.storage, storageBytes: 0 });
  assert.deepEqual(listSaved(world), ["first words"]);
});

draftTest("a chat beyond the limit of the list keeps its draft until it is deleted", async (page, world, team) => {
  await leave(world);
  world.group("newer").store("hi");
  const { chat } = await world.start({ storage: world.storage, chatCount: 1 });
  assert.deepEqual([chat.isListed, listSaved(world)], [false, ["secret"]]);
  team.isListed = false;
  await reload(page, world, { chatCount: 1 });
  assert.deepEqual([readField(page), listSaved(world)], ["", []]);
});

// -- logins that end

for (const [cause, removeCopy] of Object.entries({
  "a proxy refuses the list": async (world, { client }) => {
    world.answers.sync = failWith(403);
    await client.refresh();
    delete world.answers.sync;
  },
  "the storage is full": async (world, { client }, storage) => {
    const { setItem } = storage;
    storage.setItem = () => Promise.reject(new Error("full"));
    await client.refresh();
    await world.pass();
    storage.setItem = setItem;
  },
})) {
  draftTest(`drafts stay if one of two tabs removes the stored chats because ${cause}`, async (_, world, team) => {
    const { storage } = world;
    const failing = await world.start({ storage });
    const other = await world.start({ storage: world.storage });
    other.client.pause();
    await world.pass();
    await removeCopy(world, failing, storage);
    assert.ok(world.errors.splice(0).length > 0);
    assert.deepEqual([...world.values.keys()], [toKey("team")]);
    other.client.resume();
    team.store("news");
    await world.pass();
    assert.deepEqual(listSaved(world), ["secret"]);
    assert.match(world.storedText, /news/);
  });
}

const LOGIN_ENDINGS = {
  "a logout": ({ client }) => client.logout(),
  "a logout before the start": (_, { storage }) => new WukongClient({ url: "ws://test", uid: "ann", storage }).logout(),
  "a logout by the server": (_, world) => world.notify("disconnect", { reasonCode: KICKED, reason: "" }),
  "a ban": (_, world) => world.notify("disconnect", { reasonCode: KICKED, reason: "banned" }),
  "an expired login": async (_, world) => {
    await world.start({ storage: world.storage, token: () => null });
    assert.deepEqual(world.errors.splice(0), ["the login has expired"]);
  },
  "the server's refusal of the list": async ({ client }, world) => {
    world.answers.sync = () => Promise.reject({ code: 403, message: "refused", data: { code: "not_granted" } });
    await client.refresh();
    assert.deepEqual(world.errors.splice(0), ["refused"]);
  },
  "a new installation": (_, world) => world.whileDisconnected(() => Object.assign(world, { installation: "second" })),
};

for (const [cause, end] of Object.entries(LOGIN_ENDINGS)) {
  draftTest(`${cause} on a page without elements removes the drafts`, async (_, world) => {
    await leave(world);
    await end(await world.start({ storage: world.storage, storageBytes: 0 }), world);
    await world.pass();
    assert.deepEqual(listKeys(world), []);
  });
}

draftTest("a logout removes the drafts without waiting for the list of keys", async (page, world) => {
  const { storage } = world;
  await reload(page, world, { storage }, { channel: "other" });
  storage.getAllKeys = () => new Promise(() => {});
  void page.client.logout();
  await world.pass(0);
  assert.deepEqual(listKeys(world), []);
});

const INTERRUPTIONS = {
  "a logout and a new start": ({ client }) => [client.logout(), client.start()],
  "a ban": LOGIN_ENDINGS["a ban"],
  "the deletion of its chat": ({ chat }) => chat.delete(),
};

for (const [cause, interrupt] of Object.entries(INTERRUPTIONS)) {
  draftTest(`a draft that is being read during ${cause} does not return`, async (page, world) => {
    const { storage } = world;
    await reload(page, world, { storage }, { channel: "other" });
    const held = holdStorage(world, "getItem");
    storage.getItem = held.getItem;
    await page.set({ channel: "team" });
    interrupt(page, world);
    await page.settle();
    held.release();
    await world.pass();
    assert.deepEqual([readField(page), listKeys(world)], ["", []]);
  });
}

pageTest("a late write brings no draft back after a logout in another tab", async (page, world) => {
  const storage = holdStorage(world, "setItem", true);
  const other = await world.start({ storage, storageBytes: 0 });
  await openTab(page, world, { storage });
  await page.type("a");
  await page.type("b");
  await other.client.logout();
  await page.settle();
  storage.release();
  await world.pass();
  assert.deepEqual([listKeys(world), world.errors.splice(0)], [[], ["logged out in another tab"]]);
});
