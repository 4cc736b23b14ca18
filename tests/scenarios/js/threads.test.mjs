/** Threads in the client and under a backend's rules. tests/released runs the first test with the released package. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createBackend } from "wukong-im-client/backend";
import { scenario } from "./scenario.mjs";
import { api, until } from "./setup.mjs";
import { cut, GRANTS, group, open, post, texts, untilSynced, WAYS } from "./ways.mjs";

const startThread = async (chat, uid) => ({ thread_root_message_id: (await post(chat, uid, "root")).message_idstr });

const reply = (chat, thread, uid, text) => post({ ...chat, ...thread }, uid, text);

test("the rules for a chat cover its threads", async () => {
  const [open, hidden] = ["open", "hidden"].map(group);
  const bodies = [];
  for (const chat of [open, hidden]) {
    await api.channel({ ...chat, subscribers: ["author", "reader"] });
    await api.channelModeratorAdd({ ...chat, uids: ["reader"] });
    await api.channelRules({ ...chat, reports: "moderators" });
    const thread = await startThread(chat, "author");
    const { message_idstr } = await reply(chat, thread, "author", `noon ${chat.channel_id}`);
    bodies.push({ ...chat, ...thread, message_id: message_idstr, seqs: [1], after: "0", text: "noon" });
    for (const name of ["pin", "report"]) {
      await createBackend(api, "reader", { grants: GRANTS })(name, bodies.at(-1));
    }
  }
  const { calls } = await createBackend(api, "reader", { grants: GRANTS })("session", {});
  const reads = ["history", "messages", "pins", "search", "reports", "threads", "replies"];
  for (const rule of [
    { allow: ({ call, channelId }) => call !== "history" || channelId !== "hidden" },
    { isMember: ({ channelId }) => channelId !== "hidden" },
  ]) {
    const call = createBackend(api, "reader", { grants: GRANTS, ...rule });
    for (const name of reads.filter((each) => calls.includes(each))) {
      for (const [index, { thread_root_message_id, ...inChat }] of bodies.entries()) {
        const results = [inChat, bodies[index]].map((body) => call(name, body).catch(({ status }) => status));
        const isRead = JSON.stringify(await Promise.all(results)).includes(`"${inChat.message_id}"`);
        assert.equal(isRead, index === 0, `${name} in ${inChat.channel_id}`);
      }
    }
    const { chats } = await call("sync", { unlisted: true });
    assert.deepEqual(
      chats.flatMap((each) => each.last_reply_id ?? []),
      [bodies[0].message_id],
    );
    // The hidden chat has the newest reply. Its id must reach the client, which then gets nothing of that chat.
    assert.equal((await call("sync", { limit: 0 })).replies_beyond, bodies[1].message_id);
    const replied = await call("sync", { replied_after: bodies[0].message_id });
    assert.deepEqual(
      replied.chats.map(({ tag, ...rest }) => rest),
      [{ ...hidden, hidden: true }],
    );
    const { messages } = await call("search", { text: "noon" });
    assert.deepEqual(
      messages.map((each) => each.message_id),
      [bodies[0].message_id],
    );
  }
  const asked = [];
  await createBackend(api, "reader", { allow: (access) => asked.push(access) })("react", { ...bodies[0], emoji: "x" });
  const [{ channelId, channelType, message }] = asked;
  assert.deepEqual(
    [channelId, channelType, message.channel_id, message.thread_root_message_id],
    ["open", 2, "open", bodies[0].thread_root_message_id],
  );
});

scenario("a client reports pushed and missed replies once, without an error or a new chat", WAYS, async (given) => {
  const { ann, ben, team, logIn } = given;
  const [old, young] = [await startThread(team, ann), await startThread(team, ann)];
  await reply(team, old, ann, "before");
  const client = await logIn(ben);
  const [messages, errors] = [[], []];
  client.on("message", (message) => messages.push(message));
  client.on("error", (error) => errors.push(error));
  await client.refresh();
  await reply(team, young, ann, "1");
  const { message_idstr } = await reply(team, old, ann, "2");
  await api.userCall({ uid: ann, call: "recall", body: { ...team, ...old, message_id: message_idstr } });
  await post(team, ann, "3");
  await until(() => texts(messages).includes("3"));
  cut(client);
  await reply(team, old, ann, "missed");
  await untilSynced(client, () => {
    client.network.isCut = false;
    client.reconnect();
  });
  await reply(team, old, ann, "4");
  await post(team, ann, "5");
  await until(() => texts(messages).includes("5"));
  await client.refresh();
  const kept = Object.keys(client.positions).filter((key) => key.startsWith("13:"));
  assert.deepEqual(
    [texts(messages), errors, client.chats.length, kept],
    [["1", "2", "3", "missed", "4", "5"], [], 1, []],
  );
});

scenario("two users talk in a thread of their chat, and the root's author follows it", WAYS, async (given) => {
  const { ann, ben, logIn } = given;
  const [client, phone, other] = [await logIn(ann), await logIn(ann), await logIn(ben)];
  const [chat, theirs] = [client.chat(ben), other.chat(ann)];
  const unreadOf = ({ unreadThreads }) => unreadThreads.map(({ root, unread }) => `${root?.text} ${unread}`).join();
  await open(chat);
  const root = await chat.send("Where?");
  assert.equal(unreadOf(phone), "");
  await theirs.thread(root).send("At the station");
  await until(() => chat.messages[0].thread?.unread === 1 && unreadOf(phone) === "Where? 1");
  const thread = chat.thread(root);
  await open(thread);
  assert.deepEqual([texts(thread.messages), thread.firstUnreadSeq, client.unread], [["At the station"], 1, 0]);
  await thread.markRead();
  await thread.unfollow();
  await until(() => unreadOf(phone) === "");
  await thread.react(thread.messages[0], "👍");
  await theirs.thread(root).send("At noon");
  await until(() => thread.messages.length === 2);
  const { threads } = await phone.chat(ben).listThreads();
  const { replyCount, repliers, isFollowing, unread } = threads[0];
  assert.deepEqual([replyCount, repliers, isFollowing, unread], [2, [ben], false, 0]);
  assert.deepEqual([thread.summary.replyCount, thread.messages[0].reactions], [2, [{ uid: ann, emoji: "👍" }]]);
});

scenario("replies that came while an own one waited stay unread on all devices", WAYS, async (given) => {
  const { ann, ben, team, logIn, teamOf } = given;
  const [first, second] = [await startThread(team, ann), await startThread(team, ann)];
  const client = await logIn(ben);
  const threads = [first, second].map((each) => teamOf(client).thread({ messageId: each.thread_root_message_id }));
  await open(threads[0]);
  cut(client);
  const sent = threads.map((thread) => thread.send("written offline"));
  for (const thread of [first, second]) {
    await reply(team, thread, ann, { type: 1, content: "@ben", mention: { uids: [ben] } });
  }
  client.network.isCut = false;
  client.reconnect();
  await Promise.all(sent);
  const phone = await logIn(ben, { unreadOnly: true });
  await teamOf(phone).markRead({ messageSeq: 2 });
  const describe = (device) => device.unreadThreads.map(({ unread, isMentioned }) => `${unread} ${isMentioned}`).join();
  await until(() => [client, phone].every((device) => describe(device) === "1 true,1 true"));
  const fresh = await logIn(ben, { unreadOnly: true });
  await until(() => describe(fresh) === "1 true,1 true");
  await Promise.all(threads.map((thread) => thread.markRead()));
  await until(() => describe(fresh) === "");
});

scenario("a program that was removed gets the replies that it had not finished", WAYS, async (given) => {
  const { ann, ben, team, create, logIn } = given;
  const thread = await startThread(team, ann);
  const heard = [];
  const first = await logIn(ben);
  first.on("message", (message) => heard.push(message));
  await reply(team, thread, ann, "done");
  await reply(team, thread, ann, "unfinished");
  await until(() => heard.length === 2);
  first.stop();
  await reply(team, thread, ann, "missed");
  await api.channelSubscriberRemove({ ...team, subscribers: [ben] });
  await reply(team, thread, ann, "absent");
  const resumed = await create(ben, { positions: { ...first.positions, [`13:${heard[0].channelId}`]: 1 } });
  resumed.on("message", (message) => heard.push(message));
  await untilSynced(resumed, () => resumed.start());
  assert.deepEqual(texts(heard), ["done", "unfinished", "unfinished", "missed"]);
});

scenario("a moderator finds a reply in the search and the reports of its chat, and recalls it", WAYS, async (given) => {
  const { ann, ben, team, logIn, teamOf } = given;
  await api.channelModeratorAdd({ ...team, uids: [ann] });
  await api.channelRules({ ...team, reports: "moderators" });
  const thread = await startThread(team, ben);
  await post(team, ben, "later");
  await reply(team, thread, ben, "spam");
  const client = await logIn(ann, { pageCount: 1 });
  const chat = teamOf(client);
  const [hit] = (await client.search("spam", { chat })).messages;
  await chat.report(hit);
  await chat.jumpTo(hit);
  assert.deepEqual([chat.messages[0].text, client.chat(hit.channelId, hit.channelType).parent], ["root", chat]);
  const [{ message }] = (await chat.reportedMessages()).reports;
  await chat.recall(message);
  await chat.dismissReports(message);
  const [recalled] = await chat.thread(chat.messages[0]).fetchMessages([1]);
  assert.deepEqual([recalled.revoker, (await chat.reportedMessages()).reports], [ann, []]);
});
