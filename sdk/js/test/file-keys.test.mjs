/** The keys of private files: when a chat asks for them, and what its messages show meanwhile. */
import assert from "node:assert/strict";
import { resolveObjectURL } from "node:buffer";
import { GROUP } from "../src/wukong-client.js";
import { chatTest, failWith, quoteOf } from "./chat-world.mjs";
import { HOUR_MS, makePrivate, pictureOf, urlOf } from "./keys-world.mjs";
import { recordRequests, storedIn } from "./outbox-world.mjs";

const range = (count, first = 1) => Array.from({ length: count }, (_, index) => first + index);
const showOf = ({ image }) => image.keyState ?? image.url;
const shownIn = (chat) => chat.messages.filter((each) => each.image).map(showOf);

/** Defines a test whose chat is open, and has the picture 1 with its key. */
function keysTest(title, body) {
  chatTest(title, async (world, team, context) => {
    const server = makePrivate(world);
    const picture = team.store(pictureOf(1));
    const device = await world.start({ isOpen: true, storage: world.storage, quoteCopy: true });
    assert.deepEqual(shownIn(device.chat), [urlOf(1, "first")]);
    world.calls = [];
    /** Lets the client's timers run for this long, while its pings get their answers. */
    const wait = async (durationMs) => {
      for (let leftMs = durationMs; leftMs > 0; leftMs -= 4_000) {
        context.mock.timers.tick(4_000);
        await world.pass(0);
      }
    };
    await body({ world, team, context, server, picture, wait, ...device });
  });
}

// -- calls

chatTest("a list asks for no keys, and pictures with covers share their calls", async (world, team) => {
  const server = makePrivate(world);
  for (const number of range(200, 1_000)) {
    world.group(`other-${number}`).store(pictureOf(number));
  }
  for (const number of range(50)) {
    team.store(pictureOf(number, { cover: urlOf(number + 100) }));
  }
  world.group("words").store("no file");
  const { client, chat } = await world.start({ storage: world.storage, listens: true });
  client.chat("words", GROUP).subscribe(() => {});
  assert.ok(client.chats.every((each) => each.messages.concat(each.lastMessage).every((one) => !one.image?.url)));
  await world.pass();
  const waiting = { url: "", cover: "", keyState: "loading", isStored: true, name: "a.png", size: 0 };
  assert.deepEqual([server.counts, chat.lastMessage.image], [[], { ...waiting, width: 0, height: 0 }]);

  const close = chat.subscribe(() => {});
  await world.pass();
  assert.deepEqual(server.counts, [40]);
  await chat.loadOlder();
  await chat.loadOlder();
  await world.pass();
  assert.deepEqual(
    chat.messages.map(({ image }) => [image.url, image.isCoverStored && image.cover]),
    range(50).map((number) => [urlOf(number, "first"), urlOf(number + 100, "first")]),
  );
  close();
  await world.pass();
  chat.subscribe(() => {});
  await world.whileDisconnected();
  assert.deepEqual([server.counts, showOf(chat.lastMessage)], [[40, 60], urlOf(50, "first")]);
  assert.doesNotMatch(world.storedText, /key=|keyState/);
});

chatTest("the mode link needs no call", async (world, team) => {
  const server = makePrivate(world);
  team.store(pictureOf(1));
  server.setAccess("link");
  const { chat } = await world.start({ isOpen: true });
  assert.deepEqual([shownIn(chat), chat.fileUrl(urlOf(1, "theirs"))], [[urlOf(1)], urlOf(1)]);
  assert.equal(await chat.renewFileUrl(urlOf(1)), false);
  assert.deepEqual(server.counts, []);
});

chatTest("pins, quotes, older pages, hits and reports have keys", async (world, team) => {
  makePrivate(world);
  const [pinned, quoted, hit, reported] = range(6).map((number) => team.store(pictureOf(number)));
  team.fill(60);
  team.pin(pinned);
  team.store(quoteOf(quoted));
  world.answers.search = () => ({ messages: [hit], next: "" });
  world.answers.reports = () => ({ reports: [{ message: reported }] });
  const { client, chat } = await world.start({ isOpen: true });
  const shown = [
    chat.pins[0],
    chat.lastMessage.reply,
    (await client.search("a")).messages[0],
    (await chat.reportedMessages()).reports[0].message,
    ...(await chat.fetchMessages([5])),
  ];
  await chat.loadOlder();
  await world.pass();
  assert.deepEqual(
    [...shown, chat.messages[5]].map(showOf),
    range(6).map((number) => urlOf(number, "first")),
  );
});

keysTest("a key goes only to this server", async ({ world, team, chat }) => {
  const foreign = urlOf(1, "theirs").replace("im.example.com", "evil.test");
  team.post({ type: 2, url: foreign, cover: "https://evil.test/pixel" });
  await world.pass();
  const { url, cover, isCoverStored } = chat.lastMessage.image;
  assert.deepEqual([url, cover, isCoverStored], [urlOf(1, "first"), "https://evil.test/pixel", undefined]);
  assert.equal(chat.fileUrl(`${foreign}&download&a=b#t=3`), `${urlOf(1, "first")}&download#t=3`);
  assert.equal(chat.fileUrl("https://evil.test/a?key=b"), "https://evil.test/a?key=b");
});

keysTest("fileUrl replaces only the messages that name its file", async ({ world, team, chat, server }) => {
  team.post({ type: 100, order: { photos: [urlOf(2)] } });
  await world.pass();
  const before = chat.messages;
  assert.deepEqual([server.counts, chat.fileUrl(urlOf(2))], [[], ""]);
  await world.pass();
  assert.equal(chat.fileUrl(urlOf(2)), urlOf(2, "first"));
  assert.deepEqual(
    chat.messages.map((each, index) => each === before[index]),
    [true, false],
  );
});

keysTest(
  "a flood of URLs costs 20 calls, and leaves room for pictures",
  async ({ world, team, chat, server, wait }) => {
    const close = chat.subscribe(() => range(5_000, 1_000).map((number) => chat.fileUrl(urlOf(number))));
    await wait(120_000);
    team.post(pictureOf(2));
    await world.pass();
    assert.deepEqual([server.counts, showOf(chat.lastMessage)], [[...Array(20).fill(100), 1], urlOf(2, "first")]);
    close();
    team.post({ type: 100, url: urlOf(3) });
    await wait(120_000);
    chat.fileUrl(urlOf(3));
    await world.pass();
    assert.equal(chat.fileUrl(urlOf(3)), urlOf(3, "first"));
  },
);

keysTest("a failed call is repeated with growing delays, and reported once", async (tools) => {
  const { world, team, chat, server, wait } = tools;
  world.answers.file_urls = failWith(503);
  team.post(pictureOf(2));
  await wait(600_000);
  assert.ok(server.counts.length > 10 && server.counts.length < 25, `${server.counts.length} calls`);
  assert.deepEqual([shownIn(chat), world.errors.splice(0)], [[urlOf(1, "first"), "loading"], ["status 503"]]);
  world.answers.file_urls = server.answer;
  await wait(60_000);
  assert.equal(showOf(chat.lastMessage), urlOf(2, "first"));
});

keysTest("a call that the connection has cut off is made again after the login", async (tools) => {
  const { world, team, chat, server } = tools;
  world.hold("file_urls");
  team.post(pictureOf(2));
  await world.whileDisconnected(() => Object.assign(world.answers, { file_urls: server.answer }));
  assert.equal(showOf(chat.lastMessage), urlOf(2, "first"));
});

keysTest("a back end without the call causes one error that says what to do", async ({ world, team, chat }) => {
  for (const status of [404, 403]) {
    world.answers.file_urls = failWith(status);
    team.post(pictureOf(status));
    await world.pass();
    assert.equal(showOf(chat.lastMessage), "refused");
  }
  assert.match(world.errors.pop(), /does not forward the call file_urls: forward/);
});

// -- renewal

keysTest("an open chat renews its keys before they expire", async ({ chat, server, wait }) => {
  server.key = "second";
  await wait(HOUR_MS / 2);
  assert.deepEqual(server.counts, []);
  await wait(HOUR_MS / 2);
  assert.deepEqual([server.counts, shownIn(chat)], [[1], [urlOf(1, "second")]]);
});

keysTest("keys are renewed after a sleep, and after the clock was set back", async (tools) => {
  const { chat, server, context, wait } = tools;
  const { now } = Date;
  for (const offsetMs of [48 * HOUR_MS, -48 * HOUR_MS]) {
    server.key = `at${offsetMs}`;
    const shifted = context.mock.method(Date, "now", () => now() + offsetMs);
    await wait(64_000);
    assert.deepEqual(shownIn(chat), [urlOf(1, server.key)]);
    shifted.mock.restore();
  }
});

keysTest("a closed chat drops its keys instead of renewing them", async ({ chat, close, server, wait }) => {
  close();
  await wait(HOUR_MS);
  assert.deepEqual([server.counts, showOf(chat.lastMessage)], [[], "loading"]);
});

keysTest("renewFileUrl asks once for each key", async ({ chat, server }) => {
  server.key = "second";
  const renew = (key) => chat.renewFileUrl(urlOf(1, key));
  assert.deepEqual(
    [...(await Promise.all([renew("first"), renew("first")])), await renew("first")],
    [true, true, true],
  );
  assert.deepEqual([server.counts, shownIn(chat)], [[1], [urlOf(1, "second")]]);
  assert.deepEqual([await renew("second"), await renew("second"), server.counts], [false, false, [1, 1]]);
});

keysTest("one refused download renews all keys of its chat", async ({ world, team, chat, server }) => {
  team.post(pictureOf(2));
  await world.pass();
  server.key = "second";
  for (const number of [1, 2]) {
    assert.equal(await chat.renewFileUrl(urlOf(number, "first")), true);
  }
  assert.deepEqual(server.counts, [1, 2]);
});

keysTest("the mode changes in both directions under a connected client", async ({ world, team, client, server }) => {
  server.setAccess("link");
  const { chat } = await world.start({ isOpen: true });
  team.post(pictureOf(2));
  await world.pass();
  assert.equal(showOf(client.chat("team", GROUP).lastMessage), urlOf(2));
  await client.refresh();
  assert.deepEqual(shownIn(client.chat("team", GROUP)), [urlOf(1), urlOf(2)]);

  server.setAccess("members");
  assert.equal(await chat.renewFileUrl(urlOf(1)), true);
  await client.refresh();
  await world.pass();
  for (const each of [chat, client.chat("team", GROUP)]) {
    assert.deepEqual(shownIn(each), [urlOf(1, "first"), urlOf(2, "first")]);
  }
});

// -- access

chatTest(
  "a file in a chat that the user has left arrives as refused, and causes no repeated call",
  async (world, team) => {
    const server = makePrivate(world);
    const { client, chat } = await world.start({ listens: true });
    const states = [];
    client.on("message", (message) => states.push(showOf(message)));
    await world.whileDisconnected(() => [team.store(pictureOf(1)), team.store(pictureOf(2)), team.leave()]);
    assert.deepEqual([states, server.counts], [["refused", "refused"], []]);
    for (let count = 0; count < 3; count++) {
      assert.equal(chat.fileUrl(urlOf(1)), "");
      await world.pass(60_000);
    }
    assert.deepEqual(server.counts, [1]);
  },
);

keysTest("a removed member has no keys, and gets new ones after rejoining", async ({ world, team, chat, server }) => {
  Object.assign(world.answers, { history: failWith(403), changes: failWith(403), file_urls: failWith(403) });
  team.isListed = false;
  team.hint("chat_changed");
  await world.pass();
  assert.deepEqual([shownIn(chat), chat.fileUrl(urlOf(1))], [[], ""]);
  await world.pass();
  world.errors = [];
  world.answers = { file_urls: server.answer };
  [team.isListed, server.key] = [true, "second"];
  team.hint("chat_changed");
  await world.pass();
  assert.deepEqual(shownIn(chat), [urlOf(1, "second")]);
});

keysTest("a banned user's pictures go, and return after the ban", async ({ world, team, chat }) => {
  team.post(pictureOf(2));
  await world.pass();
  world.isOffline = true;
  world.notify("disconnect", { reasonCode: 12, reason: "banned" });
  await world.pass();
  assert.deepEqual(shownIn(chat), ["refused", "refused"]);
  world.isOffline = false;
  await world.pass(20_000);
  assert.deepEqual(shownIn(chat), [urlOf(1, "first"), urlOf(2, "first")]);
});

keysTest("deleted history takes the key from a later forward", async ({ world, team, chat }) => {
  team.post(pictureOf(1));
  team.state.first_seq = 2;
  team.hint("chat_changed");
  await world.pass();
  assert.deepEqual(shownIn(chat), ["refused"]);
});

keysTest("a refused file is asked for again only when a message names it", async ({ world, team, chat, ...tools }) => {
  const release = world.hold("file_urls");
  world.answers.file_urls = (
    (hold) => (_, body) =>
      hold(tools.server.answer(_, body))
  )(world.answers.file_urls);
  chat.subscribe(() => [2, 3].map((number) => chat.fileUrl(urlOf(number))));
  await world.pass();
  team.post({ type: 100, photo: urlOf(2) });
  await release();
  await tools.wait(HOUR_MS / 4);
  assert.deepEqual([tools.server.counts, chat.fileUrl(urlOf(2))], [[2, 1], urlOf(2, "first")]);
});

// -- sending

keysTest("a sent picture goes from its local URL straight to its key", async ({ world, chat, context, server }) => {
  world.answers.upload = () => ({ uploadUrl: "/up", url: urlOf(2), expires_at: Date.now() / 1000 + 86_400 });
  const puts = recordRequests(world, context);
  const seen = new Set();
  chat.subscribe(([, own]) => own && seen.add(showOf(own)));
  const sent = chat.sendFile(new File(["bytes"], "a.png", { type: "image/png" })).then(() => showOf(chat.lastMessage));
  await world.pass();
  await puts[0].answer(200);
  const [local, ...later] = seen;
  assert.match(local, /^blob:/);
  assert.deepEqual([later, await sent, server.counts], [[urlOf(2, "first")], urlOf(2, "first"), [1]]);
  await world.pass(120_000);
  assert.equal(resolveObjectURL(local), undefined);
});

keysTest("no message, quote, edit or command has a key, not even in the storage", async (tools) => {
  const { world, team, client, chat } = tools;
  const [original] = chat.messages;
  const { url } = original.image;
  const payloads = [];
  world.answers.send = (answer, { payload }) => payloads.push(payload) && answer;
  const release = world.hold("edit");
  await chat.send(`look: ${url}`, { replyTo: original });
  await client.send("other", GROUP, { type: 2, ...original.image });
  await client.send("team", GROUP, { type: 99, param: { url } }, { noPersist: true, syncOnce: true });
  chat.edit(chat.lastMessage, `[here](${url}&download)`);
  await world.pass();
  payloads.push(world.calls.find((each) => each.name === "edit").payload);
  assert.equal(payloads.map(atob).filter((each) => each.includes(urlOf(1))).length, 4);
  assert.doesNotMatch(payloads.map(atob) + world.storedText, /key=/);
  assert.equal(storedIn(team)[1].reply.payload.url, urlOf(1));
  await release();
});

keysTest("a quote has the plain URL of a picture whose key is missing", async ({ world, team, chat, server }) => {
  server.refused = [2];
  team.post(pictureOf(2));
  await world.pass();
  await chat.send("what is it?", { replyTo: chat.lastMessage });
  assert.equal(storedIn(team)[2].reply.payload.url, urlOf(2));
});

keysTest("a sync that tells of ended keys renews them, and no other sync does", async (tools) => {
  const { world, client, chat, server } = tools;
  for (const key of ["second", "third"]) {
    server.key = key;
    world.files = { ...world.files, key_version: key };
    for (const _ of range(2)) {
      await client.refresh();
      await world.pass();
    }
    assert.deepEqual(shownIn(chat), [urlOf(1, key)]);
  }
  assert.deepEqual(server.counts, [1, 1]);
});
