import assert from "node:assert/strict";
import { test } from "node:test";
import { GROUP, PERSON, WukongClient } from "wukong-im-client";
import { WukongApi, createBackend } from "wukong-im-client/backend";
import { api, connect, listen, serve, until } from "./setup.mjs";

const backend = await serve();
const texts = messages => messages.map(each => each.text);
const numbers = (first, last) => Array.from({ length: last - first + 1 }, (_, at) => `${first + at}`);
const group = id => ({ channel_id: id, channel_type: GROUP });
const post = async (place, from_uid, payload, more) => (await api.messageSend({ ...place, from_uid, payload, ...more })).data;

async function logIn(t, uid, options) {
  const client = await connect(backend, uid, options);
  t.after(() => client.stop());
  return client;
}

async function whileOffline(client, action) {
  client.isOffline = true;
  client.reconnect();
  await action();
  client.isOffline = false;
}

test("lost, repeated and missed messages are delivered once and in order", async t => {
  await api.channel({ ...group("order"), subscribers: ["ann", "ben"] });
  await post(group("order"), "ann", "old");
  const ben = await logIn(t, "ben");
  ben.drop = ({ method, params }) => method === "recv" && params.messageSeq === 2;
  for (const text of numbers(1, 2)) await post(group("order"), "ann", text);
  await until(() => ben.received.length === 2);
  await whileOffline(ben, async () => {
    await Promise.all(numbers(1, 120).map(text => post(group("order"), "ann", text)));
    // A chat that begins now is delivered from its beginning, even if another device has read it.
    for (const text of ["a", "b"]) await post({ channel_id: "ben", channel_type: PERSON }, "cat", text);
    await api.conversationsClearUnread({ uid: "ben", channel_id: "cat", channel_type: PERSON });
    await post({ channel_id: "ben", channel_type: PERSON }, undefined, "from the system");
  });
  await until(() => ben.received.length === 125);
  const from = (client, id) => client.received.filter(each => each.channelId === id);
  assert.deepEqual(from(ben, "order").map(each => `${each.messageSeq}`), numbers(2, 123));
  assert.deepEqual(texts([...from(ben, "cat"), ...from(ben, "")]), ["a", "b", "from the system"]);
  assert.deepEqual([ben.chat("order", GROUP).unread, ben.chat("cat").unread], [123, 0]);

  ben.stop();
  await post(group("order"), "ann", "later");
  assert.deepEqual(texts((await logIn(t, "ben", { positions: ben.positions })).received), ["later"]);

  // After a backup was restored, positions are ahead of the server.
  const restored = await logIn(t, "ben", { positions: { "2:order": 500, "1:new": 7 } });
  await post(group("order"), "ann", "again");
  await post({ channel_id: "ben", channel_type: PERSON }, "new", "anew");
  await until(() => restored.received.length === 2);
});

test("a message whose acknowledgement is lost is stored and shown once", async t => {
  const dan = await logIn(t, "dan"), chat = dan.chat("eve");
  dan.drop = ({ id }) => id?.startsWith("send");
  const sent = chat.send("hello");
  await until(async () => await dan.refresh() && chat.lastMessage.messageSeq);
  dan.drop = () => false;
  dan.reconnect();
  assert.equal((await sent).messageSeq, 1);
  assert.deepEqual([texts(chat.messages), dan.received], [["hello"], []]);
  await assert.rejects(dan.chat("order", GROUP).send("no member"), { code: 3, message: "not a member of this group" });
  assert.deepEqual(dan.chat("order", GROUP).messages, []);
});

test("a message that cannot be sent is refused, and does not hold up the next", async t => {
  const jon = await logIn(t, "jon"), text = size => "x".repeat(size - 2);
  await assert.rejects(jon.send("7", PERSON, text(2 << 20)), { code: 9 });
  await assert.rejects(jon.send(7, PERSON, "a number as id"), TypeError);
  assert.equal((await jon.send("7", PERSON, text(640 << 10))).messageSeq, 1);
});

test("stored commands are delivered once and in order, also those that were missed, but not to their sender", async t => {
  const [kim, lee] = await Promise.all([logIn(t, "kim", { commands: true }), logIn(t, "lee")]);
  const command = (from, text) => post({ channel_id: "kim", channel_type: PERSON }, from, text, { header: { sync_once: 1 } });
  await whileOffline(kim, async () => {
    await Promise.all(numbers(1, 101).map(() => command("max", "missed")));
    await command(undefined, "system");
    kim.drop = ({ params }) => params?.type === "message_updates.ready"; // delays the catch-up
  });
  await until(() => kim.state === "connected");
  await command("max", "live");
  await until(async () => kim.commands.length === 103 && !(await api.messageSync({ uid: "kim" })).length);
  const from = id => texts(kim.commands.filter(each => each.channelId === id));
  assert.deepEqual([from("max"), from("")], [[...Array(101).fill("missed"), "live"], ["system"]]);

  // The command of a client has a seq of the chat, so both clients find it in the history too.
  await lee.chat("kim").send("by a client", { syncOnce: true });
  await lee.chat("kim").send("next");
  await until(() => kim.received.length && lee.positions["1:kim"] === 2);
  await kim.refresh();
  assert.deepEqual([texts(kim.commands.slice(103)), lee.commands], [["by a client"], []]);
});

test("a running or resumed program gets each command since its start, although the phone has acknowledged it", async t => {
  const header = { sync_once: 1 };
  const command = async text => {
    await post({ channel_id: "pam", channel_type: PERSON }, "max", `${text} in a chat`, { header });
    await api.messageSend({ subscribers: ["pam"], header, payload: { type: 1, content: `${text} by name` } });
    return [`${text} in a chat`, `${text} by name`];
  };
  const acknowledge = async () => {
    await api.messageSync({ uid: "pam" });
    await api.messageSyncack({ uid: "pam", last_message_seq: 1 });
  };
  await command("old");
  const first = await logIn(t, "pam"), expected = [];
  assert.equal((await api.messageSync({ uid: "pam" })).length, 2);
  await whileOffline(first, async () => {
    expected.push(...await command("missed"));
    await acknowledge();
  });
  await until(() => first.commands.length === 2);
  expected.push(...await command("live"));
  await until(() => first.commands.length === 4);
  first.stop();
  expected.push(...await command("stopped"));
  await acknowledge();
  const second = await logIn(t, "pam", { positions: first.positions });
  await until(() => second.commands.length >= 2);
  assert.deepEqual(texts([...first.commands, ...second.commands]), expected);
});

test("unreadClear of the system account lowers the count, and keeps a message that came after the read", async t => {
  const nia = await logIn(t, "nia"), chat = nia.chat("oli"), place = { channel_id: "nia", channel_type: PERSON };
  const param = { channel_id: "oli", channel_type: PERSON, unread: 0 };
  const announce = from => post(place, from, { type: 99, cmd: "unreadClear", param }, { header: { sync_once: 1, no_persist: 1 } });
  for (const text of numbers(1, 2)) await post(place, "oli", text);
  await until(async () => await nia.refresh() && chat.unread === 2);
  nia.drop = ({ params }) => params?.type === "chat_changed"; // as with a server that sends none
  await api.conversationsClearUnread({ ...param, uid: "nia" });
  await post(place, "oli", "after the read");
  await announce("oli");
  await until(() => nia.commands.length && chat.unread === 3);

  nia.isOffline = true; // the first request for the list fails
  const failed = new Promise(resolve => nia.on("error", resolve));
  await announce(undefined);
  await failed;
  nia.isOffline = false;
  await until(() => chat.unread === 1);
  assert.equal(nia.commands.length, 1);
});

test("messages that wait behind a gap stay unread when the chat is marked as read", async t => {
  const rex = await logIn(t, "rex"), chat = rex.chat("sam"), place = { channel_id: "rex", channel_type: PERSON };
  await post(place, "sam", "1");
  await until(() => chat.unread === 1);
  // The first message of a chat causes a sync a moment later, which would close the gap.
  await rex.refresh();
  let marked;
  rex.drop = ({ method, params }) => {
    if (method === "recv" && params.messageSeq === 3) queueMicrotask(() => marked = chat.markRead());
    return method === "recv" && params.messageSeq === 2;
  };
  for (const text of numbers(2, 3)) await post(place, "sam", text);
  await until(() => rex.received.length === 3);
  await marked;
  assert.equal(chat.unread, 2);
});

test("an agent gets the messages of all its chats, although their seqs are the same", async t => {
  const agent = await logIn(t, "agent");
  for (const uid of ["pam", "quin"]) await post({ channel_id: "agent", channel_type: 11 }, uid, uid);
  await until(() => agent.received.length === 2);
  await agent.refresh();
  assert.deepEqual([texts(agent.received).sort(), agent.chats], [["pam", "quin"], []]);
});

test("both users see typing, edits, recalls, reactions, pins, read marks and streams, also after a reconnect", async t => {
  const [fay, gus] = await Promise.all([logIn(t, "fay"), logIn(t, "gus")]), [hers, his] = [fay.chat("gus"), gus.chat("fay")];
  hers.subscribe(() => {});
  hers.sendTyping();
  await until(() => his.typing[0] === "fay");
  await Promise.all(["one", "two"].map(text => hers.send(text)));
  await until(() => his.unread === 2 && hers.messages[1].messageSeq);
  assert.deepEqual(his.typing, []);
  const [one, two] = hers.messages;
  await hers.edit(one, "first");
  await assert.rejects(hers.edit(one, "stale"), { status: 409, code: "version_conflict" });
  await until(() => gus.updates.length);
  await whileOffline(gus, () => hers.recall(two));
  await until(() => gus.updates.length === 2);
  assert.deepEqual(gus.updates.map(each => [each.text, each.version, each.revoker]), [["first", 1, ""], ["", 1, "fay"]]);

  await Promise.all([his.react(one, "👍"), his.pin(one), his.markRead()]);
  await until(() => hers.pins.length && hers.messages[0].readCount && hers.messages[0].reactions.length);
  assert.deepEqual(hers.messages[0].reactions, [{ uid: "gus", emoji: "👍" }]);

  const stream = { channel_id: "gus", channel_type: PERSON, from_uid: "fay", client_msg_no: "stream" };
  const write = (event_type, delta) => api.messageEvent({ ...stream, event_type, event_id: event_type + delta, payload: { kind: "text", delta } });
  const { message_id: id } = await post(stream, "fay", "", { is_stream: 1 }), event = new Promise(resolve => gus.on("stream", resolve));
  await write("stream.delta", "a");
  await until(() => his.lastMessage.text === "a" && his.lastMessage.isStreaming);
  assert.equal((await event).message_id, id);
  await whileOffline(gus, () => write("stream.delta", "b"));
  await until(() => his.lastMessage.text === "ab");
  gus.drop = ({ params }) => params?.type === "stream.delta";
  await write("stream.delta", "c");
  await write("stream.finish", "");
  await until(() => !his.lastMessage.isStreaming);
  assert.deepEqual([texts(gus.received), texts(gus.updates.slice(2))], [["one", "two", ""], ["abc"]]);
});

test("the handler serves a user only their own chats and messages", async () => {
  const members = ["hal", "hal0", "hak\u{10FFFF}x", "名"];
  await api.channel({ ...group("private"), subscribers: members });
  const { message_id } = await post(group("private"), "hal", "secret");
  const { message_id: between } = await post({ channel_id: "hal0", channel_type: PERSON }, "hal", "secret");
  const fields = { message_id, payload: "e30=", version: "0", epoch: "0", request_id: "1", emoji: "x", login_uid: "hal", uid: "hal" };
  const call = (uid, name, body, options) => createBackend(api, uid, options)(name, { ...fields, ...body });
  await api.channel({ ...group("private____cmd"), subscribers: ["ha"] });
  const owned = [["hal|ha", 3], ["hal", 10]].map(([channel_id, channel_type]) => ({ channel_id, channel_type }));
  const pairs = [PERSON, 11].map(channel_type => ({ channel_id: "hal@hal0", channel_type }));
  const places = [group("private"), group("private____cmd"), ...owned, ...pairs];
  for (const place of owned) await call("hal", "history", place);
  for (const name of ["history", "changes", "pins", "read", "unread", "edit", "recall", "react", "pin", "unpin"]) {
    for (const place of places) await assert.rejects(call("ha", name, place), { status: 403, code: "channel_not_accessible" });
  }
  for (const uid of members) assert.equal((await call(uid, "history", group("private"))).messages.length, 1);
  await assert.rejects(call("ha", "react", { channel_id: "hal0", channel_type: PERSON, message_id: between }), { status: 404 });
  for (const name of ["edit", "recall"]) await assert.rejects(call("hal0", name, group("private")), { code: "not_author" });
  await assert.rejects(call("hal", "edit", group("private"), { allow: ({ message }) => message.payload.content !== "secret" }), { code: "not_allowed" });
  assert.equal((await call("ha", "history", group("private"), { isMember: () => true })).messages.length, 1);
  assert.deepEqual(await call("ha", "conversations"), []);
});

test("the API has exact ids, decoded payloads, and errors that say what to do", async () => {
  const content = { type: 9, message_id: 5, note: '"message_id":12345678901234567890' };
  const { message_id, message_idstr } = await post(group("ids"), "ida", content);
  const { messages: [found] } = await api.messages({ ...group("ids"), message_ids: [message_id] });
  assert.deepEqual([message_id, found.message_id, found.payload], [message_idstr, message_idstr, content]);
  await assert.rejects(api.message({ ...group("ids"), message_id: "1" }), { status: 404 });
  const { coverage } = await api.conversationList({ uid: "ida" });
  await api.conversationList({ uid: "ida", completed_coverage: coverage });
  await api.channel({ ...group("ids"), disband: 1 });
  await assert.rejects(post(group("ids"), "ida", "late"), { reason: 24 });
  await assert.rejects(new WukongApi({ url: process.env.WUKONG_API }).getBot(), { status: 401, message: /managerToken/ });
  delete globalThis.WebSocket;
  assert.throws(() => new WukongClient({ backend }).start(), /pass the option \{ WebSocket \}/);
});

test("the API repeats a request with a lost answer only if that is safe", async () => {
  const [node] = process.env.WUKONG_API.split(",");
  const losesAnswers = await listen(async (request, response) => {
    await (await fetch(node + request.url, { method: "POST", headers: { token: request.headers.token }, body: Buffer.concat(await request.toArray()) })).text();
    response.destroy();
  });
  const through = first => new WukongApi({ url: [first, node], token: process.env.WUKONG_TOKEN });
  assert.equal((await through(losesAnswers).messageSend({ ...group("once"), payload: "once" })).data.message_seq, 1);
  await assert.rejects(through(losesAnswers).channel(group("once")), { isOutcomeUnknown: true });
  await through(process.env.UNUSED_ADDRESS).channel(group("once"));
});

test("the API recognizes the answer of every route that reads without parameters", async () => {
  const names = Object.getOwnPropertyNames(WukongApi.prototype).filter(name => name.startsWith("get"));
  const statuses = await Promise.all(names.map(name => api[name]().then(() => 200, error => error.status)));
  assert.deepEqual(names.filter((_, at) => statuses[at] === 502), []);
  assert.ok(statuses.filter(status => status === 200).length > 20);
});
