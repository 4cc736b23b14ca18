/** A quote shows its original, never the copy that its sender wrote. */
import assert from "node:assert/strict";
import { describe } from "node:test";
import { BackendError } from "wukong-im-client";
import { scenario } from "./scenario.mjs";
import { api, until } from "./setup.mjs";
import { cut, open, post, WAYS } from "./ways.mjs";

const ONE_WAY = ["connection"];

function replyTo({ message_id, message_seq }, copy = "the copy", content = "an answer") {
  return { type: 1, content, reply: { message_id, message_seq, from_uid: "forged", payload: { content: copy } } };
}

const edit = (channel, uid, { message_id }, payload) =>
  api.messageUpdate({
    ...channel,
    login_uid: uid,
    message_id,
    payload,
    expected_version: "0",
    expected_content_epoch: "0",
    request_id: "edit",
  });

/** Opens a chat. Returns a list that gets each state of the last message's quote. */
async function watchQuote(chat) {
  const shown = [];
  chat.subscribe((messages) => {
    const reply = messages.at(-1)?.reply;
    const line = reply && `${reply.state} ${reply.text}`.trim();
    if (line && line !== shown.at(-1)) {
      shown.push(line);
    }
  });
  await until(() => chat.isLoaded && shown.length > 0 && shown.at(-1) !== "loading");
  return shown;
}

describe("a quote", { concurrency: 4 }, () => {
  for (const [place, pageCount] of Object.entries({ "on the page": 50, "before the page": 1 })) {
    scenario(`follows an original ${place}`, WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
      const original = await post(team, ben, "noon?");
      await post(team, ben, replyTo(original));
      const client = await logIn(ann, { pageCount });
      const chat = teamOf(client);
      const shown = await watchQuote(chat);
      assert.equal(chat.lastMessage.reply.fromUid, ben);
      await edit(team, ben, original, "one?");
      await until(() => shown.at(-1) === "found one?");
      cut(client);
      await api.messageErase({ ...team, message_seq: 1 });
      client.network.isCut = false;
      await until(() => shown.at(-1) === "removed");
      assert.deepEqual(
        shown.filter((line) => line !== "loading"),
        ["found noon?", "found one?", "removed"],
      );
    });
  }

  scenario("is missing if it names another message", ONE_WAY, async ({ ann, ben, team, logIn, teamOf }) => {
    const original = await post(team, ben, "noon?");
    for (const forged of [{ ...original, message_id: "7" }, { message_seq: 3 }, { message_seq: 99 }, {}]) {
      await post(team, ben, replyTo(forged));
    }
    const chat = teamOf(await logIn(ann));
    await open(chat);
    assert.deepEqual(
      chat.messages.slice(1).map(({ reply }) => [reply.state, reply.fromUid + reply.text]),
      ["missing", "missing", "missing", undefined].map((state) => [state, ""]),
    );
  });

  scenario("is missing once the user has deleted the chat", WAYS, async ({ ann, ben, team, logIn, teamOf }) => {
    const original = await post(team, ben, "noon?");
    const chat = teamOf(await logIn(ann));
    await open(chat);
    await chat.delete();
    await post(team, ben, replyTo(original));
    assert.equal((await watchQuote(chat)).at(-1), "missing");
  });

  scenario("is complete in events, which keep their order", WAYS, async ({ ann, ben, team, logIn }) => {
    const [first, second] = [await post(team, ben, "first"), await post(team, ben, "second")];
    await post(team, ben, "the last before the login");
    const client = await logIn(ann);
    const events = [];
    client.on("message", ({ text, reply }) => events.push(reply?.text ?? text));
    const release = client.network.holdCalls();
    await post(team, ben, replyTo(first));
    await post(team, ben, "live");
    release();
    await until(() => events.length === 2);
    cut(client);
    await post(team, ben, replyTo(second));
    await post(team, ben, "missed");
    client.network.isCut = false;
    await until(() => events.length === 4);
    assert.deepEqual(events, ["first", "live", "second", "missed"]);
  });

  scenario("holds up no event if its read fails", ["forwarded"], async ({ ann, ben, team, logIn }) => {
    const original = await post(team, ben, "noon?");
    await post(team, ben, "the last before the login");
    const client = await logIn(ann);
    const delivered = new Promise((resolve) => client.on("message", resolve));
    client.network.intercept = () => Promise.reject(new BackendError("down", 502));
    await post(team, ben, replyTo(original));
    const { reply } = await delivered;
    assert.deepEqual([reply.state, reply.text], ["loading", ""]);
  });

  scenario("is complete in search hits and fetched messages", ONE_WAY, async ({ ann, ben, team, logIn, teamOf }) => {
    await post(team, ben, replyTo(await post(team, ben, "noon?"), "the copy", "needle"));
    const client = await logIn(ann);
    assert.equal((await teamOf(client).fetchMessages([2]))[0].reply.text, "noon?");
    await until(async () => (await client.search("needle")).messages.length > 0);
    assert.equal((await client.search("needle")).messages[0].reply.text, "noon?");
  });

  scenario("can name a message that still waits, without a copy", ONE_WAY, async ({ ann, logIn, teamOf }) => {
    const client = await logIn(ann);
    const chat = teamOf(client);
    cut(client);
    const original = chat.send("noon?");
    const answer = chat.send("or one?", { replyTo: chat.lastMessage });
    assert.equal(chat.lastMessage.reply.text, "noon?");
    client.network.isCut = false;
    await answer;
    const [stored] = await chat.fetchMessages([2]);
    assert.deepEqual(stored.content.reply, { message_id: (await original).messageId, message_seq: 1 });
  });

  scenario("is dropped if its original is discarded", ONE_WAY, async ({ ann, logIn, teamOf }) => {
    const client = await logIn(ann, { keepFailed: true });
    const chat = teamOf(client);
    cut(client);
    chat.send("regretted");
    const answer = chat.send("kept", { replyTo: chat.lastMessage });
    chat.discard(chat.messages[0]);
    client.network.isCut = false;
    await answer;
    assert.deepEqual((await chat.fetchMessages([1]))[0].content, { type: 1, content: "kept" });
  });
});

scenario("a new caption keeps its picture", ONE_WAY, async ({ ann, logIn, teamOf }) => {
  const chat = teamOf(await logIn(ann));
  await open(chat);
  await chat.send({ type: 2, url: "/a.png", width: 3, height: 2, content: "a cat" });
  await chat.edit(chat.lastMessage, "a dog");
  const [{ text, image }] = await chat.fetchMessages([1]);
  assert.deepEqual([text, image.url, image.width], ["a dog", "/a.png", 3]);
});
