/** What a user does without a network, before a reload, and in several tabs. */
import assert from "node:assert/strict";
import { describe } from "node:test";
import { ActionFailed, BackendError, decode, encode, getSwitches, setSwitch } from "wukong-im-client";
import { signToken } from "wukong-im-client/backend";
import { scenario } from "./scenario.mjs";
import { api, listen, until } from "./setup.mjs";
import { createWebStorage, MemoryStorage } from "./storages.mjs";
import { cut, numbers, open, post, texts, untilSynced, WAYS } from "./ways.mjs";

const ONE_WAY = ["connection"];
const CHANGES = /^(read|unread|set_chat|edit|recall|react|pin|unpin)$/;
const ignore = () => {};

const callAs = (uid, call, body) => api.userCall({ uid, call, body });
const readEntry = async (uid, channel) => (await callAs(uid, "sync", channel)).chats[0];
const toContent = ({ payload }) => (typeof payload === "string" ? decode(payload) : payload);
const readStored = async (uid, channel) =>
  (await callAs(uid, "history", channel)).messages.map(toContent).map((each) => each.content ?? each.name);
const listWaiting = (storage) => [...storage.values.keys()].filter((key) => key.startsWith("wukong-outbox"));

function reconnect(client) {
  client.network.isCut = false;
  client.resume();
}

async function startCut(client) {
  client.network.isCut = true;
  client.start();
  return client;
}

/** Returns the option `upload`, and the bodies that have arrived. answer: may delay or fail an upload. */
async function serveUploads(answer = ignore) {
  const bodies = [];
  const uploadUrl = await listen(async (request, response) => {
    const body = `${Buffer.concat(await request.toArray())}`;
    await answer(body, response);
    bodies.push(body);
    response.end();
  });
  return { bodies, upload: ({ name }) => ({ uploadUrl, url: `/${name}` }) };
}

describe("the outbox", { concurrency: 4 }, () => {
  scenario("shows all actions at once, also after a reload", WAYS, async (context) => {
    const { ann, ben, team, create, logIn, teamOf } = context;
    await post(team, ann, "tree");
    await post(team, ann, "wrong chat");
    await post(team, ben, "noon?");
    const { bodies, upload } = await serveUploads();
    const options = { uid: ann, storage: new MemoryStorage(), keepFailed: true, upload };
    const closed = await logIn(ann, options);
    const before = teamOf(closed);
    await open(before);
    await closed.refresh();
    cut(closed);
    const [mistake, misplaced, question] = before.messages;
    const actions = [
      before.markRead(),
      before.react(question, "👍"),
      before.sendFile(new File(["bytes"], "map.txt")),
      before.send("this one"),
      before.edit(mistake, "two"),
      before.edit(before.messages[0], "three"),
      before.recall(misplaced),
      before.pin(question),
      before.setMuted(true),
    ];
    const describe = (chat) => ({
      unread: chat.unread,
      isMuted: chat.isMuted,
      messages: chat.messages.map((each) => (each.isRemoved ? "removed" : (each.file?.name ?? each.text))),
      reactions: chat.messages[2]?.reactions,
      pins: texts(chat.pins),
    });
    const expected = {
      unread: 0,
      isMuted: true,
      messages: ["three", "removed", "noon?", "map.txt", "this one"],
      reactions: [{ uid: ann, emoji: "👍" }],
      pins: ["noon?"],
    };
    assert.deepEqual([describe(before), before.messages[0].isChanging], [expected, true]);
    await until(() => listWaiting(options.storage).length === actions.length + 1);
    closed.stop();
    await Promise.allSettled(actions);

    const client = await startCut(await create(ann, options));
    const chat = teamOf(client);
    chat.subscribe(ignore);
    await until(() => chat.messages[3]?.file && chat.messages.length === 5);
    assert.deepEqual(describe(chat), expected);
    reconnect(client);
    await until(() => listWaiting(options.storage).length === 0);
    const changes = client.network.calls.filter((name) => CHANGES.test(name));
    assert.deepEqual([changes.join(" "), bodies], ["read react edit edit recall pin set_chat", ["bytes"]]);
    const fresh = teamOf(await logIn(ann));
    await open(fresh);
    await until(() => fresh.pins.length > 0 && !chat.messages.some((each) => each.isChanging));
    assert.deepEqual([describe(fresh), describe(chat)], [expected, expected]);
  });

  scenario("keeps the order of files when the first upload breaks", ONE_WAY, async ({ ann, team, logIn, teamOf }) => {
    let lostCount = 0;
    const { upload } = await serveUploads(
      (body, response) => body === "first" && lostCount++ === 0 && response.destroy(),
    );
    const chat = teamOf(await logIn(ann, { upload }));
    const files = ["first", "second"].map((name) => chat.sendFile(new File([name], name)));
    await Promise.all([...files, chat.send("third")]);
    assert.deepEqual([await readStored(ann, team), lostCount], [["first", "second", "third"], 2]);
  });

  scenario("sends a picked file after a reload", ONE_WAY, async ({ ann, team, create, logIn, teamOf }) => {
    const { bodies, upload } = await serveUploads();
    const options = { storage: createWebStorage(), keepFailed: true, upload };
    const closed = await startCut(await create(ann, options));
    teamOf(closed).sendFile({ uri: "data:,pixels", name: "a.png", type: "image/png", width: 3, height: 2 });
    assert.equal(teamOf(closed).lastMessage.image.url, "data:,pixels");
    closed.stop();
    await logIn(ann, options);
    await until(() => options.storage.length === 0);
    const [stored] = (await callAs(ann, "history", team)).messages.map(toContent);
    assert.deepEqual([stored, bodies], [{ type: 2, name: "a.png", width: 3, height: 2, url: "/a.png" }, ["pixels"]]);
  });

  scenario("shows a file that did not fit as failed", ONE_WAY, async ({ ann, team, create, logIn, teamOf }) => {
    const options = { storage: createWebStorage(), keepFailed: true, ...(await serveUploads()) };
    const closed = await startCut(await create(ann, options));
    teamOf(closed).sendFile(new File(["x".repeat(2 << 20)], "large"));
    teamOf(closed).send("after");
    closed.stop();
    const chat = teamOf(await logIn(ann, options));
    await until(async () => `${await readStored(ann, team)}` === "after");
    assert.equal(chat.messages.find((each) => each.error).error.message, "the file was not kept");
  });

  scenario("marks as read only what the user saw", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    await post(team, ben, "seen");
    const client = await logIn(ann);
    cut(client);
    const marks = numbers(1, 50).map(() => teamOf(client).markRead());
    await post(team, ben, "unseen");
    client.network.calls = [];
    reconnect(client);
    const [{ reason }] = await Promise.allSettled(marks);
    const callsCount = client.network.calls.filter((name) => name === "read").length;
    assert.deepEqual([(await readEntry(ann, team)).unread, reason], [1, undefined]);
    assert(callsCount <= 2, "the marks that wait share a call");
  });

  scenario("marks a chat as unread if others wrote meanwhile", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    await post(team, ben, "seen");
    const storage = new MemoryStorage();
    const client = await logIn(ann, { storage });
    const chat = teamOf(client);
    for (const [writer, isMarked] of [
      [ann, false],
      [ben, true],
    ]) {
      cut(client);
      const sent = [chat.send("on the train"), chat.send("still")];
      await post(team, writer, "meanwhile");
      await untilSynced(client, () => reconnect(client));
      await Promise.all(sent);
      await until(() => listWaiting(storage).length === 0);
      assert.deepEqual([(await readEntry(ann, team)).marked_unread, chat.isMarkedUnread], [isMarked, isMarked]);
    }
  });

  scenario("deletes no message that came while it waited", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    await post(team, ben, "seen");
    const client = await logIn(ann);
    cut(client);
    const deleted = teamOf(client).delete();
    assert.deepEqual(client.chats, []);
    await post(team, ben, "unseen");
    reconnect(client);
    await assert.rejects(deleted, { code: "chat_changed" });
    assert.deepEqual([client.chats.length, await readStored(ann, team)], [1, ["seen", "unseen"]]);
  });

  scenario("repeats an edit or a deletion with one effect", ONE_WAY, async ({ ann, ben, team, logIn, teamOf }) => {
    await post(team, ann, "tree");
    const client = await logIn(ann);
    const chat = teamOf(client);
    const loseAnswer = async (call, action, isDone) => {
      await client.refresh();
      // If background calls lost their answers earlier, the action would wait behind them.
      client.network.drops = () => client.network.calls.includes(call);
      const done = action();
      await until(isDone);
      await post(team, ben, "meanwhile");
      client.network.drops = () => false;
      client.reconnect();
      await done;
    };
    const readFirst = async () => (await callAs(ann, "history", team)).messages[0];
    await loseAnswer(
      "edit",
      () => chat.edit(chat.lastMessage, "three"),
      async () => (await readFirst()).version,
    );
    assert.equal(Number((await readFirst()).version), 1);
    await loseAnswer(
      "set_chat",
      () => chat.delete(),
      async () => !(await readEntry(ann, team)),
    );
    assert.equal((await readEntry(ann, team)).first_seq, 3);
  });

  scenario("does not edit over another device's edit", ONE_WAY, async ({ ann, team, logIn, teamOf }) => {
    await post(team, ann, "one");
    const [client, laptop] = [await logIn(ann), teamOf(await logIn(ann))];
    const chat = teamOf(client);
    cut(client);
    const edits = Promise.allSettled([chat.edit(chat.lastMessage, "two"), chat.edit(chat.lastMessage, "three")]);
    await laptop.edit(laptop.lastMessage, "theirs");
    reconnect(client);
    assert.deepEqual(
      (await edits).map(({ reason }) => reason?.code),
      ["version_conflict", "version_conflict"],
    );
    await until(() => chat.lastMessage.text === "theirs");
  });

  scenario("lets messages pass a back end that is down", ["forwarded"], async ({ ann, team, logIn, teamOf }) => {
    const client = await logIn(ann);
    const chat = teamOf(client);
    client.network.intercept = (name) => name === "set_chat" && Promise.reject(new BackendError("down", 502));
    const archived = setSwitch(chat, "archived", true);
    await chat.send("live");
    client.reconnect();
    await chat.send("after a reconnect");
    assert.equal(getSwitches(chat).archived, true);
    client.network.intercept = ignore;
    await archived;
    assert.equal((await readEntry(ann, team)).archived, true);
  });

  scenario("reports what is refused or too old after a reload", ONE_WAY, async (context) => {
    const { ann, ben, team, create, teamOf } = context;
    const { message_id } = await post(team, ben, "not hers");
    const options = { storage: createWebStorage(), keepFailed: true };
    const closed = await startCut(await create(ann, options));
    const chat = teamOf(closed);
    const actions = [chat.setMuted(true), chat.send("old"), chat.edit({ messageId: message_id }, "my words")];
    closed.stop();
    await Promise.allSettled(actions);
    for (const key of [0, 1].map(options.storage.key)) {
      const action = JSON.parse(options.storage.getItem(key));
      options.storage.setItem(key, JSON.stringify({ ...action, createdAtMs: action.createdAtMs - 25 * 3_600_000 }));
    }
    const client = await create(ann, options);
    const failures = [];
    client.on(
      "error",
      (error) => error instanceof ActionFailed && failures.push([error.cause.code, error.action.content]),
    );
    client.start();
    await until(() => failures.length === 2);
    assert.deepEqual(failures, [
      ["too_old", undefined],
      ["not_author", { type: 1, content: "my words" }],
    ]);
    const { messages, isMuted } = teamOf(client);
    assert.deepEqual([messages.at(-1).state, isMuted, await readStored(ann, team)], ["failed", false, ["not hers"]]);
    await teamOf(client).retry(messages.at(-1));
    assert.deepEqual(await readStored(ann, team), ["not hers", "old"]);
  });

  scenario("sends what version 0.5 has stored, before new messages", ONE_WAY, async ({ ann, team, create, teamOf }) => {
    const storage = createWebStorage();
    const saved = { channelId: team.channel_id, channelType: 2, payload: encode({ type: 1, content: "earlier" }) };
    const put = (id, value) => storage.setItem(`wukong-outbox:${JSON.stringify([ann, id])}`, JSON.stringify(value));
    put("a", { ...saved, clientMsgNo: "a", createdAtMs: Date.now() - 60_000 });
    const damaged = [null, { ...saved, payload: "!" }, { ...saved, name: "react" }, { ...saved, channelId: 7 }];
    for (const [index, value] of damaged.entries()) {
      put(`${index}`, value && { clientMsgNo: `${index}`, createdAtMs: Date.now(), ...value });
    }
    const unusedFile = `wukong-outbox-file:${JSON.stringify([ann, "gone"])}`;
    storage.setItem(unusedFile, "AAAA");
    const client = await create(ann, { storage });
    client.start();
    await teamOf(client).send("later");
    assert.equal(storage.getItem(unusedFile), null);
    assert.deepEqual(await readStored(ann, team), ["earlier", "later"]);
  });
});

describe("tabs", { concurrency: 4 }, () => {
  /** Tabs with the same object as their storage get each other's messages. */
  const SHARINGS = { "with messages": (storage) => storage, "without messages": (storage) => Object.create(storage) };

  for (const [sharing, share] of Object.entries(SHARINGS)) {
    for (const [index, discarder] of ["its own", "the other"].entries()) {
      scenario(`send nothing that ${discarder} tab has discarded, ${sharing}`, ONE_WAY, async (context) => {
        const { ann, team, create, teamOf } = context;
        const storage = createWebStorage();
        const startTab = async () => startCut(await create(ann, { storage: share(storage), keepFailed: true }));
        const tabs = [await startTab()];
        teamOf(tabs[0]).send("regretted");
        teamOf(tabs[0]).send("kept");
        tabs.push(await startTab());
        await until(() => teamOf(tabs[1]).messages.length === 2);
        teamOf(tabs[index]).discard(teamOf(tabs[index]).messages[0]);
        tabs.forEach(reconnect);
        await Promise.all(tabs.map((tab) => teamOf(tab).send("later")));
        assert.deepEqual(await readStored(ann, team), ["kept", "later", "later"]);
      });
    }

    scenario(`send nothing after a logout, ${sharing}`, ONE_WAY, async ({ ann, team, create, logIn, teamOf }) => {
      const storage = createWebStorage();
      const other = await startCut(await create(ann, { storage: share(storage) }));
      const rejected = assert.rejects(teamOf(other).send("private"));
      const tab = await startCut(await create(ann, { storage: share(storage) }));
      await tab.logout();
      reconnect(other);
      await rejected;
      await logIn(ann, { storage });
      assert.deepEqual([await readStored(ann, team), storage.length], [[], 0]);
    });
  }

  scenario("stop together at a logout, but not those of other users", WAYS, async ({ ann, ben, logIn }) => {
    const storage = new MemoryStorage();
    const [first, second, ofBen] = await Promise.all([ann, ann, ben].map((uid) => logIn(uid, { storage })));
    const stopped = new Promise((resolve) => second.on("state", resolve));
    await first.logout();
    const { state, error } = await stopped;
    assert.deepEqual([state, error.status, second.chats, ofBen.state], ["stopped", 401, [], "connected"]);
    await until(() => ![...storage.values.keys()].some((key) => key.includes(ann)));
  });

  scenario("stop when another user logs in to the site", ONE_WAY, async ({ ann, ben, logIn }) => {
    const storage = new MemoryStorage();
    let cookie = ann;
    const token = () => (cookie === ann ? signToken(process.env.WUKONG_SECRET, ann) : null);
    const tab = await logIn(ann, { storage, token });
    cookie = ben;
    await logIn(ben, { storage });
    await until(() => tab.state === "stopped");
  });

  scenario("send for one that is offline, with one upload", WAYS, async ({ ann, team, logIn, teamOf }) => {
    const { bodies, upload } = await serveUploads();
    const options = { storage: new MemoryStorage(), upload };
    const [offline, online] = [await logIn(ann, options), await logIn(ann, options)];
    const events = [];
    online.on("message", (message) => events.push(message.file?.name ?? message.text));
    cut(offline);
    const actions = [teamOf(offline).sendFile(new File(["bytes"], "first")), teamOf(offline).setMuted(true)];
    await until(() => teamOf(online).isMuted);
    await Promise.all([...actions, teamOf(online).send("second")]);
    await until(() => listWaiting(options.storage).length === 0);
    assert.deepEqual([await readStored(ann, team), bodies, events], [["first", "second"], ["bytes"], ["first"]]);
    assert.equal((await readEntry(ann, team)).muted, true);
  });
});
