/** The chats in the client's storage: starts without a network, and what must leave the storage. */
import assert from "node:assert/strict";
import { after, describe, test } from "node:test";
import { setImmediate } from "node:timers/promises";
import { GROUP, WukongClient } from "wukong-im-client";
import { createBackend, signToken } from "wukong-im-client/backend";
import { api, until } from "./setup.mjs";
import { MemoryStorage } from "./storages.mjs";
import { createClient, cut, group, NODES, numbers, open, person, post, texts, untilSynced, WAYS } from "./ways.mjs";

const ONE_WAY = ["connection"];
const clients = [];
after(() => {
  for (const client of clients) {
    client.stop();
  }
});

/** Defines a test for each way. Ann's clients share `storage`, and Ben has written "one" to "three" to their `team`. */
function scenario(title, ways, body) {
  for (const way of ways) {
    test(`${title} (${way})`, async () => {
      const suffix = WukongClient.newNumber().slice(0, 8);
      const [ann, ben, id] = ["ann", "ben", "team"].map((name) => `${name}-${suffix}`);
      const [team, storage] = [group(id), new MemoryStorage()];
      const teamOf = (client) => client.chat(id, GROUP);
      const create = async ({ uid = ann, ...options } = {}) => {
        const client = await createClient(way, uid, { storage, uid, ...options });
        clients.push(client);
        return client;
      };
      const start = async (client) => {
        await untilSynced(client, () => client.start());
        return client;
      };
      const logIn = async (options) => start(await create(options));
      const startOffline = async (options) => {
        const client = await create(options);
        client.network.isCut = true;
        client.start();
        await until(() => client.isLoaded);
        return client;
      };
      /** Opens the team in a client, and stops that when the storage has the messages. */
      const visit = async (options) => {
        const client = await logIn(options);
        await open(teamOf(client));
        await client.refresh();
        client.stop();
        // Its last write needs only microtasks. It must not follow what the next client does to the storage.
        await setImmediate();
        await until(() => storage.has("text one"));
      };
      await api.channel({ ...team, subscribers: [ann, ben] });
      const sent = [];
      for (const number of ["one", "two", "three"]) {
        sent.push(await post(team, ben, `text ${number}`));
      }
      await body({ way, ann, ben, team, sent, storage, create, start, logIn, startOffline, visit, teamOf });
    });
  }
}

const ALL = ["text one", "text two", "text three"];
const ids = (client) => client.chats.map((chat) => chat.id);
const goOnline = (client) => untilSynced(client, () => Object.assign(client.network, { isCut: false }));

/** Makes a changed copy look intact. */
function withChecksums(text) {
  const hash = (json) => [...json].reduce((sum, each) => Math.imul(sum ^ each.charCodeAt(0), 0x01000193), 0x811c9dc5);
  return text.replace(/^\w+ (.*)$/gm, (_, json) => `${(hash(json) >>> 0).toString(36)} ${json}`);
}

describe("the stored chats", { concurrency: 4 }, () => {
  scenario("a start without a network shows the list, messages and names", WAYS, async (given) => {
    const { ann, ben, team, sent, storage, logIn, startOffline, teamOf } = given;
    await api.messageReact({ ...team, login_uid: ben, message_id: sent[0].message_id, emoji: "👍" });
    await api.messagePin({ ...team, login_uid: ben, message_id: sent[1].message_id });
    const first = await logIn({
      profiles: (uids) => Object.fromEntries(uids.map((uid) => [uid, { name: "Benjamin" }])),
    });
    await until(() => teamOf(first).pins.length === 1 && first.profile(ben).name === "Benjamin");
    await post(person(ann), ben, "hello");
    await until(() => storage.has("hello"));
    await post(person(ann), ben, "only pushed");
    await until(() => storage.has("only pushed"));
    first.stop();

    const client = await startOffline({ profiles: () => new Promise(() => {}) });
    const chat = teamOf(client);
    await open(chat);
    assert.deepEqual([ids(client), client.unread, client.profile(ben).name], [[ben, team.channel_id], 5, "Benjamin"]);
    assert.deepEqual([texts(chat.messages), texts(chat.pins), chat.firstUnreadSeq], [ALL, ["text two"], 1]);
    assert.deepEqual(...[chat, teamOf(first)].map((each) => JSON.parse(JSON.stringify(each.messages))));
    assert.deepEqual(texts(client.chat(ben).messages), ["hello", "only pushed"]);
  });

  scenario("a waiting message takes the room of the chats in a full storage", ONE_WAY, async (given) => {
    const { storage, visit, startOffline, teamOf } = given;
    await visit();
    const client = await startOffline();
    storage.intercept = (name) => assert(name !== "setItem" || !storage.chats, "full");
    teamOf(client).send("precious").catch(String);
    await until(() => storage.has("precious"));
  });

  scenario("a message that the storage has refused is kept with the next one", ONE_WAY, async (given) => {
    const { storage, visit, startOffline, teamOf } = given;
    await visit();
    const client = await startOffline();
    let refusedCount = 0;
    storage.intercept = (name) => assert(name !== "setItem" || ++refusedCount > 2, "full");
    teamOf(client).send("earlier").catch(String);
    await until(() => refusedCount === 2);
    teamOf(client).send("later").catch(String);
    await until(() => storage.has("earlier") && storage.has("later"));
  });

  scenario("a tab stops when its function returns the token of another user", ONE_WAY, async ({ ann, ben, logIn }) => {
    let user = ann;
    const token = () => signToken(process.env.WUKONG_SECRET, user);
    const first = await logIn({ token });
    user = ben;
    await logIn({ uid: ben, token });
    await until(() => first.state === "stopped");
  });

  scenario("the next start sends only tags and cursors", WAYS, async (given) => {
    const { ben, team, sent, visit, startOffline, teamOf } = given;
    await visit();
    await api.messageReact({ ...team, login_uid: ben, message_id: sent[0].message_id, emoji: "👍" });
    const client = await startOffline();
    await open(teamOf(client));
    await goOnline(client);
    const calls = client.network.calls.filter((name) => name !== "session");
    assert.deepEqual(new Set(calls), new Set(["blocked", "sync", "changes"]));
    assert.equal(client.network.bodies[0].have.length, 12);
    assert.deepEqual([texts(teamOf(client).messages), teamOf(client).messages[0].reactions.length], [ALL, 1]);
  });

  for (const isOpen of [false, true]) {
    scenario(`${isOpen ? "an open" : "a closed"} chat gives no events for old messages`, WAYS, async (given) => {
      const { ben, team, storage, logIn, startOffline, teamOf } = given;
      const first = await logIn();
      await until(() => storage.has("text three"));
      first.stop();
      for (const text of numbers(4, 6)) {
        await post(team, ben, text);
      }
      const client = await startOffline();
      const events = [];
      client.on("message", (message) => events.push(message.text));
      if (isOpen) {
        teamOf(client).subscribe(() => {});
      }
      await goOnline(client);
      await post(team, ben, "7");
      await until(() => events.includes("7") && teamOf(client).unread === 7);
      assert.deepEqual(events, ["7"]);
      await open(teamOf(client));
      assert.deepEqual(texts(teamOf(client).messages), [...ALL, ...numbers(4, 7)]);
    });
  }

  for (const [where, firstUnreadSeq] of Object.entries({ "on another device": 4, "on this device": 1, nowhere: 1 })) {
    scenario(`the first sync puts the stored line at ${firstUnreadSeq} if read ${where}`, WAYS, async (given) => {
      const { ann, ben, team, visit, startOffline, teamOf } = given;
      await visit();
      const client = await startOffline();
      const chat = teamOf(client);
      await open(chat);
      assert.equal(chat.firstUnreadSeq, 1);
      const marking = where === "on this device" && chat.markRead();
      if (where !== "nowhere") {
        await api.conversationsClearUnread({ ...team, uid: ann });
      }
      await post(team, ben, "text four");
      await goOnline(client);
      await marking;
      await until(() => chat.messages.length === 4);
      assert.equal(chat.firstUnreadSeq, firstUnreadSeq);
    });
  }

  /** Each removes "text one" from what Ann may read. */
  const removals = {
    erased: ({ team }) => api.messageErase({ ...team, message_seq: 1 }),
    recalled: ({ team, ben, sent }) => api.messageRevoke({ ...team, login_uid: ben, message_id: sent[0].message_id }),
    "deleted by retention": async ({ team }) => {
      await api.retentionSet({ ...team, count: 2 });
      await api.retentionRun(team);
    },
    "deleted on another device": ({ team, ann }) => api.conversationsDelete({ ...team, uid: ann }),
    "in a group that the user has left": ({ team, ann }) =>
      api.channelSubscriberRemove({ ...team, subscribers: [ann] }),
    "in a group that denies the user": ({ team, ann }) => api.channelBlacklistAdd({ ...team, uids: [ann] }),
  };
  const readers = {
    "a closed chat": () => {},
    "an open chat": (_, chat) => chat.subscribe(() => {}),
    "a chat with a listener": (client) => client.on("message", () => {}),
  };
  for (const [removal, remove] of Object.entries(removals)) {
    for (const [reader, read] of Object.entries(readers)) {
      scenario(`a message that is ${removal} leaves the storage of ${reader}`, ONE_WAY, async (given) => {
        const { storage, visit, startOffline, teamOf } = given;
        await visit();
        await remove(given);
        const client = await startOffline();
        read(client, teamOf(client));
        assert.deepEqual(texts(teamOf(client).messages), ALL);
        await goOnline(client);
        await until(() => !storage.has("text one"));
        // A member on the denylist may still open the chat.
        assert.ok(removal.includes("denies") || !texts(teamOf(client).messages).includes("text one"));
      });
    }
  }

  scenario("an erased last message leaves the storage of a chat that is open and read", ONE_WAY, async (given) => {
    const { team, storage, logIn, startOffline, teamOf } = given;
    const client = await logIn();
    await open(teamOf(client));
    await teamOf(client).markRead();
    await client.refresh();
    await until(() => storage.has("text three"));
    await api.messageErase({ ...team, message_seq: 3 });
    await until(() => !storage.has("text three") && storage.has("text two"));
    client.stop();
    assert.equal(teamOf(await startOffline()).lastMessage.isRemoved, true);
  });

  scenario("a stored quote shows, and its copy leaves with the original", ONE_WAY, async (given) => {
    const { team, storage, create, start, startOffline, teamOf } = given;
    const first = await create({ pageCount: 2 });
    teamOf(first).subscribe(() => {});
    await start(first);
    const [replyTo] = await teamOf(first).fetchMessages([1]);
    await teamOf(first).send("answer", { replyTo });
    await until(() => teamOf(first).lastMessage.reply.text === "text one");
    await first.refresh();
    first.stop();
    await until(() => storage.chats[1].includes('"originals":[{'));

    await api.messageErase({ ...team, message_seq: 1 });
    const client = await startOffline();
    assert.equal(teamOf(client).lastMessage.reply.text, "text one");
    await goOnline(client);
    await until(() => storage.has("answer") && !storage.has("text one"));
  });

  scenario("a logout in another tab leaves nothing of a write in flight", ONE_WAY, async (given) => {
    const { ben, team, storage, logIn } = given;
    const [writer, other] = [await logIn(), await logIn()];
    cut(other);
    await until(() => storage.chats);
    let endWrite;
    storage.intercept = (name, _, value) =>
      name === "setItem" &&
      value.includes("late") &&
      new Promise((resolve) => {
        endWrite = resolve;
      });
    await post(team, ben, "late");
    await until(() => endWrite);
    await other.logout();
    await until(() => writer.state === "stopped");
    const removed = new Promise((resolve) => {
      storage.intercept = (name) => name === "removeItem" && resolve();
    });
    endWrite();
    await removed;
    await until(() => storage.values.size === 0);
  });

  scenario("a new tag is never stored beside a text that it has outdated", ["forwarded"], async (given) => {
    const { team, storage, visit, startOffline, teamOf } = given;
    await visit();
    await api.messageErase({ ...team, message_seq: 1 });
    const client = await startOffline();
    await open(teamOf(client));
    client.network.intercept = (name) => name === "changes" && new Promise(() => {});
    client.network.isCut = false;
    await until(() => !storage.has("text one"));
    assert.equal(teamOf(client).messages[0].text, "text one");
  });

  scenario("the messages of an earlier epoch leave the storage", ["forwarded"], async (given) => {
    const { ann, storage, visit, startOffline, teamOf } = given;
    await visit();
    const real = createBackend(api, ann, { wsUrl: NODES });
    const backend = async (name, body) => {
      await until(() => isOnline);
      // After a restore, the same seqs may belong to other messages.
      const answer = name === "history" ? await new Promise(() => {}) : await real(name, body);
      return name === "sync" ? { ...answer, epoch: "1" } : answer;
    };
    let isOnline = false;
    const client = await startOffline({ backend });
    assert.deepEqual(texts(teamOf(client).messages), ALL);
    isOnline = true;
    await until(() => !storage.has("text one"));
  });

  for (const isConnected of [false, true]) {
    const when = isConnected ? "while connected" : "before the start";
    scenario(`a ban ${when} empties the storage`, WAYS, async ({ ann, storage, visit, create, logIn }) => {
      await visit();
      const client = isConnected ? await logIn() : await create();
      await api.userBan({ uid: ann });
      client.start();
      await until(() => !storage.chats);
    });
  }

  scenario("a login that has ended empties the storage", ONE_WAY, async ({ ann, storage, visit, create, logIn }) => {
    await visit();
    (await create({ token: () => null })).start();
    await until(() => !storage.chats);
    await logIn();
    await until(() => storage.chats);
    await api.userForget({ uid: ann });
    await until(() => !storage.chats);
  });

  scenario("a logout empties the storage, also after a write that takes too long", ONE_WAY, async (given) => {
    const { ben, team, storage, logIn } = given;
    const client = await logIn();
    await until(() => storage.has("text one"));
    let endWrite;
    storage.intercept = (name) =>
      name === "setItem" &&
      new Promise((resolve) => {
        endWrite = resolve;
      });
    await post(team, ben, "late");
    await until(() => endWrite);
    await client.logout();
    assert.deepEqual([storage.chats, client.isLoaded, client.chats], [undefined, false, []]);
    const removed = new Promise((resolve) => {
      storage.intercept = (name) => name === "removeItem" && resolve();
    });
    endWrite();
    await removed;
    await until(() => !storage.chats);
  });

  scenario("storing resumes after the browser has evicted the copy", ONE_WAY, async ({ ben, team, storage, logIn }) => {
    await logIn();
    await until(() => storage.has("text one"));
    storage.values.clear();
    await post(team, ben, "after the eviction");
    await until(() => storage.has("after the eviction"));
  });

  scenario("a tab without a connection does not write its older copy", ONE_WAY, async (given) => {
    const { team, storage, logIn, teamOf } = given;
    const stale = await logIn();
    await open(teamOf(stale));
    cut(stale);
    await api.messageErase({ ...team, message_seq: 1 });
    await logIn();
    await until(() => storage.has("text two") && !storage.has("text one"));
    teamOf(stale).jumpToEnd();
    stale.stop();
    await post(team, given.ben, "later");
    await until(() => assert.ok(!storage.has("text one")) || storage.has("later"));
  });

  scenario("after random changes and restarts, a client equals a new one", WAYS, async (given) => {
    const { ann, ben, team, sent, storage, create, logIn, teamOf } = given;
    let seed = Number(process.env.SEED ?? 1);
    const draw = (count) => {
      seed = (seed * 48_271) % 2_147_483_647;
      return seed % count;
    };
    const erased = new Set();
    const target = (at) => ({ ...team, login_uid: ben, message_id: sent[at].message_id });
    const steps = [
      async () => sent.push(await post(team, ben, `number ${sent.length}.`)),
      async () => sent.push(await post(team, ben, `number ${sent.length}.`)),
      (at) => api.messageErase({ ...team, message_seq: at + 1 }).then(() => erased.add(at)),
      (at) => erased.has(at) || api.messageReact({ ...target(at), emoji: ["👍", "🎉", ""][draw(3)] }),
      (at) => erased.has(at) || api[draw(2) ? "messagePin" : "messageUnpin"](target(at)),
      () => api.conversationsClearUnread({ ...team, uid: ann }),
    ];
    const change = async () => {
      for (let count = draw(4); count > 0; count--) {
        await steps[draw(steps.length)](draw(sent.length));
      }
    };
    const readState = (client) => {
      const { messages, pins, unread } = teamOf(client);
      return [messages.map((each) => [each.text, each.isRemoved, each.reactions]), texts(pins), unread];
    };
    const fresh = async () => {
      const client = await logIn({ storage: undefined });
      await open(teamOf(client));
      await client.refresh();
      client.stop();
      return readState(client);
    };
    for (let round = 0; round < 12; round++) {
      const client = await create();
      if (draw(2)) {
        client.on("message", () => {});
      }
      if (draw(2)) {
        teamOf(client).subscribe(() => {});
      }
      client.start();
      await change();
      if (draw(2)) {
        await until(async () => client.state === "connected" && (await client.refresh()));
        await until(() => storage.chats && ![...erased].some((at) => storage.has(ALL[at] ?? `number ${at}.`)));
        await open(teamOf(client));
        await client.refresh();
        while (teamOf(client).hasOlder) {
          await teamOf(client).loadOlder();
        }
        assert.deepEqual(readState(client), await fresh(), `round ${round}`);
        await change();
      }
      client.stop();
      await change();
    }
  });

  scenario("entries keep the fields that the client does not know", ["forwarded"], async (given) => {
    const { ann, storage, logIn, startOffline } = given;
    const real = createBackend(api, ann, { wsUrl: NODES });
    const backend = async (name, body) => {
      const answer = await real(name, body);
      return name === "sync" ? { ...answer, chats: answer.chats.map((each) => ({ ...each, topic: "tea" })) } : answer;
    };
    (await logIn({ backend })).stop();
    await until(() => storage.has('"topic":"tea"'));
    const client = await startOffline();
    await goOnline(client);
    await post(person(ann), given.ben, "hello");
    await until(() => storage.has("hello"));
    assert.ok(storage.has('"topic":"tea"'));
  });

  const damages = {
    "no text": () => 7,
    "other JSON": () => '{"chats": [null]}',
    "a changed character": (text) => text.replaceAll("text one", "text 0ne").replace('"unread":3', '"unread":9'),
    "a cut": (text) => text.slice(0, text.length / 2),
    "another version": (text) =>
      withChecksums(text.replace('"version":1', '"version":2').replace('"unread":3', '"unread":9')),
  };
  for (const [name, damage] of Object.entries(damages)) {
    scenario(`a copy with ${name} is replaced`, ONE_WAY, async ({ storage, visit, logIn, teamOf }) => {
      await visit();
      const [key, text] = storage.chats;
      storage.values.set(key, damage(text));
      const client = await logIn();
      await open(teamOf(client));
      assert.deepEqual([texts(teamOf(client).messages), client.unread], [ALL, 3]);
      await until(() => storage.chats[1] !== damage(text) && storage.has("text one"));
    });
  }

  scenario("a user never sees the copy of another one", WAYS, async ({ ann, storage, visit, create, start }) => {
    await visit();
    const [key, text] = storage.chats;
    storage.values.set(key.replace(ann, `other-${ann}`), text);
    const client = await create({ uid: `other-${ann}` });
    const shown = [];
    client.subscribe((chats) => shown.push(...chats));
    await start(client);
    await client.logout();
    assert.deepEqual([shown, storage.chats], [[], [key, text]]);
  });

  const failures = { fails: () => assert.fail("broken"), hangs: () => new Promise(() => {}) };
  for (const [name, intercept] of Object.entries(failures)) {
    scenario(`a storage that ${name} stops nothing`, ONE_WAY, async ({ storage, logIn, teamOf }) => {
      storage.intercept = intercept;
      const client = await logIn();
      await open(teamOf(client));
      await teamOf(client).send("four");
      assert.deepEqual(texts(teamOf(client).messages), [...ALL, "four"]);
      await client.logout();
    });
  }

  for (const [name, fail] of Object.entries(failures)) {
    scenario(`a listing that ${name} once is not taken for a logout`, ONE_WAY, async (given) => {
      const { ben, team, storage, logIn } = given;
      await logIn();
      await until(() => storage.has("text one"));
      let failedCount = 0;
      const next = new Promise((resolve) => {
        storage.intercept = (operation) =>
          operation === "getAllKeys" ? failedCount++ === 0 && fail() : failedCount > 0 && resolve(operation);
      });
      await post(team, ben, "text four");
      assert.equal(await next, "setItem");
      await until(() => storage.has("text four"));
    });
  }

  scenario("a storage that can no longer list its keys loses the copy", ONE_WAY, async (given) => {
    const { team, storage, logIn } = given;
    await logIn();
    await until(() => storage.has("text one"));
    storage.intercept = (name) => name === "getAllKeys" && assert.fail("broken");
    await api.messageErase({ ...team, message_seq: 1 });
    await until(() => !storage.chats);
  });

  scenario("a full storage loses its old copy, and gets a smaller one", ONE_WAY, async (given) => {
    const { ann, ben, team, storage, visit, logIn, startOffline } = given;
    await visit();
    await api.messageErase({ ...team, message_seq: 1 });
    await Promise.all(numbers(1, 30).map((number) => post(person(ann), `${ben}-${number}`, "hi")));
    storage.intercept = (name, _, value) => name === "setItem" && assert.ok(value.length < 6_000, "full");
    const client = await logIn();
    await until(() => storage.chats && !storage.has("text one"));
    client.stop();
    const offline = await startOffline();
    assert.ok(offline.chats.length > 0 && offline.chats.length < 31);
  });

  scenario("the copy stays within storageBytes, and has the most recent chats", ONE_WAY, async (given) => {
    const { ann, ben, storage, logIn, startOffline } = given;
    await Promise.all(numbers(1, 40).map((number) => post(person(ann), `${ben}-${number}`, "你好".repeat(30))));
    await post(person(ann), ben, "x".repeat(30_000));
    storage.intercept = (name, _, value) => name === "setItem" && sizes.push(Buffer.byteLength(value));
    const sizes = [];
    const client = await logIn({ storageBytes: 20_000 });
    await until(() => client.chats[9].isLoaded);
    client.stop();
    const offline = await startOffline({ storageBytes: 20_000 });
    assert.ok(offline.chats.length > 5 && Math.max(...sizes) <= 20_000);
    assert.deepEqual([ids(offline), offline.unread], [ids(client).slice(1, offline.chats.length + 1), 44]);
    await goOnline(offline);
    assert.deepEqual([ids(offline), offline.unread], [ids(client), 44]);
  });

  scenario("a Web Storage gets the chats only with storageBytes", ONE_WAY, async ({ logIn, startOffline, teamOf }) => {
    const values = new Map();
    const storage = {
      get length() {
        return values.size;
      },
      key: (index) => [...values.keys()][index],
      getItem: (key) => values.get(key) ?? null,
      setItem: (key, value) => values.set(key, value),
      removeItem: (key) => values.delete(key),
    };
    const without = await logIn({ storage });
    await without.refresh();
    assert.equal(values.size, 0);
    await logIn({ storage, storageBytes: 100_000 });
    await until(() => values.size === 1);
    assert.equal(teamOf(await startOffline({ storage, storageBytes: 100_000 })).unread, 3);
  });
});
