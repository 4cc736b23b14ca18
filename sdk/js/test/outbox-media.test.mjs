/** Photos and videos: their preparation, their covers, and uploads on a link that keeps breaking. */
import assert from "node:assert/strict";
import { resolveObjectURL } from "node:buffer";
import { test } from "node:test";
import { errorCode } from "../src/client/error-code.js";
import { createWebHost } from "../src/client/platform/web-host.js";
import { describeFile, FILE, IMAGE } from "../src/file-content.js";
import { chatTest } from "./chat-world.mjs";
import { callsNamed, OPTIONS, recordRequests, statesOf, storedIn, waitingKeys } from "./outbox-world.mjs";

const BASE = "https://im.example.com/wukong-files/";
const LIMIT_BYTES = 100;
const ORIGINAL = "position ".repeat(20);
const SMALL = { media: "small" };

const urlOf = (number) => `${BASE}wkfile${`${number}`.padStart(36, "0")}/a`;
const photo = (name = "a.heic") => new File([ORIGINAL], name, { type: "image/heic" });
const pdf = (name = "a.pdf") => new File(["bytes"], name, { type: "application/pdf" });
const bodiesOf = (puts) => Promise.all(puts.map((each) => each.body.text()));
const namesOf = (puts) => puts.map((each) => each.body.name);
const filesIn = (world) => [...world.values].filter(([key]) => key.startsWith("wukong-outbox-file:"));
const bytesIn = (world) => filesIn(world).map(([, text]) => atob(text));

/** Defines a test whose server stores files. Node has no canvas, so the test ends each of the `preparations` itself. */
function mediaTest(title, body) {
  chatTest(title, async (world, team, context) => {
    world.files = { url: BASE, max_bytes: LIMIT_BYTES, can_upload: true };
    const issueUrl = () => {
      const number = callsNamed(world, "upload").length;
      return { uploadUrl: `/up/${number}`, url: urlOf(number), expires_at: Date.now() / 1000 + 2 * 86_400 };
    };
    world.answers.upload = issueUrl;
    const puts = recordRequests(world, context);
    const preparations = [];
    const prepareFile = (original, mode, wantsCover, cancellation) =>
      new Promise((resolve, reject) => {
        if (mode === "clean") {
          return resolve({ file: original });
        }
        const file = new File(["small"], original.name.replace("heic", "jpg"), { type: "image/jpeg" });
        const result = { file, kind: "picture", cover: wantsCover ? new Blob(["cover"]) : undefined };
        const finish = (fields) => resolve({ ...result, width: 4, height: 3, ...fields }) ?? world.pass(100);
        const preparation = { original, mode, finish, reject, isCancelled: false };
        cancellation.listen(() => Object.assign(preparation, { isCancelled: true }));
        preparations.push(preparation);
      });
    const options = { ...OPTIONS, host: { ...createWebHost(world.socketClass), prepareFile } };
    const { storage } = world;
    const openTab = (own) => world.start({ ...options, storage, ...own });
    const device = await openTab();
    const send = async (file = photo(), given = SMALL, chat = device.chat) => {
      chat.sendFile(file, given);
      await world.pass(100);
      return preparations.at(-1);
    };
    const answerAll = async () => {
      for (const put of puts) {
        await (put.status ?? put.answer(200));
      }
    };
    const reload = () => world.reload(options);
    await body({ world, team, context, puts, preparations, issueUrl, send, answerAll, reload, openTab, ...device });
  });
}

// -- preparation

mediaTest("a photo above the limit is sent shrunk and with its cover, before a later text", async (tools) => {
  const { world, team, chat, puts, send, answerAll } = tools;
  const preparation = await send();
  chat.send("text");
  const waits = () => chat.messages.map((each) => each.waitsFor);
  assert.deepEqual([waits(), chat.messages[0].localUrl, puts], [[undefined, "upload"], undefined, []]);
  await preparation.finish();
  assert.deepEqual(await bodiesOf(puts), ["small", "cover"]);
  assert.deepEqual(bytesIn(world), ["small", "cover"]);
  await answerAll();
  const picture = { type: IMAGE, name: "a.jpg", size: 5, width: 4, height: 3, url: urlOf(1), cover: urlOf(2) };
  assert.deepEqual(storedIn(team), [picture, { type: 1, content: "text" }]);
  assert.deepEqual([waits(), waitingKeys(world)], [[undefined, undefined], []]);
});

mediaTest("files are prepared without a network and ahead of their uploads, which go one by one", async (tools) => {
  const { world, team, client, puts, preparations, send, answerAll } = tools;
  client.pause();
  await send(photo("1.heic"));
  await send(photo("2.heic"), { media: "full" });
  await preparations[0].finish();
  await preparations[1].finish();
  client.resume();
  await world.pass();
  assert.deepEqual([preparations[1].mode, namesOf(puts)], ["full", ["1.jpg", "cover.jpg"]]);
  await answerAll();
  assert.deepEqual(
    storedIn(team).map((each) => each.name),
    ["1.jpg", "2.jpg"],
  );
});

mediaTest("the caller's length of a video counts before the measured one", async ({ team, send, answerAll }) => {
  const file = new File(["clip"], "a.mp4", { type: "video/mp4" });
  for (const second of [undefined, 0.2, Infinity]) {
    await (await send(file, { ...SMALL, second })).finish({ file, kind: "file", second: 6.4 });
    await answerAll();
  }
  const sent = storedIn(team).map(({ type, media_type, second }) => `${type} ${media_type} ${second}`);
  assert.deepEqual(sent, ["8 video/mp4 6", "8 video/mp4 1", "8 video/mp4 6"]);
});

mediaTest("a file that stays too large fails with both sizes, also after a reload", async (tools) => {
  const { chat, puts, preparations, send, reload } = tools;
  await (await send()).finish({ file: new File(["x".repeat(150)], "a.jpg") });
  await send(new File([ORIGINAL], "a.mp4", { type: "video/mp4" }));
  const expected = [150, ORIGINAL.length].map((fileBytes) => ({ fileBytes, limitBytes: LIMIT_BYTES }));
  const sizesIn = ({ messages }) => messages.map((each) => each.error.sizes);
  assert.deepEqual([sizesIn(chat), sizesIn((await reload()).chat)], [expected, expected]);
  assert.deepEqual([preparations.length, puts], [1, []]);
});

mediaTest("the app's upload gets one call with the prepared file", async ({ team, context, openTab, send }) => {
  const upload = context.mock.fn(() => "/a");
  const { chat } = await openTab({ upload });
  await (await send(photo(), SMALL, chat)).finish();
  const files = upload.mock.calls.map((call) => call.arguments[0].name);
  assert.deepEqual([files, storedIn(team)[0].url, storedIn(team)[0].cover], [["a.jpg"], "/a", undefined]);
});

mediaTest("nothing is shrunk without the option, for a picked file, or on a platform that cannot", async (tools) => {
  const { world, openTab, preparations, puts, send, answerAll } = tools;
  await send(pdf(), {});
  await send({ uri: "data:,bytes", name: "a.png", type: "image/png" });
  const { chat } = await openTab({
    host: { ...createWebHost(world.socketClass), prepareFile: undefined, findPosition: () => "none" },
  });
  await send(pdf(), SMALL, chat);
  await answerAll();
  assert.deepEqual([preparations, await bodiesOf(puts)], [[], ["bytes", "bytes", "bytes"]]);
});

mediaTest("a photo whose preparation cannot load is never uploaded, and a retry prepares it", async (tools) => {
  const { world, chat, puts, preparations, send, answerAll } = tools;
  await send(new File(["position"], "a.jpg"));
  for (let count = 0; count < 20; count++) {
    preparations.at(-1).reject(new Error("cannot load the module"));
    await world.pass(5_000);
  }
  assert.deepEqual([errorCode(chat.lastMessage.error), puts], ["upload_failed", []]);
  chat.retry(chat.lastMessage);
  await world.pass();
  await preparations.at(-1).finish();
  await answerAll();
  assert.deepEqual(statesOf(chat), ["sent"]);
});

for (const [event, happen] of Object.entries({
  "a discard": ({ chat }) => chat.discard(chat.lastMessage),
  "a logout": ({ client }) => client.logout(),
})) {
  mediaTest(`${event} ends a preparation, whose result is neither stored nor sent`, async (tools) => {
    const preparation = await tools.send();
    await happen(tools);
    await preparation.finish();
    assert.deepEqual([preparation.isCancelled, tools.puts, waitingKeys(tools.world)], [true, [], []]);
  });
}

// -- reloads and tabs

mediaTest("a reload during the preparation, and one between the uploads, send one message", async (tools) => {
  const { world, team, puts, preparations, send, reload, answerAll } = tools;
  await send();
  await reload();
  assert.equal(await preparations[1].original.text(), ORIGINAL);
  await preparations[1].finish();
  await puts[1].answer(200);
  await reload();
  await answerAll();
  assert.deepEqual([await bodiesOf(puts), preparations.length], [["small", "cover", "small", "cover"], 2]);
  const sent = storedIn(team).map(({ url, cover }) => [url, cover]);
  assert.deepEqual([sent, waitingKeys(world)], [[[urlOf(3), urlOf(4)]], []]);
});

mediaTest("the original is not under the key from which a tab of 0.8 uploads", async ({ world, send }) => {
  await send();
  const [action] = waitingKeys(world).filter((key) => key.startsWith("wukong-outbox:"));
  assert.deepEqual([bytesIn(world), world.values.get(action.replace(":", "-file:"))], [[ORIGINAL], undefined]);
});

mediaTest("a file that may keep its position needs consent, and a tab of 0.9 cannot read it", async (tools) => {
  const { world, team, puts, preparations, send, reload, answerAll } = tools;
  await send();
  assert.deepEqual(
    filesIn(world).map(([key]) => key.endsWith('"unchecked"]')),
    [true],
  );
  const { chat } = await reload();
  await world.pass(4_000);
  await preparations[1].finish({ mayHavePosition: true });
  chat.retry(chat.lastMessage);
  await world.pass(100);
  await preparations[2].finish({ mayHavePosition: true });
  assert.deepEqual([errorCode(chat.lastMessage.error), puts], ["may_have_position", []]);

  chat.retry(chat.lastMessage, { media: "original" });
  await world.pass(100);
  await preparations[3].finish({ mayHavePosition: true });
  await answerAll();
  assert.deepEqual([team.rows.length, waitingKeys(world)], [1, []]);
});

mediaTest("the event error names a picture that is sent without a planned copy", async (tools) => {
  const { world, team, client, send, answerAll } = tools;
  const errors = [];
  client.on("error", (error) => errors.push([errorCode(error), error.channelId, error.message]));
  await (await send()).finish({ failure: { code: "cover_failed", reason: "no memory" }, cover: undefined });
  await answerAll();
  const text = "a.jpg is sent without a thumbnail, because the browser cannot draw it: no memory";
  assert.deepEqual([errors, team.rows.length], [[["cover_failed", "team", text]], 1]);
  world.errors.length = 0;
});

mediaTest("another tab prepares the photo of a closed one", async (tools) => {
  const { world, team, client, puts, preparations, send, openTab, answerAll } = tools;
  await openTab();
  await send();
  client.stop();
  await world.pass(4_000);
  await preparations[0].finish();
  await preparations[1].finish();
  await answerAll();
  assert.deepEqual([await bodiesOf(puts), team.rows.length, waitingKeys(world)], [["small", "cover"], 1, []]);
});

mediaTest("a start removes an original that a page has left beside its result", async ({ world, send, reload }) => {
  const preparation = await send();
  const [left] = filesIn(world);
  await preparation.finish();
  world.values.set(...left);
  await reload();
  assert.deepEqual(bytesIn(world), ["small", "cover"]);
});

// -- covers

mediaTest("a cover beyond the daily limit is left out", async ({ world, team, issueUrl, send, answerAll }) => {
  const refusal = { code: 429, message: "", data: { code: "daily_limit", retry_after_ms: 3_600_000 } };
  world.answers.upload = () => (callsNamed(world, "upload").length === 1 ? issueUrl() : Promise.reject(refusal));
  await (await send()).finish();
  await answerAll();
  const [{ name, cover }] = storedIn(team);
  assert.deepEqual([name, cover], ["a.jpg", undefined]);
});

mediaTest("a cover that fails gets a second try", async ({ team, puts, send, answerAll }) => {
  await (await send()).finish();
  await puts[1].answer(409);
  await answerAll();
  assert.equal(storedIn(team)[0].cover, urlOf(3));
});

for (const isRestored of [false, true]) {
  mediaTest(`an uploaded cover is ${isRestored ? "renewed after a restore" : "kept after a break"}`, async (tools) => {
    const { world, team, puts, send, answerAll } = tools;
    await (await send()).finish();
    await puts[1].answer(200);
    await world.whileDisconnected(() => isRestored && Object.assign(world, { epoch: "1" }));
    await puts[0].answer(408);
    await answerAll();
    assert.deepEqual([storedIn(team)[0].url, storedIn(team)[0].cover], [urlOf(3), urlOf(isRestored ? 4 : 2)]);
  });
}

mediaTest("the sender keeps its local cover until a recall, and no other local URL", async (tools) => {
  const { world, team, chat, send, answerAll } = tools;
  await (await send()).finish();
  const { localCover, localUrl } = chat.lastMessage;
  await answerAll();
  await world.whileDisconnected();
  assert.deepEqual([chat.lastMessage.localCover, await resolveObjectURL(localCover).text()], [localCover, "cover"]);
  assert.equal(resolveObjectURL(localUrl), undefined);
  team.change(team.rows[0], { revoke: 1, payload: "", version: "1" });
  await world.pass();
  assert.deepEqual([chat.lastMessage.localCover, resolveObjectURL(localCover)], [undefined, undefined]);
});

mediaTest("local covers end when they take too much memory, and when the client stops", async (tools) => {
  const { world, client, chat, send, answerAll } = tools;
  world.files = { ...world.files, max_bytes: 1e8 };
  await world.whileDisconnected();
  const file = new File([new Uint8Array(12e6)], "a.png", { type: "image/png" });
  const urls = [];
  for (let count = 0; count < 3; count++) {
    await (await send()).finish({ file, cover: undefined });
    urls.push(chat.lastMessage.localCover);
    await answerAll();
  }
  const describe = () => urls.map((url, at) => [resolveObjectURL(url)?.size, chat.messages[at].localCover].join());
  assert.deepEqual(describe(), [",", `12000000,${urls[1]}`, `12000000,${urls[2]}`]);
  client.stop();
  assert.deepEqual(describe(), [",", ",", ","]);
});

// -- files without a media type

test("the suffix of a name stands in for a media type that names no format", () => {
  const describe = (name, type) => Object.values(describeFile({ name, type })).filter(Boolean).join(" ");
  for (const type of ["", "application/octet-stream", "image", "*/*"]) {
    assert.deepEqual([describe("a.PNG", type), describe("a.mov", type)], ["2 a.PNG", "8 a.mov video/quicktime"], type);
  }
  const others = [describe("a.png", "text/plain"), describe("a.svg", ""), describe("png", "")];
  assert.deepEqual(others, ["8 a.png text/plain", "8 a.svg", "8 png"]);
});

mediaTest("without a type and a suffix, a file's first bytes decide", async ({ team, puts, send, answerAll }) => {
  for (const bytes of ["GIF89a", "<svg>"]) {
    await send(new File([bytes], "blob"), {});
    await answerAll();
  }
  const types = storedIn(team).map((each) => each.type);
  assert.deepEqual([types, puts[0].body.type], [[IMAGE, FILE], "image/gif"]);
});

// -- a link that keeps breaking

/** Lets the uploads share a link that is up and down by turns. Each needs the seconds that its name begins with. */
async function runLink({ world, puts }, { upS, downS, totalS }) {
  const STEP_S = 0.1;
  for (let step = 0; step * STEP_S < totalS; step++) {
    const running = puts.filter((each) => each.status === undefined);
    const isUp = (step * STEP_S) % (upS + downS) < upS;
    for (const put of running) {
      const total = Number.parseFloat(put.body.name);
      put.loaded = (put.loaded ?? 0) + (isUp ? STEP_S / running.length : 0);
      put.upload.onprogress({ loaded: put.loaded, total });
      if (!isUp || put.loaded >= total) {
        Object.assign(put, { status: isUp ? 200 : 0 }).onloadend();
      }
    }
    await world.pass(STEP_S * 1000);
  }
}

for (const [upS, downS] of [
  [14, 0.2],
  [14, 8],
  [70, 0.2],
]) {
  mediaTest(`with ${upS} s up and ${downS} s down, the files of all chats arrive if each fits`, async (tools) => {
    const { world, client } = tools;
    const chats = ["a", "b", "c", "d"].map((id) => client.chat(world.group(id).fields.channel_id, 2));
    for (const [index, chat] of [...chats, ...chats].entries()) {
      chat.sendFile(pdf(`${index === 1 ? upS * 1.1 : upS * 0.85}.pdf`));
    }
    await runLink(tools, { upS, downS, totalS: 13 * (upS + downS) });
    const states = chats.map((chat) => statesOf(chat).join());
    assert.deepEqual(states, ["sent,sent", "sent,failed", "sent,sent", "sent,sent"]);
    assert.ok(callsNamed(world, "upload").length <= 7 * 3 + 5);
  });
}

mediaTest("chats upload side by side until one breaks, and a discard passes the turn on", async (tools) => {
  const { world, client, chat, puts, send } = tools;
  const other = client.chat(world.group("other").fields.channel_id, 2);
  await send(pdf("1"), {});
  await send(pdf("2"), {}, other);
  await puts[0].answer(0);
  await puts[1].answer(0);
  assert.deepEqual(namesOf(puts), ["1", "2", "1"]);
  chat.discard(chat.lastMessage);
  await world.pass();
  assert.deepEqual(namesOf(puts), ["1", "2", "1", "2"]);
});

mediaTest("an upload that has stood still during a reconnect begins again, but only twice", async (tools) => {
  const { world, puts, send } = tools;
  await send(pdf(), {});
  const move = () => puts.at(-1).upload.onprogress({ loaded: 2, total: 5 });
  move();
  await world.whileDisconnected(move);
  assert.equal(puts.length, 1);
  for (let count = 0; count < 3; count++) {
    move();
    await world.whileDisconnected();
  }
  const requests = puts.map(({ url, isAborted }) => `${url} ${isAborted}`);
  assert.deepEqual(requests, ["/up/1 true", "/up/2 true", "/up/3 false"]);
});
