/** Files in the server's store: their addresses in messages, and their way through the outbox. */
import assert from "node:assert/strict";
import { errorCode } from "../src/client/error-code.js";
import { chatTest, quoteOf } from "./chat-world.mjs";
import {
  callsNamed,
  never,
  OPTIONS,
  recordRequests,
  setGlobal,
  statesOf,
  storedIn,
  waitingKeys,
  watch,
} from "./outbox-world.mjs";

const BASE = "https://im.example.com/wukong-files/";
const FILES = { url: BASE, max_bytes: 100, can_upload: true };
const DAY_S = 86_400;

const idOf = (number) => `wkfile${`${number}`.padStart(36, "0")}`;
const addressOf = (number, base = BASE) => `${base}${idOf(number)}/a.txt`;
const textFile = (text = "bytes") => new File([text], "a.txt", { type: "text/plain" });
const codeOf = (chat) => errorCode(chat.messages.find((each) => each.error)?.error);
const urlsOf = (puts) => puts.map((each) => each.url);

/** Defines a test whose server stores files. Its addresses have the numbers 1, 2 and so on. */
function filesTest(title, body) {
  chatTest(title, async (world, team, context) => {
    world.files = FILES;
    world.answers.upload = () => {
      const number = callsNamed(world, "upload").length;
      return { uploadUrl: `/up/${number}`, url: addressOf(number), expires_at: Date.now() / 1000 + 2 * DAY_S };
    };
    const puts = recordRequests(world, context);
    const { storage } = world;
    const openTab = (options) => world.start({ ...OPTIONS, storage, ...options });
    const device = await openTab();
    const send = async (file = textFile()) => {
      device.chat.sendFile(file);
      await world.pass(100);
      return puts.at(-1);
    };
    await body({ world, team, context, puts, send, openTab, ...device });
  });
}

// -- addresses

filesTest("a stored file has the server's present address wherever it shows", async ({ world, team, client, chat }) => {
  const picture = team.post({ type: 2, url: addressOf(1, "http://old.example.com/im/wukong-files/") });
  team.pin(picture);
  team.post(quoteOf(picture));
  const last = team.post({ type: 8, url: `${addressOf(2, "//evil.test/wukong-files/")}?a`, media_type: "video/mp4" });
  world.answers.search = () => ({ messages: [picture], next: "" });
  world.answers.reports = () => ({ reports: [{ message: picture }] });
  await world.pass();
  const pictures = [
    chat.messages[0],
    chat.messages[1].reply,
    chat.pins[0],
    (await chat.fetchMessages([2]))[0].reply,
    (await client.search("a")).messages[0],
    (await chat.reportedMessages()).reports[0].message,
  ];
  for (const { image } of pictures) {
    assert.deepEqual([image.url, image.isStored], [addressOf(1), true]);
  }
  const file = { url: addressOf(2), name: "", size: 0, mediaType: "video/mp4", isStored: true };
  assert.deepEqual(chat.lastMessage.file, file);

  const [shown] = chat.messages;
  team.edit(last, "words");
  await world.pass();
  assert.equal(chat.messages[0], shown);
  world.files = { ...FILES, url: "https://new.example.com/wukong-files/" };
  await world.whileDisconnected();
  assert.equal(chat.messages[1].reply.image.url, addressOf(1, world.files.url));
  world.files = undefined;
  await world.whileDisconnected();
  assert.deepEqual([chat.messages[0].image.url, chat.messages[0].image.isStored], [shown.content.url, undefined]);
});

filesTest("no name leads a stored address to another path, and no other address counts", async (tools) => {
  const show = async (url) => {
    tools.team.post({ type: 8, url });
    await tools.world.pass(0);
    return tools.chat.lastMessage.file;
  };
  const start = `${BASE}${idOf(1)}`;
  for (const end of ["", "/", "/..", "/%2E.", "/../../api", "/..%2F..%2Fapi", "/..%5capi", "/..\\api", "/.\t.", "?a"]) {
    assert.equal((await show(start + end)).url, `${start}/file`, end);
  }
  assert.equal((await show(`${start}/%E5%8D%88..png#a`)).url, `${start}/%E5%8D%88..png`);
  for (const url of [`${start}0/a`, `${start.slice(0, -1)}/a`, `/proxy?to=${start}/a`, `/files/${idOf(1)}/a`]) {
    assert.deepEqual(await show(url), { url, name: "", size: 0 });
  }
});

filesTest("the copy in a reply has only the fields of the payload", async ({ world, team, openTab }) => {
  const { chat } = await openTab({ quoteCopy: true });
  team.post({ type: 8, url: addressOf(1), name: "a.txt", size: 5, media_type: "text/plain" });
  await world.pass();
  await chat.send("thanks", { replyTo: chat.lastMessage });
  const copy = { type: 8, content: "", url: addressOf(1), name: "a.txt", size: 5, media_type: "text/plain" };
  assert.deepEqual(storedIn(team)[1].reply.payload, copy);
});

// -- what the server announces

filesTest("canSendFiles follows the server, and subscribers learn of it", async ({ world, client }) => {
  const seen = new Set();
  client.subscribe(() => seen.add(client.canSendFiles));
  world.files = { ...FILES, can_upload: false };
  await client.refresh();
  await world.pass(0);
  assert.deepEqual([...seen], [true, false]);
  assert.equal((await world.start({ upload: never })).client.canSendFiles, true);
});

filesTest("a start without a network shows files and takes new ones", async ({ world, team, puts }) => {
  team.post({ type: 2, url: addressOf(7) });
  await world.pass();
  world.isOffline = true;
  const { client, chat } = await world.reload(OPTIONS);
  assert.deepEqual([client.canSendFiles, chat.lastMessage.image.isStored], [true, true]);
  chat.sendFile(textFile());
  chat.send("after it");
  await world.pass();
  world.isOffline = false;
  await world.reload(OPTIONS);
  await puts[0].answer(200);
  const file = { type: 8, name: "a.txt", size: 5, media_type: "text/plain", url: addressOf(1) };
  assert.deepEqual(storedIn(team).slice(1), [file, { type: 1, content: "after it" }]);
  assert.deepEqual([puts[0].method, await puts[0].body.text(), waitingKeys(world)], ["PUT", "bytes", []]);
});

for (const [code, files, text] of [
  ["files_off", undefined, "bytes"],
  ["not_granted", { ...FILES, can_upload: false }, "bytes"],
  ["too_large", FILES, "x".repeat(101)],
]) {
  filesTest(`a file fails with ${code} without a call: at once, or after the first sync`, async ({ world }) => {
    world.files = files;
    await world.stop();
    const release = world.hold("sync");
    const { client, chat } = await world.start();
    const early = watch(chat.sendFile(textFile(text)));
    await world.pass();
    assert.deepEqual([early, client.canSendFiles], [{}, false]);
    await release();
    client.pause();
    const late = await chat.sendFile(textFile(text)).catch(errorCode);
    assert.deepEqual([errorCode(early.error), late, callsNamed(world, "upload")], [code, code, []]);
  });
}

filesTest("a file does not wait for a sync that keeps failing", async ({ world, puts, send }) => {
  world.answers.sync = () => Promise.reject({ code: 500, message: "broken", data: {} });
  await world.whileDisconnected();
  await send();
  assert.deepEqual([puts.length, new Set(world.errors.splice(0))], [1, new Set(["broken"])]);
});

// -- uploads

filesTest("the option upload wins, and a tab without it keeps such a file from the server", async (tools) => {
  const { world, openTab } = tools;
  const own = await openTab({ upload: never });
  own.chat.sendFile(textFile()).catch(() => {});
  await world.pass();
  own.client.stop();
  await world.pass(4_000);
  assert.deepEqual([codeOf(tools.chat), callsNamed(world, "upload")], ["upload_failed", []]);
});

for (const [status, code, expected = code] of [
  [429, "daily_limit"],
  [507, "store_full"],
  [403, "muted"],
  [404, "unknown_call", "files_off"],
]) {
  filesTest(`the refusal ${code} fails a file at once, and the next message goes out`, async (tools) => {
    const { world, chat, send } = tools;
    const data = { code, retry_after_ms: 3_600_000 };
    world.answers.upload = () => Promise.reject({ code: status, message: code, data });
    await send();
    await chat.send("text");
    assert.deepEqual([codeOf(chat), callsNamed(world, "upload").length], [expected, 1]);
  });
}

for (const [status, code] of [
  [507, "store_full"],
  [413, "too_large"],
  [400, "upload_failed"],
]) {
  filesTest(`the status ${status} of an upload fails its file with ${code}`, async ({ chat, puts, send }) => {
    await (await send()).answer(status);
    assert.deepEqual([codeOf(chat), puts.length], [code, 1]);
  });
}

filesTest("a file gets a new address for a spent one, up to five, and more after a retry", async (tools) => {
  const { world, team, chat, puts, send } = tools;
  await send();
  for (const status of [404, 408, 409, 410, 404]) {
    await puts.at(-1).answer(status);
  }
  assert.deepEqual([codeOf(chat), urlsOf(puts)], ["upload_failed", ["/up/1", "/up/2", "/up/3", "/up/4", "/up/5"]]);
  chat.retry(chat.lastMessage);
  await world.pass();
  await puts[5].answer(200);
  assert.deepEqual([team.rows.length, chat.lastMessage.file.url], [1, addressOf(6)]);
});

filesTest("an address is used again unless its upload has broken off midway", async ({ puts, send, world }) => {
  await send();
  for (const status of [503, 429, 0]) {
    await puts.at(-1).answer(status);
  }
  assert.doesNotMatch(world.storedText, /\/up\//);
  puts.at(-1).upload.onprogress({ loaded: 2, total: 5 });
  await puts.at(-1).answer(0);
  assert.deepEqual(urlsOf(puts), ["/up/1", "/up/1", "/up/1", "/up/1", "/up/2"]);
});

filesTest("a file that is discarded while it gets its address is not uploaded", async ({ world, chat, puts, send }) => {
  const release = world.hold("upload");
  await send();
  chat.discard(chat.lastMessage);
  await release();
  assert.deepEqual([puts, chat.messages, waitingKeys(world)], [[], [], []]);
});

filesTest("a picked file has its true size, or else the one that it names", async (tools) => {
  const { world, team, context, chat, send } = tools;
  setGlobal(context, "fetch", async () => ({ blob: textFile }));
  const picked = { uri: "blob:a", name: "a.png", type: "image/png" };
  for (const size of [undefined, 9]) {
    await (await send({ ...picked, size })).answer(200);
  }
  setGlobal(context, "navigator", { product: "ReactNative" });
  for (const size of [9, undefined]) {
    await (await send({ ...picked, size })).answer(0);
    await tools.puts.at(-1).answer(200);
  }
  for (const sized of [storedIn(team), callsNamed(world, "upload")]) {
    assert.deepEqual(
      sized.map((each) => each.size),
      [5, 5, 9],
    );
  }
  assert.match(chat.lastMessage.error.message, /set its size field/);
});

// -- between the upload and the acknowledgement

/** Uploads a file whose message gets lost on its way. */
async function uploadOnly({ world, team, send }) {
  world.answers.send = () => team.rows.pop() && never();
  await (await send()).answer(200);
  delete world.answers.send;
}

filesTest("no tab shows the server's address before the acknowledgement", async (tools) => {
  const { world, team, chat, openTab, puts } = tools;
  await uploadOnly(tools);
  const later = await openTab();
  assert.match(chat.lastMessage.file.url, /^blob:/);
  assert.deepEqual([later.chat.lastMessage.file, later.chat.lastMessage.content.name], [undefined, "a.txt"]);
  await world.whileDisconnected();
  const urls = [chat, later.chat].map((each) => each.lastMessage.file.url);
  assert.deepEqual([urls, puts.length, team.rows.length], [[addressOf(1), addressOf(1)], 1, 1]);
});

filesTest("a file whose acknowledgement is lost is repeated with the same address after a reload", async (tools) => {
  const { world, team, puts, send } = tools;
  const payloads = [];
  world.answers.send = (answer, { payload }) => (payloads.push(payload) === 1 ? team.rows.pop() && never() : answer);
  await (await send()).answer(200);
  const { chat } = await world.reload(OPTIONS);
  assert.deepEqual([payloads, puts.length, statesOf(chat)], [[payloads[0], payloads[0]], 1, ["sent"]]);
});

for (const [event, happen] of Object.entries({
  "a restore": ({ world }) => Object.assign(world, { epoch: "1" }),
  "a new installation": ({ world }) => Object.assign(world, { installation: "second" }),
  "its expiry": ({ context }) => context.mock.timers.setTime(Date.now() + 2 * DAY_S * 1000),
})) {
  filesTest(`after ${event}, an uploaded file is lost, also for a retry`, async (tools) => {
    const { world, team, puts } = tools;
    await uploadOnly(tools);
    await world.stop();
    happen(tools);
    const release = world.hold("sync");
    const { chat } = await world.reload(OPTIONS);
    await release();
    assert.equal(codeOf(chat), "file_lost");
    assert.equal(await chat.retry(chat.lastMessage).catch(errorCode), "file_lost");
    assert.deepEqual([team.rows, puts.length], [[], 1]);
  });
}

filesTest("a file that waits through a restore is uploaded afterwards, and sent", async (tools) => {
  const { world, client, chat, puts, send } = tools;
  client.pause();
  await send();
  world.epoch = "1";
  const release = world.hold("sync");
  client.resume();
  await world.pass();
  await release();
  await puts[0].answer(200);
  assert.deepEqual(statesOf(chat), ["sent"]);
});
