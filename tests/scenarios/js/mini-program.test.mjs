/** The files that WeChat's "build npm" copies, in the stand-in for WeChat. */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { runInContext } from "node:vm";
import { reactive } from "vue";
import { signToken } from "wukong-im-client/backend";
import { listen, until } from "./setup.mjs";
import { NODES, open, person, post, texts, untilSynced } from "./ways.mjs";
import { createEngine, WeChat } from "./wechat.mjs";

const PACKAGE = "node_modules/wukong-im-client";
const FOLDER = JSON.parse(readFileSync(`${PACKAGE}/package.json`)).miniprogram;
const PICTURE = { uri: "wxfile://tmp_1.png", name: "a.png", type: "image/png", size: 9 };
const ADDRESS = "https://files.example.com/a.png";

const engine = createEngine();

function load(path) {
  const source = readFileSync(`${PACKAGE}/${FOLDER}/${path.split("/")[1] ?? "index"}.js`);
  const module = {};
  runInContext(`(module) => { ${source} }`, engine)(module);
  return module.exports;
}

const { WukongClient, errorCode } = load("wukong-im-client");
const { createMiniProgramOptions } = load("wukong-im-client/mini-program");

async function createLogin() {
  const uid = `ann-${WukongClient.newNumber()}`;
  return { url: NODES, uid, token: await signToken(process.env.WUKONG_SECRET, uid) };
}

async function start(context, options) {
  const [faults, errors, values] = [[], [], new Map()];
  const wechat = new WeChat({ values, onFault: (text) => faults.push(text) });
  wechat.files.set(PICTURE.uri, Buffer.from("the bytes"));
  const login = await createLogin();
  const client = new WukongClient({ ...createMiniProgramOptions(wechat.wx), ...login, ...options });
  client.on("error", (error) => errors.push(errorCode(error)));
  context.after(() => {
    client.stop();
    assert.deepEqual([faults, errors, wechat.events.eventNames()], [[], [], []]);
  });
  await untilSynced(client, () => client.start());
  const chat = client.chat("ben");
  await open(chat);
  return { wechat, values, errors, client, chat };
}

test("the client disconnects in the background, and catches up afterwards", async (context) => {
  const { wechat, client, chat } = await start(context);
  await chat.send("你好 👋");
  wechat.hide();
  await until(() => client.state === "waiting" && wechat.sockets.size === 0);
  await post(person(client.uid), "ben", "收到");
  wechat.events.emit("NetworkStatusChange", { isConnected: true });
  assert.equal(client.state, "waiting");
  wechat.show();
  await until(() => texts(chat.messages).join() === "你好 👋,收到");
});

test("the manual's page without uni-app sends and shows a text, also after large ones", async (context) => {
  const wechat = new WeChat({ onFault: assert.fail });
  context.after(() => wechat.hide());
  const globalData = await createLogin();
  const page = { setData: (data) => Object.assign(page, { data }) };
  const Page = (methods) => Object.assign(page, methods);
  runInContext(process.env.PAGE, createEngine({ wx: wechat.wx, require: load, getApp: () => ({ globalData }), Page }));
  page.onLoad({ to: "ben" });
  page.send({ detail: { value: "你好" } });
  await until(() => page.data.messages.some(({ text, state }) => text === "你好" && state === "sent"));
  // JSON has six bytes for each of these characters.
  await Promise.all(Array.from({ length: 50 }, () => page.chat.send("\x01".repeat(4_000))));
  await until(() => page.data.messages.every(({ text, state }) => text.length > 2 && state === "sent"));
  assert.ok(Buffer.byteLength(JSON.stringify(page.data)) < 1_000_000);
  page.onUnload();
});

test("a socket that is given up before it opens does not stay open", async (context) => {
  const { wechat, client } = await start(context);
  const { connectSocket } = wechat.wx;
  const opened = new Promise((resolve) => {
    wechat.wx.connectSocket = (options) => {
      const task = connectSocket(options);
      task.onOpen(resolve);
      queueMicrotask(() => client.stop());
      return task;
    };
  });
  client.reconnect();
  await opened;
  assert.equal(wechat.sockets.size, 0);
});

test("the state says why WeChat refuses a socket", async (context) => {
  const { wechat, client } = await start(context);
  const errMsg = "connectSocket:fail url not in domain list";
  wechat.wx.connectSocket = ({ fail }) => void fail({ errMsg });
  client.reconnect();
  await new Promise((resolve) => client.on("state", ({ reason }) => reason === errMsg && resolve()));
});

for (const [method, fields, expected] of [
  ["PUT", undefined, /^PUT image\/png the bytes$/],
  ["POST", { key: "a" }, /^POST multipart.*name="key".*name="file".*the bytes/s],
]) {
  test(`files of many chats go out with ${method} within the limit of requests`, async (context) => {
    const received = [];
    const uploadUrl = await listen(async (request, response) => {
      received.push(`${request.method} ${request.headers["content-type"]} ${Buffer.concat(await request.toArray())}`);
      response.end();
    });
    const { client, chat } = await start(context, { upload: () => ({ uploadUrl, fields, url: ADDRESS }) });
    await Promise.all(Array.from({ length: 12 }, (_, index) => client.chat(`ben${index || ""}`).sendFile(PICTURE)));
    assert.deepEqual([received.length, chat.messages[0].image.url], [12, ADDRESS]);
    assert.match(received[0], expected);
    assert.equal(await chat.sendFile({ ...PICTURE, uri: "wxfile://gone" }).catch(errorCode), "file_lost");
  });

  test(`discarding a file ends its ${method}`, async (context) => {
    const uploadUrl = await listen(() => {});
    const { wechat, chat } = await start(context, { upload: () => ({ uploadUrl, fields, url: ADDRESS }) });
    const sent = chat.sendFile(PICTURE).catch(errorCode);
    await until(() => wechat.requests.size === 1);
    assert.equal(chat.messages[0].progress, fields ? 0.5 : 0);
    const [{ signal }] = wechat.requests;
    chat.discard(chat.messages[0]);
    assert.deepEqual([await sent, signal.aborted], ["discarded", true]);
  });
}

test("a picked file without a size goes to the server's store as a form, with progress", async (context) => {
  const { client, chat } = await start(context);
  const progress = new Set();
  chat.subscribe(() => progress.add(chat.lastMessage?.progress));
  await chat.sendFile({ ...PICTURE, size: undefined });
  await until(() => chat.lastMessage.image.isStored);
  const { url, size } = chat.lastMessage.image;
  const found = [client.canSendFiles, progress.has(0.5), size, await (await fetch(url)).text()];
  assert.deepEqual(found, [true, true, 9, "the bytes"]);
  assert.equal(await chat.sendFile({ ...PICTURE, uri: "wxfile://gone" }).catch(errorCode), "file_lost");
});

test("the largest message and many chats fit into their keys", async (context) => {
  const { values, client, chat } = await start(context);
  await chat.send("a".repeat(639 * 1024));
  await Promise.all(Array.from({ length: 40 }, (_, index) => client.chat(`ben${index}`).send("悟".repeat(6_000))));
  await client.refresh();
  client.pause();
  await until(() => values.get(`wukong-chats:"${client.uid}"`)?.length > 350_000);
});

test("a storage that the app has filled does not prevent sending", async (context) => {
  const { values, errors, client, chat } = await start(context, { storageBytes: 0 });
  values.set("the app's", "a".repeat(10 * 1024 * 1024));
  await chat.send("sent");
  await until(() => errors.length > 0);
  assert.deepEqual([errors.splice(0), client.state], [["storage_failed"], "connected"]);
});

test("the storage tells a missing key from a failure, whatever the text", async () => {
  const { wx } = new WeChat({ values: new Map([["there", "a"]]) });
  const { storage } = createMiniProgramOptions({
    ...wx,
    getStorage: ({ fail }) => fail({ errMsg: "getStorage:fail" }),
  });
  assert.equal(await storage.getItem("missing"), null);
  await assert.rejects(storage.getItem("there"), /getStorage:fail/);
});

test("clients, chats and messages work in Vue's reactive data", async (context) => {
  const { client, chat } = await start(context);
  const data = reactive({ client, chat });
  await data.chat.send("first");
  Object.assign(data, { chats: data.client.chats, messages: data.chat.messages });
  await data.chats[0].edit(data.messages[0], "second");
  assert.equal(data.chat.messages[0].text, "second");
});
