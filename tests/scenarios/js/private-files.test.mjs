/** Files of a real server with `wukong.files.access: members`, over the connection and through a handler. */
import assert from "node:assert/strict";
import { createBackend } from "wukong-im-client/backend";
import { scenario } from "./scenario.mjs";
import { api, serve, until } from "./setup.mjs";
import { NODES, open, post, WAYS } from "./ways.mjs";

const picture = () => new File(["pixels"], "午餐 (1).png", { type: "image/png" });

/** Resolves to the file's text, or to the status of the refusal. */
async function download(url) {
  const response = await fetch(url);
  return response.ok ? response.text() : response.status;
}

/** Opens the chat, and resolves to its last picture once the server has answered for it. */
async function findPicture(chat) {
  await open(chat);
  await until(() => chat.lastMessage?.image && chat.lastMessage.image.keyState !== "loading");
  return chat.lastMessage.image;
}

scenario("each member has a key of their own, which ends with the membership", WAYS, async (tools) => {
  const { ann, ben, team, logIn, teamOf } = tools;
  const [chat, theirs] = [await logIn(ann), await logIn(ben)].map(teamOf);
  await chat.sendFile(picture());
  const { image, content } = chat.lastMessage;
  const { url } = await findPicture(theirs);
  assert.notEqual(url, image.url);
  assert.deepEqual(await Promise.all([image.url, url, content.url].map(download)), ["pixels", "pixels", 403]);

  await api.channelSubscriberRemove({ ...team, subscribers: [ben] });
  await until(() => theirs.messages.length === 0);
  assert.equal(await download(url), 403);
  await api.channelSubscriberAdd({ ...team, subscribers: [ben] });
  await chat.sendFile(picture());
  assert.equal(await download((await findPicture(theirs)).url), "pixels");
});

scenario("a picture in a thread gets its key there", WAYS, async ({ ann, ben, logIn, teamOf }) => {
  const [chat, theirs] = [await logIn(ann), await logIn(ben)].map(teamOf);
  const root = await chat.send("root");
  await chat.thread(root).sendFile(picture());
  assert.equal(await download((await findPicture(theirs.thread(root))).url), "pixels");
});

scenario("neither a quote nor a forward shows a picture from deleted history", WAYS, async (tools) => {
  const { ann, ben, logIn, teamOf } = tools;
  const [chat, theirs] = [await logIn(ann, { quoteCopy: true }), await logIn(ben)].map(teamOf);
  await chat.sendFile(picture());
  const original = chat.lastMessage;
  await findPicture(theirs);
  await theirs.delete();
  await chat.send({ type: 2, url: original.image.url }, { replyTo: original });
  await until(() => theirs.lastMessage?.reply);
  const { keyState } = await findPicture(theirs);
  const { url, reply } = theirs.lastMessage.content;
  assert.deepEqual([keyState, await download(url), await download(reply.payload.url)], ["refused", 403, 403]);
});

scenario("a handler judges keys as history, and vouches for a guest", ["connection"], async (tools) => {
  const { ann, ben, team, logIn, teamOf } = tools;
  const chat = teamOf(await logIn(ann));
  await chat.sendFile(picture());
  const body = { ...team, urls: [chat.lastMessage.content.url] };
  const allow = ({ call, channelId }) => call !== "history" || channelId !== team.channel_id;
  await assert.rejects(createBackend(api, ben, { allow })("file_urls", body), { status: 403 });

  const guest = `guest-${ben}`;
  await assert.rejects(createBackend(api, guest)("file_urls", body), { status: 403 });
  const rules = { isMember: () => true, allow: ({ call }) => call !== "file_urls" };
  const client = await logIn(guest, { backend: await serve({ wsUrl: NODES, ...rules }), headers: { user: guest } });
  assert.equal(await download((await findPicture(teamOf(client))).url), "pixels");
});

scenario("a backend without file_urls causes one error that says what to do", ["connection"], async (tools) => {
  const { ann, ben, team, logIn, teamOf } = tools;
  const chat = teamOf(await logIn(ann));
  await chat.sendFile(picture());
  const server = createBackend(api, ben, { wsUrl: NODES });
  const backend = (name, body) => server(name === "file_urls" ? "unknown" : name, body);
  const client = await logIn(ben, { backend });
  const errors = [];
  client.on("error", (error) => errors.push(error.message));
  assert.equal((await findPicture(teamOf(client))).keyState, "refused");
  await post(team, ann, { ...chat.lastMessage.content, content: "again" });
  await until(() => teamOf(client).lastMessage.text === "again");
  await teamOf(client).fetchMessages([2]);
  assert.equal(errors.length, 1);
  assert.match(errors[0], /forward file_urls like the history call/);
});
