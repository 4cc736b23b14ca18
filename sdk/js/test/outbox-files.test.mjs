/** Files on their way: requests, progress, previews, time limits, and what a reload or another tab gets. */
import assert from "node:assert/strict";
import { resolveObjectURL } from "node:buffer";
import { test } from "node:test";
import { FILE, IMAGE } from "../src/client/content.js";
import { errorCode } from "../src/client/error-code.js";
import { isNetworkError } from "../src/client/platform/failures.js";
import { describeFile } from "../src/file-content.js";
import {
  never,
  OPTIONS,
  outboxTest,
  recordRequests,
  setGlobal,
  statesOf,
  storedIn,
  waitingKeys,
} from "./outbox-world.mjs";

const PICKED = { uri: "data:,bytes", name: "a.png", type: "image/png", size: 5, width: 4, height: 3 };
const upload = () => ({ uploadUrl: "/put", url: "/a", headers: { "x-key": "1" } });
const textFile = (text = "bytes") => new File([text], "a.txt", { type: "text/plain" });

/** Defines a test that gets the requests of uploads as `puts`, and `send`, which resolves to the request of a file. */
function sendTest(title, body) {
  const run = (tools) => {
    const { world, chat, context } = tools;
    const puts = recordRequests(world, context);
    setGlobal(context, "fetch", async (uri) =>
      uri === PICKED.uri ? { blob: textFile } : Promise.reject(new TypeError()),
    );
    const send = async (file = textFile()) => {
      chat.sendFile(file);
      await world.pass(100);
      return puts.at(-1);
    };
    return body({ ...tools, puts, send });
  };
  outboxTest(title, run, { upload });
}

test("only pictures that cannot contain scripts are sent as pictures", () => {
  assert.deepEqual(
    ["image/png", "image/svg+xml", "x-image/png", ""].map((type) => describeFile({ type }).type),
    [IMAGE, FILE, FILE, FILE],
  );
});

test("a picture that some browsers cannot draw is sent as a file", () => {
  for (const format of ["jpeg", "JPG", "gif", "webp", "avif", "bmp", "png; x=1", "*"]) {
    assert.equal(describeFile({ type: `image/${format}` }).type, IMAGE, format);
  }
  for (const format of ["heic", "heif", "tiff", "jxl", "jpeg2000", "vnd.adobe.photoshop"]) {
    assert.equal(describeFile({ type: `image/${format}` }).type, FILE, format);
  }
});

/** Makes reading the file fail from now on. */
function breakFile(file, error = new DOMException("it is gone", "NotFoundError")) {
  return Object.assign(file, { slice: () => file, arrayBuffer: () => Promise.reject(error) });
}

sendTest("a file that cannot be read fails at once, and the next message goes out", async (tools) => {
  const { world, team, chat, puts, send } = tools;
  await send(breakFile(textFile("")));
  chat.send("text");
  await world.pass(100);
  assert.deepEqual([puts, storedIn(team).at(-1).content], [[], "text"]);
  assert.equal(errorCode(chat.messages.at(-1).error), "file_lost");
});

sendTest("a file that is deleted during its upload is not tried again", async ({ chat, puts, send }) => {
  const file = textFile();
  const request = await send(file);
  breakFile(file);
  await request.answer(0);
  assert.deepEqual([puts.length, errorCode(chat.lastMessage.error)], [1, "file_lost"]);
});

sendTest("a file is uploaded where the platform cannot read it for the client", async ({ send }) => {
  assert.ok(await send(breakFile(textFile(), new TypeError("not a function"))));
});

test("a network error is recognised by its name or its text", () => {
  for (const name of ["TypeError", "TimeoutError", "AbortError", "NetworkError", "FetchError"]) {
    assert.ok(isNetworkError({ name, message: "" }), name);
  }
  for (const text of [
    "Failed to fetch",
    "Network Error",
    "Network request failed",
    "network connection lost",
    "timed out",
  ]) {
    assert.ok(isNetworkError(new Error(text)), text);
  }
});

sendTest("a file shows its progress and a preview, and leaves nothing behind", async ({ world, team, chat, send }) => {
  const put = await send();
  const { localUrl, progress } = chat.messages[1];
  assert.deepEqual(
    [put.method, put.url, put.headers, progress, resolveObjectURL(localUrl).size],
    ["PUT", "/put", { "x-key": "1" }, 0, 5],
  );
  for (const [loaded, total, expected] of [
    [0, 0, 0],
    [2, 5, 0.4],
  ]) {
    put.upload.onprogress({ loaded, total });
    assert.equal(chat.messages[1].progress, expected);
  }
  const release = world.hold("send");
  await put.answer(204);
  assert.deepEqual([chat.messages[1].progress, waitingKeys(world).length], [undefined, 1]);
  await release(31_000);
  assert.deepEqual(storedIn(team)[1], { type: FILE, name: "a.txt", size: 5, media_type: "text/plain", url: "/a" });
  assert.deepEqual([resolveObjectURL(localUrl), waitingKeys(world), put.isAborted], [undefined, [], false]);
});

sendTest("only files have a progress while they wait", async ({ client, chat, send }) => {
  client.pause();
  await send();
  chat.send("a");
  assert.deepEqual([chat.messages[1].progress, chat.messages[2].progress], [0, undefined]);
});

sendTest("a picture gets its size if the browser can read it", async ({ team, context, send }) => {
  const close = context.mock.fn();
  setGlobal(context, "createImageBitmap", async ({ type }) =>
    type === "image/heic" ? Promise.reject(new Error("unknown")) : { width: 4, height: 3, close },
  );
  for (const type of ["image/png", "image/heic", "text/plain"]) {
    await (await send(new File(["bytes"], "a", { type }))).answer(200);
  }
  const sizes = storedIn(team).map(({ width, height }) => width && `${width}x${height}`);
  assert.deepEqual([sizes.slice(1), close.mock.callCount()], [["4x3", undefined, undefined], 1]);
});

sendTest(
  "a picked file is read from its address, also after a reload",
  async ({ world, team, context, puts, send }) => {
    const revoke = context.mock.method(URL, "revokeObjectURL");
    await send(PICKED);
    const { chat } = await world.reload({ ...OPTIONS, upload });
    assert.deepEqual([chat.messages[1].localUrl, waitingKeys(world).length], [PICKED.uri, 1]);
    assert.deepEqual(
      [await puts[1].body.text(), puts[1].headers],
      ["bytes", { "x-key": "1", "Content-Type": "image/png" }],
    );
    await puts[1].answer(200);
    assert.deepEqual(storedIn(team)[1], { type: IMAGE, name: "a.png", size: 5, width: 4, height: 3, url: "/a" });
    assert.equal(revoke.mock.callCount(), 0);
  },
);

sendTest("React Native gets the address as the body, and a signed type stays", async ({ world, context, puts }) => {
  setGlobal(context, "navigator", { product: "ReactNative" });
  const headers = { "CONTENT-type": "signed" };
  const { chat } = await world.reload({ ...OPTIONS, upload: () => ({ uploadUrl: "/put", headers }) });
  chat.sendFile(PICKED, { media: "original" });
  await world.pass();
  assert.deepEqual([puts[0].body, puts[0].headers], [{ uri: PICKED.uri, name: "a.png", type: "image/png" }, headers]);
});

sendTest("a picked file that is gone fails at once", async ({ chat, send }) => {
  await send({ ...PICKED, uri: "blob:gone" });
  assert.match(chat.messages[1].error.message, /cannot be read/);
});

for (const status of [0, 300, 503]) {
  sendTest(`after the status ${status}, an upload begins again at zero`, async ({ team, chat, puts, send }) => {
    (await send()).upload.onprogress({ loaded: 2, total: 5 });
    await puts[0].answer(status);
    assert.deepEqual([puts.length, chat.messages[1].progress, team.rows.length], [2, 0, 1]);
  });
}

sendTest("a retried upload gets a new minute of attempts", async ({ world, chat, puts, send }) => {
  await send();
  await world.pass(95_000);
  assert.deepEqual([chat.messages[1].state, chat.messages[1].progress], ["failed", undefined]);
  chat.retry(chat.messages[1]);
  await world.pass();
  await puts.at(-1).answer(503);
  await puts.at(-1).answer(200);
  assert.deepEqual(statesOf(chat), ["sent", "sent"]);
});

sendTest("a refused upload is not repeated", async ({ chat, puts, send }) => {
  await (await send()).answer(403);
  assert.deepEqual([chat.messages[1].error.status, puts.length], [403, 1]);
});

sendTest("a discarded upload ends, and late progress does not bring it back", async ({ world, chat, puts, send }) => {
  const put = await send();
  chat.discard(chat.messages[1]);
  put.upload.onprogress({ loaded: 2, total: 5 });
  await world.pass();
  assert.deepEqual([put.isAborted, puts.length, statesOf(chat), waitingKeys(world)], [true, 1, ["sent"], []]);
});

sendTest("a file that is discarded before it has an address is not uploaded", async ({ world, context, puts }) => {
  const slow = context.mock.fn(() => new Promise((resolve) => setTimeout(resolve, 500, upload())));
  const { chat } = await world.reload({ ...OPTIONS, upload: slow });
  chat.sendFile(textFile());
  chat.discard(chat.messages[1]);
  chat.sendFile(textFile());
  await world.pass(100);
  chat.discard(chat.messages[1]);
  await world.pass();
  assert.deepEqual([slow.mock.callCount(), puts, waitingKeys(world)], [1, [], []]);
});

for (const [size, hasProgress, limitS] of [
  [40_000, false, 40],
  [40_000, true, 40],
  [2_000_000, true, 95.5],
]) {
  sendTest(
    `an upload of ${size} bytes ends ${limitS} seconds after its ${hasProgress ? "progress" : "start"}`,
    async ({ world, send }) => {
      const put = await send({ ...PICKED, size });
      if (hasProgress) {
        put.upload.onprogress({ loaded: 1, total: size });
      }
      await world.pass(limitS * 1000 - 500);
      assert.ok(!put.isAborted);
      await world.pass(1_000);
      assert.ok(put.isAborted);
    },
  );
}

sendTest("any error of the app's upload counts as temporary while the client is offline", async ({ world }) => {
  const failing = () => new Promise((_, reject) => setTimeout(reject, 500, new Error("unknown")));
  const { chat } = await world.reload({ ...OPTIONS, upload: failing });
  chat.sendFile(textFile());
  world.isOffline = true;
  await world.whileDisconnected();
  assert.deepEqual(statesOf(chat), ["sent", "sending"]);
});

sendTest("a file that the storage could not keep fails after a reload", async ({ world, send }) => {
  await send(textFile("x".repeat(1_100_000)));
  assert.match((await world.reload({ ...OPTIONS, upload })).chat.messages[1].error.message, /not kept/);
});

sendTest("an uploaded file is not uploaded again after a reload", async ({ world, team, puts, send }) => {
  world.answers.send = () => team.rows.pop() && never();
  await (await send()).answer(200);
  world.answers = {};
  await world.reload({ upload });
  assert.deepEqual([puts.length, storedIn(team)[1].url], [1, "/a"]);
});

sendTest("a tab hands a large file over once it is uploaded", async ({ team, client, openTab, send }) => {
  const put = await send(textFile("x".repeat(1_100_000)));
  client.pause();
  await put.answer(200);
  await openTab();
  assert.equal(team.rows.length, 2);
});

sendTest(
  "other tabs show a preview, and take the file only when its upload has failed",
  async ({ world, client, chat, openTab, puts, send }) => {
    const earlier = await openTab();
    await send();
    const later = await openTab();
    client.pause();
    await world.pass();
    assert.ok(earlier.chat.messages[1].localUrl && later.chat.messages[1].localUrl);
    assert.equal(puts.length, 1);
    await puts[0].answer(0);
    assert.deepEqual([await puts[1].body.text(), chat.messages[1].progress], ["bytes", undefined]);
  },
);

sendTest("a file that leaves the storage during its upload is not sent", async ({ world, team, chat, send }) => {
  const put = await send();
  world.values.clear();
  await put.answer(200);
  assert.deepEqual([team.rows.length, statesOf(chat)], [1, ["sent", "failed"]]);
});

sendTest("of two uploads of a file, the address that was stored first counts", async ({ world, team, send }) => {
  const put = await send();
  const [key] = waitingKeys(world);
  world.values.set(
    key,
    JSON.stringify({ ...JSON.parse(world.values.get(key)), file: undefined, payload: btoa('{"url":"/first"}') }),
  );
  await put.answer(200);
  assert.equal(storedIn(team)[1].url, "/first");
});

sendTest("a start removes the files without an action", async ({ world }) => {
  world.values.set('wukong-outbox-file:["ann","1"]', "AAAA");
  await world.reload();
  assert.deepEqual(waitingKeys(world), []);
});

sendTest("a target with fields gets a form that ends with the file", async ({ world, openTab, puts }) => {
  const { chat } = await openTab({ upload: () => ({ uploadUrl: "/form", url: "/a", fields: { key: "a" } }) });
  chat.sendFile(PICKED);
  await world.pass();
  const [{ method, headers, body }] = puts;
  assert.deepEqual([method, headers, [...body.keys()], body.get("file").name], ["POST", {}, ["key", "file"], "a.png"]);
});

sendTest("the app's own upload has time while it makes progress", async ({ world, team, openTab, puts }) => {
  const calls = [];
  const { chat } = await openTab({
    upload: (_file, _chat, onProgress) => new Promise((resolve) => calls.push({ resolve, onProgress })),
  });
  chat.sendFile(PICKED);
  for (const progress of [0.3, 0.6]) {
    await world.pass(25_000);
    calls[0].onProgress(progress);
    assert.equal(chat.messages[1].progress, progress);
  }
  calls[0].resolve("https://files.example.com/a");
  await world.pass();
  assert.deepEqual([storedIn(team)[1].url, calls.length, puts], ["https://files.example.com/a", 1, []]);
});

sendTest("the app's own upload is repeated after a mini program's network error", async ({ world, openTab }) => {
  const failures = [{ errMsg: "uploadFile:fail timeout" }];
  const { chat } = await openTab({ upload: () => (failures.length > 0 ? Promise.reject(failures.pop()) : "/a") });
  chat.sendFile(PICKED);
  await world.pass();
  assert.deepEqual(statesOf(chat), ["sent", "sent"]);
});

sendTest("a file fails if the option upload returns nothing that recipients could load", async ({ openTab }) => {
  for (const answer of [undefined, "", "cloud://a", { upload_url: "/put", url: "/a" }]) {
    const { chat } = await openTab({ upload: () => answer });
    await assert.rejects(chat.sendFile(PICKED), /must return an http or https URL/);
  }
});
