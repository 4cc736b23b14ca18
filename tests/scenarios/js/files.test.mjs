/** Files in the store of a real server, which takes 100 KiB in a file and 1 MiB from a user in a day. */
import assert from "node:assert/strict";
import { randomBytes } from "node:crypto";
import { errorCode, GROUP } from "wukong-im-client";
import { scenario } from "./scenario.mjs";
import { api, serve, until } from "./setup.mjs";
import { MemoryStorage } from "./storages.mjs";
import { NODES, open, WAYS } from "./ways.mjs";

const textFile = (text = "bytes") => new File([text], "a.txt", { type: "text/plain" });
const download = async ({ url }) => Buffer.from(await (await fetch(url)).arrayBuffer());
const listActions = (storage) => [...storage.values].filter(([key]) => key.startsWith("wukong-outbox:"));

scenario("a file reaches the others, and goes with its message", WAYS, async ({ ann, ben, logIn, teamOf }) => {
  const client = await logIn(ann);
  const [chat, theirs] = [client, await logIn(ben)].map(teamOf);
  await open(theirs);
  const bytes = randomBytes(100 * 1024);
  await Promise.all([chat.sendFile(new File([bytes], "午餐 (1).mp4", { type: "video/mp4" })), chat.send("look")]);
  await until(() => theirs.messages.length === 2);
  const { url, ...file } = theirs.messages[0].file;
  assert.deepEqual(file, { name: "午餐 (1).mp4", size: bytes.length, mediaType: "video/mp4", isStored: true });
  assert.deepEqual([client.canSendFiles, url, await download({ url })], [true, theirs.messages[0].content.url, bytes]);
  await chat.recall(theirs.messages[0]);
  assert.equal((await fetch(url)).status, 404);
});

scenario("the limits of a file and of a day have their codes", WAYS, async ({ ann, logIn, teamOf }) => {
  const chat = teamOf(await logIn(ann));
  assert.equal(await chat.sendFile(textFile("x".repeat(100 * 1024 + 1))).catch(errorCode), "too_large");
  // Each counts as 256 KiB.
  await Promise.all(["", "a", "b", "c"].map((text) => chat.sendFile(textFile(text))));
  assert.equal(await chat.sendFile(textFile()).catch(errorCode), "daily_limit");
});

scenario("a used address is replaced", ["forwarded"], async ({ ann, logIn, teamOf }) => {
  const client = await logIn(ann);
  client.network.interceptAnswer = async (name, { uploadUrl }) => {
    if (name === "upload") {
      client.network.interceptAnswer = () => {};
      await fetch(uploadUrl, { method: "PUT", body: "other" });
    }
  };
  await teamOf(client).sendFile(textFile());
  await until(() => teamOf(client).lastMessage?.file?.isStored);
  assert.equal(`${await download(teamOf(client).lastMessage.file)}`, "bytes");
});

scenario("a file from an offline start arrives once, though its acknowledgement is lost", WAYS, async (tools) => {
  const { ann, ben, create, logIn, teamOf } = tools;
  const options = { uid: ann, storage: new MemoryStorage(), keepFailed: true };
  const first = await logIn(ann, options);
  await until(() => options.storage.chats);
  first.stop();

  const second = await create(ann, options);
  second.network.isCut = true;
  second.start();
  await until(() => second.canSendFiles);
  teamOf(second).sendFile(textFile());
  teamOf(second).send("after it");
  await until(() => listActions(options.storage).length === 2 && options.storage.values.size === 4);
  second.stop();

  const theirs = teamOf(await logIn(ben));
  await open(theirs);
  const third = await create(ann, options);
  third.network.drops = ({ result, method }) => result?.messageSeq || method === "recv";
  third.start();
  await until(() => theirs.messages.length === 2);
  third.stop();

  await teamOf(await logIn(ann, options)).send("last");
  await until(() => theirs.lastMessage.text === "last");
  const shown = theirs.messages.map(async ({ file, text }) => (file ? `${await download(file)}` : text));
  assert.deepEqual(await Promise.all(shown), ["bytes", "after it", "last"]);
});

scenario("a handler takes files only with its grant and its rules", ["connection"], async (tools) => {
  const { ann, logIn, teamOf } = tools;
  for (const [options, expected] of [
    [{}, [false, "not_granted"]],
    [{ grants: ["read", "upload"], allow: ({ call }) => call !== "upload" }, [true, "not_allowed"]],
    [{ grants: ["read", "upload"], allow: () => true }, [true, "sent"]],
  ]) {
    const client = await logIn(ann, { backend: await serve({ wsUrl: NODES, ...options }), headers: { user: ann } });
    const sent = teamOf(client).sendFile(textFile());
    assert.deepEqual([client.canSendFiles, await sent.then(() => "sent", errorCode)], expected);
  }
});

scenario("a back end sends a file once per number, and learns its URL", ["connection"], async ({ ben, team }) => {
  async function task() {
    const { url: cover } = await api.uploadFile(textFile("cover"), { ...team, from_uid: ben });
    return api.sendFile(textFile("invoice"), { ...team, from_uid: ben, client_msg_no: "1041", payload: { cover } });
  }
  const results = [...(await Promise.all([task(), task()])), await task()];
  const { message_id, payload } = await api.getChannelLastMessage(team);
  for (const each of results) {
    assert.deepEqual([each.message_id, each.url], [message_id, payload.url]);
  }
  assert.equal(await (await api.downloadFile(payload.url)).text(), "invoice");
  await api.messageRevoke({ ...team, message_id });
  assert.equal((await task()).url, "");
  await assert.rejects(api.downloadFile(payload.url), { status: 404, code: "file_not_found" });
});

scenario("a back end sends a file to a group and to a user", ["connection"], async ({ ann, ben, team, logIn }) => {
  const client = await logIn(ann);
  const picture = new File(["pixels"], "a.png", { type: "image/png" });
  for (const [channel, chat] of [
    [team, client.chat(team.channel_id, GROUP)],
    [{ channel_id: ann, channel_type: 1 }, client.chat(ben)],
  ]) {
    const { url, message_id } = await api.sendFile(picture, { ...channel, from_uid: ben, payload: { width: 3 } });
    await until(() => chat.lastMessage?.messageId === message_id);
    assert.deepEqual(chat.lastMessage.image, { url, name: "a.png", size: 6, width: 3, height: 0, isStored: true });
    assert.equal(`${await download({ url })}`, "pixels");
  }
  const { url: cover } = await api.uploadFile(picture, { ...team, from_uid: ben });
  const { message_id } = await api.sendFile(textFile(), { ...team, from_uid: ben, payload: { cover, second: 7 } });
  await until(() => client.chat(team.channel_id, GROUP).lastMessage?.messageId === message_id);
  const { file } = client.chat(team.channel_id, GROUP).lastMessage;
  assert.deepEqual([`${await download({ url: file.cover })}`, file.second], ["pixels", 7]);
  await assert.rejects(api.sendFile(textFile("x".repeat(200_000)), team), { status: 413, code: "too_large" });
});
