/** Blocks, mutes, reports, and the role, rules and data of a chat, as the client shows them. */
import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { GROUP, WukongClient } from "wukong-im-client";
import { api, until } from "./setup.mjs";
import { MemoryStorage } from "./storages.mjs";
import { createClient, cut, group, numbers, open, person, post, texts, untilSynced } from "./ways.mjs";

const clients = [];
after(() => {
  for (const client of clients) {
    client.stop();
  }
});

/** Defines a test for each way. Ann, Ben and Troll are the members of `team`. */
function scenario(title, body) {
  for (const way of ["connection", "forwarded"]) {
    test(`${title} (${way})`, async ({ mock }) => {
      const suffix = WukongClient.newNumber().slice(0, 8);
      const [ann, ben, troll, id] = ["ann", "ben", "troll", "team"].map((name) => `${name}-${suffix}`);
      const team = group(id);
      const create = async (uid, options) => {
        const client = await createClient(way, uid, options);
        clients.push(client);
        return [client, client.chat(id, GROUP)];
      };
      const logIn = async (uid, options) => {
        const [client, chat] = await create(uid, options);
        await untilSynced(client, () => client.start());
        await open(chat);
        return [client, chat];
      };
      await api.channel({ ...team, subscribers: [ann, ben, troll] });
      await body({ way, ann, ben, troll, team, create, logIn, mock });
    });
  }
}

/** Returns a function with the value that the client's subscribers last saw. */
function watch(client, read) {
  let seen;
  client.subscribe(() => {
    seen = read();
  });
  return () => seen;
}

describe("strangers", { concurrency: 4 }, () => {
  scenario(
    "a block hides all that a user does in a group on every device",
    async ({ ann, ben, troll, team, logIn }) => {
      await post(team, ben, "hello");
      await post(team, troll, "insult");
      const [[phone], [laptop, chat], [, ofBen], [, ofTroll]] = await Promise.all(
        [ann, ann, ben, troll].map((uid) => logIn(uid)),
      );
      await ofBen.send("stop that", { replyTo: ofBen.messages[1] });
      await ofBen.pin(ofBen.messages[1]);
      await ofTroll.react(ofTroll.messages[0], "💩");
      await until(() => chat.pins.length === 1 && chat.messages[0].reactions.length === 1);
      const delivered = [];
      laptop.on("message", ({ text }) => delivered.push(text));

      await phone.block(troll);
      assert.deepEqual(phone.blocked, [troll]);
      await until(() => laptop.blocked.length === 1);
      await ofTroll.send("another insult");
      await laptop.refresh();
      await until(() => chat.unread === 2);
      assert.deepEqual(texts(chat.messages), ["hello", "stop that"]);
      assert.deepEqual([chat.pins, chat.messages[0].reactions, delivered], [[], [], []]);
      assert.deepEqual([chat.lastMessage.text, chat.lastMessage.reply.text], ["stop that", ""]);
      assert.deepEqual(texts(await chat.fetchMessages([1, 2])), ["hello"]);
      await chat.markRead(chat.lastMessage);
      assert.equal(chat.unread, 0);

      await api.channelBlacklistRemove({ ...person(ann), uids: [troll] });
      await until(() => chat.messages.length === 4);
      assert.deepEqual([chat.pins.length, chat.messages[2].reply.text, laptop.blocked], [1, "insult", []]);
    },
  );

  scenario("a blocked user's message is refused, and their chat keeps its history", async ({ ann, troll, logIn }) => {
    const [[client], [ofTroll]] = await Promise.all([logIn(ann), logIn(troll)]);
    await ofTroll.chat(ann).send("first");
    await client.block(troll);
    await assert.rejects(ofTroll.chat(ann).send("second"), { code: 4 });
    await open(client.chat(troll));
    await client.unblock(troll);
    await ofTroll.chat(ann).send("third");
    await until(() => client.chat(troll).messages.length === 2);
    assert.deepEqual(texts(client.chat(troll).messages), ["first", "third"]);
  });

  scenario("a start never shows a hidden message, also from the storage", async ({ ann, ben, troll, team, create }) => {
    await post(team, ben, "hello");
    await post(team, troll, "insult");
    await api.channelBlacklistAdd({ ...person(ann), uids: [troll] });
    const storage = new MemoryStorage();
    for (const isCut of [false, true]) {
      const [client, chat] = await create(ann, { storage, uid: ann });
      const seen = new Set();
      chat.subscribe((messages) => {
        for (const each of [...messages, chat.lastMessage].filter(Boolean)) {
          seen.add(each.text);
        }
      });
      client.network.isCut = isCut;
      client.start();
      await until(() => seen.has("hello") && storage.has("hello"));
      client.stop();
      assert.deepEqual([...seen], ["hello"]);
    }
  });

  scenario("a block that was made while a device was away comes with its login", async ({ ann, troll, logIn }) => {
    const [client] = await logIn(ann);
    cut(client);
    await api.channelBlacklistAdd({ ...person(ann), uids: [troll] });
    client.network.isCut = false;
    await until(() => client.blocked.length === 1);
    await client.logout();
    assert.deepEqual(client.blocked, []);
  });

  scenario("older pages go on past a blocked user's flood", async ({ ann, ben, troll, team, logIn }) => {
    await post(team, ben, "hello");
    await Promise.all(numbers(1, 130).map((text) => post(team, troll, text)));
    await api.channelBlacklistAdd({ ...person(ann), uids: [troll] });
    const [, chat] = await logIn(ann);
    await chat.loadOlder();
    assert.deepEqual(texts(chat.messages), ["hello"]);
  });

  scenario("a refused change shows that a pushed message is locked", async ({ ann, team, logIn }) => {
    const [, chat] = await logIn(ann);
    await api.messageSend({ ...team, from_uid: ann, payload: "offer", locked: 1 });
    await until(() => chat.messages.length === 1);
    await assert.rejects(chat.recall(chat.messages[0]), { code: "message_locked" });
    assert.equal(chat.mayRecall(chat.messages[0]), false);
  });

  scenario("a report reaches the operators", async ({ ann, troll, team, logIn }) => {
    await post(team, troll, "insult");
    const [, chat] = await logIn(ann);
    await chat.report(chat.messages[0], "rude");
    const reports = (await api.getMessageReports()).filter((each) => each.uid === ann);
    assert.deepEqual([reports.length, reports[0].from_uid, reports[0].why], [1, troll, "rude"]);
  });

  scenario("a moderator recalls and mutes until the role ends", async ({ ann, troll, team, logIn }) => {
    await post(team, troll, "spam");
    const [[, chat], [, ofTroll]] = await Promise.all([logIn(ann), logIn(troll)]);
    assert.equal(chat.mayRecall(chat.messages[0]), false);
    await api.channelModeratorAdd({ ...team, uids: [ann] });
    await until(() => chat.isModerator);
    assert.deepEqual([chat.mayRecall(chat.messages[0]), chat.mayEdit(chat.messages[0])], [true, false]);
    assert.deepEqual((await ofTroll.members()).moderators, [ann]);
    await chat.recall(chat.messages[0]);
    await chat.muteMember(troll, 60);
    await assert.rejects(ofTroll.send("more"), { code: 25 });
    await chat.unmuteMember(troll);
    await ofTroll.send("sorry");
    await api.channelModeratorRemove({ ...team, uids: [ann] });
    await until(() => !chat.isModerator);
    await assert.rejects(chat.muteMember(troll, 60), { code: "not_moderator" });
  });

  scenario("old and new devices agree after a block, an unblock, a mute and its end", async (test) => {
    const { ann, ben, troll, team, create, logIn } = test;
    const mention = (uid) => post(team, uid, { type: 1, content: "@Ann", mention: { uids: [ann] } });
    const view = ({ unread, isMentioned, mutedUntil, mayPost }) => ({ unread, isMentioned, mutedUntil, mayPost });
    await api.channelModeratorAdd({ ...team, uids: [ben] });
    const [[phone, chat], [laptop, closedChat], [, ofBen]] = await Promise.all([logIn(ann), create(ann), logIn(ben)]);
    await untilSynced(laptop, () => laptop.start());
    const oldViews = [watch(phone, () => view(chat)), watch(laptop, () => view(closedChat))];
    const storage = new MemoryStorage();
    const agree = async (isExpected) => {
      await until(() => oldViews.every((seen) => isExpected(seen())));
      for (const options of [{}, { storage, uid: ann }]) {
        const [client, newChat] = await logIn(ann, options);
        assert.deepEqual([oldViews[0](), oldViews[1]()], [view(newChat), view(newChat)]);
        client.stop();
      }
    };

    await mention(troll);
    await agree((seen) => seen.isMentioned);
    phone.network.drops = ({ params }) => params?.type === "blocks_changed";
    await phone.block(troll);
    await agree((seen) => !seen.isMentioned);
    phone.network.drops = () => false;
    await mention(troll);
    await agree((seen) => seen.unread === 0 && !seen.isMentioned);
    await laptop.unblock(troll);
    await agree((seen) => seen.unread === 2 && seen.isMentioned);
    await api.channelBlacklistAdd({ ...person(ann), uids: [troll] });
    await agree((seen) => !seen.isMentioned);
    await mention(ben);
    await mention(troll);
    await agree((seen) => seen.unread === 1 && seen.isMentioned);

    await ofBen.muteMember(ann, 600);
    await agree((seen) => seen.mutedUntil > Date.now() / 1000 && !seen.mayPost);
    await ofBen.muteMember(ann, 1);
    await agree((seen) => seen.mutedUntil === 0 && seen.mayPost);
    await chat.send("back again");
  });

  scenario("a stored reaction or pin does not fail when it is repeated after a mute", async ({ ann, team, logIn }) => {
    await post(team, ann, "hello");
    const [, chat] = await logIn(ann);
    const [message] = chat.messages;
    const stored = { ...team, login_uid: ann, message_id: message.messageId };
    await api.messageReact({ ...stored, emoji: "👍" });
    await api.messagePin(stored);
    await api.userMute({ ...team, uid: ann });
    await Promise.all([chat.react(message, "👍"), chat.pin(message)]);
    await assert.rejects(chat.react(message, "🎉"), { code: "muted" });
    await assert.rejects(chat.unpin(message), { code: "muted" });
    await api.messageUnpin(stored);
    await chat.unpin(message);
  });

  scenario("a mute everywhere, and its end, reach the chats that get no hint", async ({ ann, logIn }) => {
    await api.channel({ ...group(`far-${ann}`), subscribers: [ann] });
    const [client] = await logIn(ann);
    client.network.drops = ({ params }) => params?.type === "chat_changed" && params.data.includes("far-");
    const far = client.chat(`far-${ann}`, GROUP);
    await api.userMute({ uid: ann });
    await until(() => !far.mayPost);
    await api.userUnmute({ uid: ann });
    await until(() => far.mayPost);
  });

  scenario("each kind of mute takes away what needs the right to send", async ({ ann, team, logIn }) => {
    await post(team, ann, "hello");
    const [, chat] = await logIn(ann);
    const allowed = () => [chat.mayPost, chat.mayPin, chat.mayEdit(chat.messages[0]), chat.mayRecall(chat.messages[0])];
    for (const [mute, lift] of [
      [() => api.userMute({ ...team, uid: ann }), () => api.userUnmute({ ...team, uid: ann })],
      [() => api.userMute({ uid: ann }), () => api.userUnmute({ uid: ann })],
      [() => api.channelInfo({ ...team, send_ban: 1 }), () => api.channelInfo({ ...team, send_ban: 0 })],
    ]) {
      await mute();
      await until(() => chat.mutedUntil === Infinity);
      assert.deepEqual(allowed(), [false, false, false, true]);
      await lift();
      await until(() => allowed().every(Boolean));
    }
  });

  scenario("a moderator lists the muted members", async ({ ann, ben, troll, team, logIn }) => {
    await api.channelModeratorAdd({ ...team, uids: [ann] });
    const [[, chat], [, ofTroll]] = await Promise.all([logIn(ann), logIn(troll)]);
    await api.userMute({ ...team, uid: ben });
    await chat.muteMember(troll, 600);
    await until(() => ofTroll.mutedUntil);
    const mutes = [
      { uid: ben, until: Infinity, isByOperator: true },
      { uid: troll, until: ofTroll.mutedUntil, isByOperator: false },
    ];
    assert.deepEqual(await chat.mutedMembers(), { mutes, next: "" });
    assert.deepEqual((await chat.mutedMembers(ben)).mutes, [mutes[1]]);
    await assert.rejects(ofTroll.mutedMembers(), { code: "not_moderator" });
  });

  scenario("a moderator pages through reports, also about a user whom they have blocked", async (test) => {
    const { ann, ben, troll, team, logIn } = test;
    await api.channelModeratorAdd({ ...team, uids: [ann] });
    const [[client, chat], [, ofBen]] = await Promise.all([logIn(ann), logIn(ben)]);
    await assert.rejects(chat.reportedMessages(), { code: "reports_off" });
    await api.channelRules({ ...team, reports: "moderators" });
    await until(() => chat.rules.reports === "moderators");
    await client.block(troll);
    for (const content of numbers(1, 4)) {
      const { message_id } = await post(team, troll, { type: 1, content, padding: "x".repeat(300_000) });
      await ofBen.report({ messageId: message_id });
    }
    const list = async (cursor) => {
      const { reports, next } = await chat.reportedMessages(cursor);
      return next ? [...reports, ...(await list(next))] : reports;
    };
    assert.notEqual((await chat.reportedMessages()).next, "");
    const [recalled, dismissed, reportedTwice] = (await list()).map((each) => each.message);
    await chat.recall(recalled);
    await chat.dismissReports(dismissed);
    await chat.report(reportedTwice);
    const lines = (await list()).map(
      ({ message, count }) => `${message.isRemoved ? "removed" : message.text}: ${count}`,
    );
    assert.deepEqual(lines, ["removed: 1", "2: 2", "1: 1"]);
  });

  scenario("an open chat follows its rules and data", async ({ ann, team, logIn }) => {
    await post(team, ann, "free");
    await api.messageSend({ ...team, from_uid: ann, payload: "offer", locked: 1 });
    const [, chat] = await logIn(ann, { profiles: () => ({}) });
    const allowed = () => chat.messages.flatMap((each) => [chat.mayEdit(each), chat.mayRecall(each)]);
    assert.deepEqual([chat.mayPost, chat.mayPin, ...allowed()], [true, true, true, true, false, false]);
    await api.channelData({ ...team, data: { name: "Bikes", avatar: "javascript:alert(1)", price: 80 } });
    await api.channelRules({ ...team, post: "moderators", pin: "moderators", recall_seconds: 0 });
    await until(() => !chat.mayPost && chat.data?.price === 80);
    assert.deepEqual([chat.mayPin, ...allowed()], [false, false, false, false, false]);
    assert.deepEqual(chat.profile, { name: "Bikes", avatar: undefined });
    await assert.rejects(chat.send("hello"), { code: 11 });
  });

  scenario("a rule on history takes earlier messages out of an open chat and the storage", async (test) => {
    const { ann, ben, team, logIn } = test;
    await api.channelSubscriberRemove({ ...team, subscribers: [ann] });
    const { message_id } = await post(team, ben, "secret");
    await api.messagePin({ ...team, login_uid: ben, message_id });
    await api.channelSubscriberAdd({ ...team, subscribers: [ann] });
    await post(team, ben, "welcome");
    const storage = new MemoryStorage();
    const [, chat] = await logIn(ann, { storage, uid: ann });
    await until(() => chat.pins.length === 1 && storage.has("secret"));
    await api.channelRules({ ...team, history: "joined" });
    await until(() => `${texts(chat.messages)}` === "welcome" && chat.pins.length === 0 && !storage.has("secret"));
    await api.channelRules({ ...team, history: "all" });
    await until(() => `${texts(chat.messages)}` === "secret,welcome" && chat.pins.length === 1);
  });

  scenario("a first login makes one pass over the connection, and two through a back end", async (test) => {
    const [client] = await test.create(test.ann);
    await new Promise((resolve) => {
      client.on("hints", resolve);
      client.start();
    });
    await api.channelData({ ...test.team, data: { name: "Bikes" } });
    await until(() => client.chats.some((chat) => chat.profile.name === "Bikes"));
    const passes = client.network.bodies.filter((body) => !body.channel_id && !body.chats);
    assert.equal(passes.length, test.way === "connection" ? 1 : 2);
  });
});

describe("a device with a wrong clock", () => {
  const DAY_S = 86_400;

  scenario("a long mute ends on time after a start without a network and a sleep", async (test) => {
    const { ann, team, create, logIn, mock } = test;
    for (const client of clients) {
      client.stop();
    }
    const readClockMs = Date.now;
    let aheadS = 100 * DAY_S;
    mock.method(Date, "now", () => readClockMs() + aheadS * 1000);
    await api.userMute({ ...team, uid: ann, seconds: 30 * DAY_S });
    const options = { storage: new MemoryStorage(), uid: ann };
    const [earlier, { mutedUntil }] = await logIn(ann, options);
    assert.ok(mutedUntil > 0);
    await until(() => options.storage.has("muted_until") && options.storage.has("clockOffsetMs"));
    earlier.stop();

    const startTimer = setTimeout;
    const timers = mock.method(globalThis, "setTimeout", (action, ms, ...rest) => startTimer(action, ms / 10, ...rest));
    const [client, chat] = await create(ann, options);
    const seenUntil = watch(client, () => chat.mutedUntil);
    client.network.isCut = true;
    client.start();
    // Further attempts to connect would notify the subscribers too.
    client.pause();
    await until(() => seenUntil() === mutedUntil);
    // The clock of a sleeping device moves on while its timers stand still.
    aheadS += 31 * DAY_S;
    await until(() => seenUntil() === 0);
    assert.ok(timers.mock.callCount() < 50);
  });
});
