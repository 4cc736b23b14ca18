/** The client's features, for each way of making calls. */
import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { BackendError, GROUP, getSwitches, setSwitch, WukongClient } from "wukong-im-client";
import { createBackend } from "wukong-im-client/backend";
import { scenario } from "./scenario.mjs";
import { api, listen, until } from "./setup.mjs";
import { createWebStorage } from "./storages.mjs";
import { cut, NODES, numbers, open, person, post, texts, untilSynced, WAYS } from "./ways.mjs";

scenario("the badge drops when unread messages are removed", WAYS, async ({ ann, ben, team, logIn }) => {
  const client = await logIn(ann);
  const [first, second] = [await post(team, ben, "spam"), await post(team, ben, "more spam")];
  await until(() => client.unread === 2);
  await api.messageErase({ ...team, message_seq: first.message_seq });
  await until(() => client.unread === 1);
  await api.messageRevoke({ ...team, login_uid: ben, message_id: second.message_idstr });
  await until(() => client.unread === 0);
  await post(team, ben, "hello");
  await until(() => client.unread === 1);
});

async function postMany(channel, fromUid, count) {
  for (let sent = 0; sent < count; sent += 20) {
    await Promise.all(numbers(1, Math.min(20, count - sent)).map((text) => post(channel, fromUid, text)));
  }
}

/** The users `prefix`-1 and so on each write to a user. */
async function writeFromMany(uid, prefix, count) {
  for (let first = 1; first <= count; first += 50) {
    const senders = numbers(first, Math.min(first + 49, count));
    await Promise.all(senders.map((number) => post(person(uid), `${prefix}-${number}`, "hi")));
  }
}

async function whileCut(client, action) {
  cut(client);
  await action();
  client.network.calls = [];
  client.network.isCut = false;
}

/** Returns the calls since the list was emptied, once those that have begun are done. */
async function takeCalls(client) {
  const calls = client.network.calls;
  const count = calls.length;
  await client.chat("probe").send("", { noPersist: true });
  if (calls.length > count) {
    return takeCalls(client);
  }
  client.network.calls = [];
  // These two belong to the login, whatever the chats need.
  return calls.filter((name) => name !== "session" && name !== "blocked");
}

const seqs = (chat) => chat.messages.map((each) => `${each.messageSeq}`);
const ids = (client) => client.chats.map((chat) => chat.id);

describe("the client", { concurrency: 4 }, () => {
  scenario("markRead marks only what has arrived", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    const client = await logIn(ann);
    await post(team, ben, "seen");
    await until(() => teamOf(client).unread === 1);
    client.network.drops = ({ method }) => method === "recv";
    await post(team, ben, "never shown");
    await teamOf(client).markRead();
    const readers = async (seq) => (await api.messageReaders({ ...team, login_uid: ben, message_seq: seq })).uids;
    assert.deepEqual([await readers(1), await readers(2)], [[ann], []]);
    await until(() => teamOf(client).unread === 1 && teamOf(client).lastMessage.text === "never shown");
  });

  scenario("a refused call rejects and changes nothing", ["forwarded"], async ({ ann, ben, team, logIn, teamOf }) => {
    await postMany(team, ben, 3);
    const client = await logIn(ann, { pageCount: 2 });
    const chat = teamOf(client);
    await open(chat);
    client.network.intercept = (name, body) => {
      if (name === "read" || body.below) {
        throw new BackendError("no", name === "read" ? 403 : 503);
      }
    };
    await assert.rejects(chat.loadOlder(), { status: 503 });
    const marked = chat.markRead();
    assert.equal(chat.unread, 0);
    await assert.rejects(marked, { status: 403 });
    assert.deepEqual([chat.unread, seqs(chat)], [3, ["2", "3"]]);
  });

  scenario("a reaction costs a viewer one call", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    await postMany(team, ben, 120);
    const client = await logIn(ann, { pageCount: 100 });
    const chat = teamOf(client);
    await open(chat);
    await chat.loadOlder();
    await client.refresh();
    const [first, second] = chat.messages;
    await takeCalls(client);
    await api.messageReact({ ...team, login_uid: ben, message_id: first.messageId, emoji: "x" });
    await until(() => chat.messages[0].reactions.length);
    assert.deepEqual(await takeCalls(client), ["changes"]);
    assert.equal(chat.messages[1], second);
  });

  scenario("closed chats cost nothing at a reconnect", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    const client = await logIn(ann);
    await Promise.all(numbers(1, 5).map((number) => post(person(ann), `${ben}-${number}`, "hello")));
    await post(team, ben, "first");
    await until(async () => client.unread === 6 && (await client.refresh()));
    await takeCalls(client);
    await post(team, ben, { type: 1, content: "@cat", mention: { uids: ["cat"] } });
    await until(() => client.unread === 7);
    assert.deepEqual(await takeCalls(client), []);

    await whileCut(client, () => postMany(team, ben, 30));
    await until(() => client.unread === 37 && client.state === "connected");
    // A second sync comes if the server is slow to confirm the hints.
    const calls = await takeCalls(client);
    assert.deepEqual([new Set(calls), calls.length <= 2], [new Set(["sync"]), true]);
    assert.deepEqual(seqs(teamOf(client)), ["32"]);
    await post(team, ben, { type: 1, content: "@ann", mention: { uids: [ann] } });
    await until(() => teamOf(client).isMentioned);
  });

  scenario("listeners get what closed chats have missed", WAYS, async ({ ann, ben, team, logIn }) => {
    const client = await logIn(ann);
    const events = [];
    client.on("message", (message) => events.push(message.text));
    client.on("update", (message) => events.push(`update ${message.messageSeq}`));
    const { message_id } = await post(team, ben, "one");
    await until(async () => events.length === 1 && (await client.refresh()));
    await whileCut(client, async () => {
      await api.messageRevoke({ ...team, login_uid: ben, message_id });
      await post(team, ben, "two");
      await post(team, ben, "three");
    });
    await until(() => events.length === 4);
    assert.deepEqual(events, ["one", "update 1", "two", "three"]);
  });

  scenario("a stream that began while offline has its text", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    const client = await logIn(ann);
    const chat = teamOf(client);
    const stream = { ...team, from_uid: ben, client_msg_no: `stream-${ben}` };
    await post(team, ben, "before");
    await open(chat);
    await client.refresh();
    await whileCut(client, async () => {
      await post({ ...stream, is_stream: 1 }, ben, "");
      const payload = { kind: "text", delta: "so far" };
      await api.messageEvent({ ...stream, event_type: "stream.delta", event_id: "1", payload });
    });
    await until(() => chat.lastMessage.text === "so far");
  });

  scenario("no content stops a chat or becomes a script", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    const odd = { toString: 1 };
    const contents = [
      `{"type":1,"content":"deep","x":${"[".repeat(20_000)}${"]".repeat(20_000)}}`,
      ...["null", "7", "[]", "not JSON"],
      ...[
        { type: 1, content: odd, mention: { uids: 5 }, reply: { message_seq: odd, from_uid: odd, payload: null } },
        { type: 2, url: " JavaScript:alert(1)", reply: { payload: { type: 8, url: "data:text/html,x" } } },
        { type: 8, url: "https://example.com/a", name: odd, size: "big" },
      ].map((each) => JSON.stringify(each)),
    ];
    const live = await logIn(ann);
    await open(teamOf(live));
    for (const content of contents) {
      await post(team, ben, Buffer.from(content));
    }
    await post(team, ben, "later");
    for (const client of [live, await logIn(ann)]) {
      const chat = teamOf(client);
      await open(chat);
      await until(async () => (await client.refresh()) && chat.messages.length === 9);
      const shown = JSON.parse(JSON.stringify(chat.messages));
      assert.deepEqual(texts(shown), ["deep", "", "", "", "not JSON", "", "", "", "later"]);
      assert.deepEqual(shown[5].reply, { messageId: "", messageSeq: 0, fromUid: "", text: "" });
      assert.deepEqual([shown[6].image, shown[6].reply.file], [undefined, undefined]);
      assert.deepEqual(shown[7].file, { url: "https://example.com/a", name: "", size: 0 });
    }
  });

  scenario("a chat that the user has left is gone", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    await post(team, ben, "secret");
    await post(person(ann), ben, "direct");
    const client = await logIn(ann);
    const chat = teamOf(client);
    await open(chat);
    await api.channelSubscriberRemove({ ...team, subscribers: [ann] });
    await api.conversationsDelete({ uid: ann, ...person(ben) });
    await until(async () => (await client.refresh()) && chat.error);
    assert.deepEqual([ids(client), chat.messages, chat.error.status, client.unread], [[], [], 403, 0]);

    await api.channelSubscriberAdd({ ...team, subscribers: [ann] });
    await post(team, ben, "welcome back");
    await until(() => chat.messages.length === 2 && chat.isLoaded);
    assert.deepEqual([ids(client), chat.error], [[chat.id], undefined]);
  });

  scenario("badges and settings follow on a second device", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    const [phone, laptop] = [await logIn(ann), await logIn(ann)];
    const [chat, other] = [teamOf(phone), teamOf(laptop)];
    assert.deepEqual([ids(laptop), other.memberCount], [[chat.id], 2]);
    await postMany(team, ben, 3);
    await post(person(ann), ben, "direct");
    await until(() => phone.unread === 4 && laptop.unread === 4);
    assert.deepEqual(ids(laptop), [ben, chat.id]);

    await open(chat);
    await chat.markRead(chat.messages[1]);
    await until(() => other.unread === 1);
    assert.deepEqual([chat.firstUnreadSeq, other.firstUnreadSeq], [1, 3]);
    await Promise.all([chat.setMuted(true), chat.setPinned(true), chat.markUnread()]);
    await until(() => other.isMuted && other.isPinned && other.isMarkedUnread);
    assert.deepEqual([ids(laptop), laptop.unread], [[chat.id, ben], 1]);
    await other.setMuted(false);
    await until(() => !chat.isMuted);
    await laptop.chat(ben).delete();
    await until(() => phone.chats.length === 1);
  });

  for (const isPass of [false, true]) {
    const title = `a message that overtakes the news of a deletion keeps its chat listed (pass: ${isPass})`;
    scenario(title, ["forwarded"], async ({ ann, ben, logIn }) => {
      await post(person(ann), ben, "first");
      const [phone, laptop] = [await logIn(ann), await logIn(ann)];
      const chat = phone.chat(ben);
      let isOvertaken = false;
      phone.network.drops = (frame) => isPass && frame.method === "event";
      phone.network.interceptAnswer = async (name, answer) => {
        if (name === "sync" && answer.gone.length > 0 && !isOvertaken) {
          await post(person(ann), ben, "second");
          await until(() => chat.lastMessage.text === "second");
          isOvertaken = true;
        }
      };
      await laptop.chat(ben).delete();
      if (isPass) {
        await phone.refresh();
      }
      await until(() => isOvertaken);
      await takeCalls(phone);
      await until(() => ids(phone).includes(ben) && chat.unread === 1);
    });
  }

  scenario("an own message that a read finds first lists its chat", WAYS, async ({ ann, ben, logIn }) => {
    await post(person(ann), ben, "first");
    const [client, other] = [await logIn(ann), await logIn(ben)];
    const chat = client.chat(ben);
    await Promise.all([open(chat), open(other.chat(ann))]);
    await chat.delete();
    client.network.drops = (frame) => frame.result?.messageSeq > 0;
    const sent = chat.send("second");
    await until(() => other.chat(ann).lastMessage.text === "second");
    await other.chat(ann).react(other.chat(ann).lastMessage, "a");
    await sent;
    await until(() => ids(client).includes(ben) && chat.lastMessage.state === "sent");
  });

  scenario("each switch shows at once and on a second device", WAYS, async ({ ann, logIn, teamOf }) => {
    const [phone, laptop] = [await logIn(ann), await logIn(ann)];
    const [chat, other] = [teamOf(phone), teamOf(laptop)];
    const allOff = getSwitches(chat);
    assert.deepEqual([allOff.muted, allOff.pinned], [false, false]);
    for (const name of Object.keys(allOff)) {
      for (const isOn of [true, false]) {
        const expected = { ...allOff, [name]: isOn };
        const stored = setSwitch(chat, name, isOn);
        assert.deepEqual(getSwitches(chat), expected);
        await stored;
        await until(() => getSwitches(other)[name] === isOn);
        assert.deepEqual([getSwitches(other), ids(laptop)], [expected, [chat.id]]);
        assert.deepEqual([other.isMuted, other.isPinned], [expected.muted, expected.pinned]);
      }
    }
    assert.throws(() => setSwitch(chat, "deleted", true), { name: "TypeError", message: /muted, pinned/ });
  });

  scenario("a backend without sync gets an error that names the remedy", ["forwarded"], async ({ ann, logIn }) => {
    const server = createBackend(api, ann, { wsUrl: NODES });
    const session = { ...(await server("session", {})), calls: ["conversations", "history"] };
    const backend = await listen((request, response) => {
      const isSession = request.url === "/session";
      response.writeHead(isSession ? 200 : 404).end(isSession ? JSON.stringify(session) : "Not found");
    });
    const client = await logIn(ann, { backend });
    const reported = new Promise((resolve) => client.on("error", resolve));
    await client.refresh();
    const { code, message } = await reported;
    assert.deepEqual([code, client.state], ["unknown_call", "connected"]);
    assert.match(message, /does not forward the call sync: forward it to POST \/user\/call/);
  });

  scenario("replies to the system account reach its chat under both names", WAYS, async ({ ann, logIn }) => {
    const client = await logIn(ann);
    const chat = client.chat("");
    await open(chat);
    await post(person(ann), undefined, "one");
    await chat.send("a");
    await client.chat("____system").send("b");
    await post(person(ann), undefined, "two");
    await client.refresh();
    assert.deepEqual(texts(chat.messages), ["one", "a", "b", "two"]);
    assert.ok(chat.messages.every((each) => each.channelId === ""));
  });

  scenario("an expired login stops the client", ["forwarded"], async ({ ann, logIn }) => {
    for (const [status, refusedCall] of [
      [401, /./],
      [403, /session/],
      [401, /sync|conversations/],
    ]) {
      const client = await logIn(ann);
      const reported = [];
      client.on("state", ({ error }) => error && reported.push(error.status));
      client.network.intercept = (name) => {
        if (refusedCall.test(name)) {
          throw new BackendError("log in first", status);
        }
      };
      await (status === 401 ? client.refresh() : client.reconnect());
      await until(() => client.state === "stopped");
      assert.deepEqual(reported, [status]);
    }
  });

  scenario("a missing or wrong token stops the client", ["connection"], async ({ ann, create }) => {
    for (const token of ["wrong", () => null]) {
      const client = await create(ann, { token });
      const failed = new Promise((resolve) => client.on("error", resolve));
      client.start();
      assert.deepEqual([(await failed).status, client.state], [401, "stopped"]);
    }
  });

  scenario("a message keeps its key, and can fail and be retried", WAYS, async ({ ann, team, create, teamOf }) => {
    const client = await create(ann, { keepFailed: true });
    const chat = teamOf(client);
    client.start();
    const sent = chat.send("early");
    const { key, state } = chat.messages[0];
    await until(() => client.uid);
    assert.deepEqual([state, chat.messages[0].fromUid], ["sending", ann]);
    await sent;
    await open(chat);
    assert.deepEqual([chat.messages.length, chat.messages[0].key, chat.messages[0].state], [1, key, "sent"]);

    await api.channelBlacklistAdd({ ...team, uids: [ann] });
    chat.send("again");
    await assert.rejects(chat.send("never"), { code: 4 });
    const [again, never] = chat.messages.slice(-2);
    assert.deepEqual([again.state, again.error.code], ["failed", 4]);
    await api.channelBlacklistRemove({ ...team, uids: [ann] });
    chat.discard(never);
    await chat.retry(again);
    await until(() => `${seqs(chat)}` === "1,2");
    assert.deepEqual(texts(chat.messages), ["early", "again"]);
  });

  scenario("the outbox survives a reload, in two tabs", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    const options = { storage: createWebStorage(), keepFailed: true };
    options.storage.setItem("the page's own", "{");
    const closed = await logIn(ann, options);
    await assert.rejects(closed.chat("strangers", GROUP).send("refused"), { code: 3 });
    closed.network.drops = ({ id }) => id?.startsWith("send");
    teamOf(closed).send("stored");
    await until(async () => (await api.getChannelMaxMessageSeq(team)).message_seq === 1);
    cut(closed);
    for (const text of numbers(1, 3)) {
      teamOf(closed).send(text);
    }
    closed.stop();

    const other = await logIn(ben, options);
    assert.deepEqual([other.chat("strangers", GROUP).messages, teamOf(other).lastMessage.text], [[], "stored"]);
    const tabs = await Promise.all([logIn(ann, options), logIn(ann, options)]);
    for (const tab of tabs) {
      await open(teamOf(tab));
      await until(() => `${seqs(teamOf(tab))}` === "1,2,3,4");
      assert.deepEqual(texts(teamOf(tab).messages), ["stored", "1", "2", "3"]);
      assert.equal(tab.chat("strangers", GROUP).lastMessage.error.code, 3);
    }
    assert.equal(options.storage.length, 2);
    await tabs[0].logout();
    assert.deepEqual([tabs[0].state, tabs[0].chats, options.storage.length], ["stopped", [], 1]);
  });

  scenario("a resend does not show an erased text", ["connection"], async ({ ann, team, create, logIn, teamOf }) => {
    const options = { clientMsgNo: WukongClient.newNumber() };
    const { messageSeq } = await teamOf(await logIn(ann)).send("secret", options);
    await api.messageErase({ ...team, message_seq: messageSeq });
    const reloaded = await create(ann);
    const chat = teamOf(reloaded);
    // The acknowledgement comes before the list.
    reloaded.network.drops = ({ id }) => id?.startsWith("call");
    reloaded.start();
    await chat.send("secret", options);
    reloaded.network.drops = () => false;
    await untilSynced(reloaded, () => reloaded.reconnect());
    await open(chat);
    assert.deepEqual(texts(chat.messages), [""]);
  });

  scenario("a full storage does not prevent sending", ["connection"], async ({ ann, logIn, teamOf }) => {
    const client = await logIn(ann, { storage: { ...createWebStorage(), setItem: () => assert.fail("full") } });
    const failed = new Promise((resolve) => client.on("error", resolve));
    await teamOf(client).send("sent");
    assert.equal((await failed).message, "full");
  });

  scenario("a reply and an edit keep their fields", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    const { message_id } = await post(team, ben, "noon?");
    const chat = teamOf(await logIn(ann));
    await open(chat);
    await chat.send({ type: 1, content: "yes", mention: { uids: [ben] } }, { replyTo: chat.lastMessage });
    await until(() => chat.lastMessage.messageSeq === 2);
    await chat.edit(chat.lastMessage, "no");
    const reply = { message_id, message_seq: 1 };
    assert.deepEqual(chat.lastMessage.content, { type: 1, content: "no", mention: { uids: [ben] }, reply });
    assert.deepEqual([chat.lastMessage.reply.text, chat.lastMessage.version], ["noon?", 1]);
  });

  scenario("a file is uploaded before its message is sent", ["connection"], async ({ ann, ben, logIn, teamOf }) => {
    const statuses = [500, 200];
    const uploaded = [];
    const url = await listen(async (request, response) => {
      uploaded.push(`${request.method} ${Buffer.concat(await request.toArray())}`);
      response.writeHead(statuses.shift()).end();
    });
    const chat = teamOf(await logIn(ann, { keepFailed: true, upload: () => ({ uploadUrl: url, url: "/a.txt" }) }));
    const theirs = teamOf(await logIn(ben));
    const discarded = chat.sendFile(new File(["never"], "b.txt"));
    chat.discard(chat.lastMessage);
    await assert.rejects(discarded, { message: "discarded" });
    await assert.rejects(chat.sendFile(new File(["words"], "a.txt")), { status: 500 });
    await chat.retry(chat.lastMessage);
    await until(() => theirs.lastMessage);
    assert.deepEqual(theirs.lastMessage.content, { type: 8, name: "a.txt", size: 5, url: "/a.txt" });
    assert.deepEqual([uploaded, chat.messages.length], [["PUT words", "PUT words"], 1]);
  });

  scenario("a chat jumps to a message and back", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    await postMany(team, ben, 30);
    const chat = teamOf(await logIn(ann, { pageCount: 6 }));
    const jumped = chat.jumpTo({ messageSeq: 8 });
    await open(chat);
    await jumped;
    const hit = chat.messages.find((each) => each.messageSeq === 8);
    assert.deepEqual([chat.messages.length, chat.hasOlder, chat.hasNewer], [6, true, true]);
    await post(team, ben, "meanwhile");
    await api.messageRevoke({ ...team, login_uid: ben, message_id: hit.messageId });
    await until(() => chat.messages.some((each) => each.isRemoved) && chat.lastMessage.text === "meanwhile");
    while (chat.hasOlder || chat.hasNewer) {
      await Promise.all([chat.loadOlder(), chat.loadNewer()]);
    }
    assert.deepEqual(seqs(chat), numbers(1, 31));
  });

  scenario("search, members and presence", WAYS, async ({ ann, ben, logIn, teamOf }) => {
    await post(person(ann), ben, "the needle");
    const client = await logIn(ann);
    let hit;
    await until(async () => {
      [hit] = (await client.search("needle")).messages;
      return hit;
    });
    const chat = client.chat(hit.channelId, hit.channelType);
    await chat.jumpTo(hit);
    assert.deepEqual([chat.id, texts(chat.messages), client.supports("search")], [ben, ["the needle"], true]);
    assert.equal(client.chat(`${ben}@${ann}`), chat);
    assert.deepEqual((await client.search("needle", { chat: teamOf(client) })).messages, []);
    assert.deepEqual(await teamOf(client).members(), { uids: [ann, ben], count: 2, next: "" });
    assert.deepEqual(await chat.presence(), [{ uid: ben, isOnline: false, lastSeen: 0 }]);
    assert.equal((await teamOf(client).presence([ann]))[0].isOnline, true);
  });

  scenario("calls obey the limits of the connection", ["connection"], async ({ ann, ben, team, logIn, teamOf }) => {
    await post(team, ben, "react to me");
    const client = await logIn(ann);
    const chat = teamOf(client);
    const refusals = new Set();
    client.network.drops = ({ error }) => void (error && refusals.add(error.data.code));
    while (refusals.size === 0) {
      await Promise.all(numbers(1, 10).map((emoji) => chat.react(chat.lastMessage, emoji)));
    }
    assert.deepEqual([...refusals], ["rate_limited"]);
  });

  scenario("a long list is usable after its first page", WAYS, async ({ ann, ben, create }) => {
    await writeFromMany(ann, ben, 450);
    const client = await create(ann, { chatCount: Infinity });
    const texts = [];
    let first;
    client.on("message", ({ text }) => texts.push(text));
    client.on("state", ({ state }) => {
      first ??= state === "connected" ? [client.chats.length, client.unread] : undefined;
    });
    client.start();
    await until(() => client.chats.length === 451);
    // A busy machine can look like a slow network. Then the second request has a size too, and no longer fills the page.
    const isSlow = client.network.bodies[1].page_bytes !== undefined;
    assert.deepEqual([isSlow ? first[0] < 200 : first[0], first[1]], [isSlow || 200, 450]);
    assert.deepEqual([client.unread, client.hasMoreChats, texts], [450, false, []]);
    assert(client.network.bodies.at(-1).chats);
  });

  scenario("a list goes on after its end, with one more pass", WAYS, async ({ ann, ben, logIn }) => {
    await writeFromMany(ann, ben, 450);
    const client = await logIn(ann, { chatCount: 5 });
    const texts = [];
    client.on("message", ({ text }) => texts.push(text));
    client.network.bodies = [];
    const steps = [[client.chats.length, client.unread]];
    while (client.hasMoreChats) {
      await client.loadMoreChats();
      steps.push([client.chats.length, client.unread]);
    }
    assert.deepEqual(
      steps,
      [5, 205, 405, 451].map((count) => [count, 450]),
    );
    assert.equal(client.network.bodies.filter((body) => body.limit).length, 1);
    await client.refresh();
    assert.deepEqual([client.chats.length, client.unread, texts], [451, 450, []]);
  });

  scenario("a chat after the end delivers at once, and opens", WAYS, async ({ ann, ben, logIn }) => {
    await writeFromMany(ann, ben, 6);
    const client = await logIn(ann, { chatCount: 2 });
    const [writer, opened] = numbers(1, 6)
      .map((number) => client.chat(`${ben}-${number}`))
      .filter((chat) => !client.chats.includes(chat));
    await open(opened);
    await client.refresh();
    assert.deepEqual([opened.unread, opened.firstUnreadSeq, texts(opened.messages), client.unread], [1, 1, ["hi"], 6]);

    const release = client.network.holdCalls();
    const delivered = new Promise((resolve) => client.on("message", resolve));
    await post(person(ann), writer.id, "again");
    assert.deepEqual([(await delivered).text, client.unread], ["again", 7]);
    release();
    await until(() => writer.unread === 2);
    assert.equal(client.unread, 7);
    await takeCalls(client);
    await client.refresh();
    assert.deepEqual([client.unread, await takeCalls(client)], [7, ["sync", "changes"]]);
  });

  scenario("a bot gets all unread chats, and a list only those", WAYS, async ({ ann, ben, create, logIn }) => {
    await writeFromMany(ann, ben, 210);
    await api.conversationsClearUnread({ uid: ann, ...person(`${ben}-1`) });
    const bot = await create(ann, { chatCount: 3, start: "unread" });
    const senders = [];
    bot.on("message", ({ fromUid }) => senders.push(fromUid));
    await untilSynced(bot, () => bot.start());
    assert.deepEqual([senders.length, new Set(senders).size, senders.includes(`${ben}-1`)], [209, 209, false]);
    assert.deepEqual(ids(await logIn(ann, { unreadOnly: true })).sort(), senders.sort());
  });

  scenario("a bot's answer before a crash hides no question", WAYS, async ({ ann, ben, create, logIn }) => {
    const restart = async (positions) => {
      const bot = await create(ann, { start: "unread", positions });
      const questions = [];
      bot.on("message", ({ fromUid, text }) => fromUid === ben && questions.push(text));
      await untilSynced(bot, () => bot.start());
      bot.stop();
      return questions;
    };
    const first = await logIn(ann, { start: "unread" });
    first.stop();
    // A client that has not connected yet passes on what it was given.
    const { positions } = await create(ann, { start: "unread", positions: first.positions });
    await post(person(ann), ben, "one");
    await post(person(ann), ben, "two");
    await post(person(ben), ann, "the answer to one");
    assert.deepEqual(await restart(positions), ["one", "two"]);
    assert.deepEqual(await restart({}), []);
  });

  scenario("a listener gets exactly the messages of its memberships", WAYS, async ({ ann, ben, team, logIn }) => {
    const client = await logIn(ann);
    const [received, errors] = [[], []];
    client.on("message", ({ text }) => received.push(text));
    const change = (method) => api[method]({ ...team, subscribers: [ann] });
    await change("channelSubscriberRemove");
    await post(team, ben, "absent");
    await change("channelSubscriberAdd");
    await post(team, ben, "back");
    await until(() => received.length > 0);
    await whileCut(client, async () => {
      await post(team, ben, "first");
      await change("channelSubscriberRemove");
      await post(team, ben, "absent");
      await change("channelSubscriberAdd");
      await post(team, ben, "second");
      await post(team, ben, "goodbye");
      await change("channelSubscriberRemove");
      await post(team, ben, "too late");
    });
    await until(() => received.includes("goodbye"));
    client.on("error", (error) => errors.push(error));
    assert.ok(await client.refresh());
    assert.deepEqual([received, errors], [["back", "first", "second", "goodbye"], []]);
    assert.deepEqual([ids(client), client.unread], [[], 0]);
  });

  scenario("a program that resumes gets chats outside its list", WAYS, async ({ ann, ben, team, create, logIn }) => {
    const first = await logIn(ann);
    const { positions } = first;
    first.stop();
    const visited = { ...team, channel_id: `visited-${ann}` };
    const room = { channel_id: `room-${ann}`, channel_type: 9 };
    await api.channelBlacklistAdd({ ...team, uids: [ann] });
    for (const chat of [visited, room]) {
      await api.channel({ ...chat, subscribers: [ann, ben] });
    }
    const due = [];
    for (const chat of [team, visited, room, team, visited, room]) {
      due.push(`${chat.channel_id} ${due.length}`);
      await post(chat, ben, due.at(-1));
    }
    await api.channelSubscriberRemove({ ...visited, subscribers: [ann] });
    const client = await create(ann, { positions });
    const received = [];
    client.on("message", ({ text }) => received.push(text));
    await untilSynced(client, () => client.start());
    assert.deepEqual([received.sort(), ids(client), client.unread], [due.sort(), [], 0]);
  });

  scenario("a bot repeats no chat that is older than its positions", WAYS, async ({ ann, ben, create }) => {
    await post(person(ann), ben, "old");
    await post(person(ben), ann, "the answer");
    const { timestamp } = (await api.conversationSync({ uid: ann, msg_count: 1 })).find(
      (each) => each.channel_id === ben,
    );
    // Timestamps are whole seconds, so the chat needs a message of a later one.
    await until(() => Date.now() / 1000 > timestamp + 1);
    await post(person(ann), ben, "new");
    const bot = await create(ann, { start: "unread", positions: { "0:since": timestamp + 1 } });
    const received = [];
    bot.on("message", ({ text }) => received.push(text));
    // Nor may the positions lead the next bot to the beginning, while this one still reads the chat's age.
    const stored = new Set();
    bot.network.drops = bot.network.intercept = () => void stored.add(bot.positions[`1:${ben}`]);
    await untilSynced(bot, () => bot.start());
    assert.deepEqual([received, stored.has(0)], [["new"], false]);
  });

  scenario("a new chat that needs no read is in the positions", WAYS, async ({ ann, ben, logIn }) => {
    const client = await logIn(ann);
    const received = [];
    client.on("message", ({ text }) => received.push(text));
    // So the entry comes first. It has a read position, as that of an old chat would, and the only message.
    client.network.drops = ({ method }) => method === "recv";
    await post(person(ben), ann, "question");
    await untilSynced(client, () => client.reconnect());
    client.network.drops = () => false;
    await post(person(ann), ben, "answer");
    await until(() => received.includes("answer"));
    assert.equal(client.positions[`1:${ben}`], 2);
  });

  scenario("stale chats are synced by name in one call", WAYS, async ({ ann, ben, logIn }) => {
    const client = await logIn(ann);
    client.network.bodies = [];
    const release = client.network.holdCalls();
    await writeFromMany(ann, ben, 8);
    await until(() => client.unread === 8);
    release();
    await takeCalls(client);
    await until(() => client.network.bodies.flatMap((body) => body.chats ?? body).length === 8);
    assert(client.network.bodies.length <= 2 && client.network.bodies.every((body) => body.chats ?? body.channel_id));
  });

  scenario("a cut preview stays out of the messages", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    const [first, second, third] = ["first", "second", "third"].map((word) => word.repeat(20));
    await post(team, ben, first);
    const client = await logIn(ann, { previewBytes: 40 });
    const chat = teamOf(client);
    assert.deepEqual([chat.lastMessage.text, chat.lastMessage.isCut, chat.messages], [first.slice(0, 40), true, []]);
    await post(team, ben, "short");
    await until(() => chat.lastMessage.text === "short");
    await whileCut(client, () => post(team, ben, second));
    await until(() => chat.lastMessage.isCut);
    await open(chat);
    assert.deepEqual([texts(chat.messages), chat.lastMessage.isCut], [[first, "short", second], undefined]);
    const delivered = new Promise((resolve) => client.on("message", resolve));
    await whileCut(client, () => post(team, ben, third));
    assert.equal((await delivered).text, third);
  });

  scenario("a reply's original is fetched by its seq", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    const { message_id } = await post(team, ben, "scam");
    await post(team, ben, "fine");
    await api.messageRevoke({ ...team, login_uid: ben, message_id });
    const found = await teamOf(await logIn(ann)).fetchMessages([2, 7, 1]);
    assert.deepEqual([texts(found), found[0].isRemoved], [["", "fine"], true]);
  });

  scenario("rules that hide a chat also cover its seqs and its count", ["forwarded"], async ({ ann, ben, team }) => {
    await post(team, ben, "secret");
    const backend = createBackend(api, ann, { allow: ({ call }) => call !== "history" });
    await assert.rejects(backend("messages", { ...team, seqs: [1] }), { status: 403 });
    const { beyond, unread, unread_beyond } = await backend("sync", { rest: true, limit: 0 });
    assert.deepEqual([beyond, unread, unread_beyond], [1, undefined, undefined]);
  });

  scenario("only a small group is opened with read counts", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    await post(team, ann, "who reads this?");
    const countOfNewDevice = async () => {
      const chat = teamOf(await logIn(ann));
      await open(chat);
      return chat.lastMessage.unreadCount;
    };
    assert.equal(await countOfNewDevice(), 1);
    await api.channelSubscriberAdd({ ...team, subscribers: numbers(1, 99).map((number) => `${ben}-${number}`) });
    assert.equal(await countOfNewDevice(), undefined);
  });

  scenario("viewers of a large group spread their reads", ["connection"], async ({ ann, ben, team, logIn, teamOf }) => {
    await api.channelSubscriberAdd({ ...team, subscribers: numbers(1, 500).map((number) => `${ben}-${number}`) });
    const { message_id } = await post(team, ben, "react to me");
    const client = await logIn(ann);
    const chat = teamOf(client);
    await open(chat);
    await client.refresh();
    await takeCalls(client);
    // A read without a delay starts before the event loop's next turn.
    const callsAfterHint = new Promise((resolve) => {
      client.on("change", () => setImmediate(() => resolve([...client.network.calls])));
    });
    await api.messageReact({ ...team, login_uid: ben, message_id, emoji: "x" });
    assert.deepEqual(await callsAfterHint, []);
    await until(() => chat.lastMessage.reactions.length > 0);
  });

  scenario("a message before a later page is not lost", ["forwarded"], async ({ ann, ben, create }) => {
    await post(person(ann), ben, "old");
    const server = createBackend(api, ann, { wsUrl: NODES });
    let isFirst = true;
    const backend = async (name, body) => {
      const answer = await server(name, body);
      if (name !== "sync" || !isFirst) {
        return answer;
      }
      isFirst = false;
      await post(person(ann), ben, "before the login");
      return { ...answer, chats: [], rest: [[ben, 1, 1]] };
    };
    const client = await create(ann, { backend });
    const delivered = new Promise((resolve) => client.on("message", resolve));
    client.start();
    assert.equal((await delivered).text, "before the login");
  });

  scenario(
    "503 is repeated, unless it asks for an upgrade",
    ["forwarded"],
    async ({ ann, ben, team, logIn, teamOf }) => {
      const { message_id } = await post(team, ben, "react to me");
      const client = await logIn(ann);
      const chat = teamOf(client);
      const errors = [];
      let refusedCount = 0;
      await open(chat);
      client.on("error", (error) => errors.push(error));
      client.network.intercept = (name) => {
        if (name === "unread") {
          throw new BackendError("run `wukong cluster upgrade`", 503, "unavailable");
        }
        if (name === "changes" && ++refusedCount <= 2) {
          throw new BackendError("too many calls", 503, "unavailable", 100);
        }
      };
      await api.messageReact({ ...team, login_uid: ben, message_id, emoji: "x" });
      await until(() => chat.lastMessage.reactions.length > 0);
      await assert.rejects(chat.markUnread(), { status: 503 });
      assert.deepEqual([errors, client.network.calls.filter((name) => name === "unread").length], [[], 1]);
    },
  );

  test("profiles are requested in batches, and cached", async () => {
    const batches = [];
    const profiles = (uids, type) => {
      batches.push([uids.length, type]);
      return { 1: { name: `one of type ${type}` } };
    };
    const client = new WukongClient({ url: NODES, uid: "nobody", profiles });
    const draw = () => [...numbers(1, 120), "constructor"].map((uid) => client.profile(uid).name);
    let names;
    client.subscribe(() => {
      names = [client.chat("1", GROUP).profile.name, ...draw()];
    });
    await until(() => names[0] === "one of type 2" && names[1] === "one of type 1");
    assert.deepEqual([names[2], names.at(-1), `${batches}`], ["2", "constructor", "1,2,100,1,21,1"]);
  });
});

test("the constructor names an invalid option of the list", () => {
  for (const option of [{ chatCount: -1 }, { chatCount: 10.5 }, { previewBytes: Infinity }]) {
    const message = new RegExp(`^${Object.keys(option)[0]} must be a whole number`);
    assert.throws(() => new WukongClient({ url: "ws://127.0.0.1:1", uid: "ann", ...option }), { message });
  }
});
