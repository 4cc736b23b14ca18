/** The client with only the global names and the methods that React Native has without Expo and polyfills. */
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { test } from "node:test";
import { createContext, runInContext } from "node:vm";
import { buildSync } from "esbuild";
import { WebSocket } from "ws";
import { createHandler } from "wukong-im-client/backend";
import { api, listen, until } from "./setup.mjs";
import { MemoryStorage } from "./storages.mjs";
import { NODES, open, person, post, texts, untilSynced } from "./ways.mjs";

/** React Native's signal has neither `reason` nor `throwIfAborted`, and its class no static methods. */
class PlainAbortController {
  #target = new EventTarget();
  signal = {
    aborted: false,
    addEventListener: (...args) => this.#target.addEventListener(...args),
    removeEventListener: (...args) => this.#target.removeEventListener(...args),
  };

  abort() {
    this.signal.aborted = true;
    this.signal.onabort?.();
    this.#target.dispatchEvent(new Event("abort"));
  }
}

/** Reads a file as a blob, or as the body `{ uri }`. As on Android, it refuses such a body without a type. */
class FileRequest {
  upload = {};
  status = 0;
  #headers = new Headers();
  #target;

  open(method, url) {
    this.#target = { method, url };
  }

  setRequestHeader(name, value) {
    this.#headers.append(name, value);
  }

  async send({ uri } = {}) {
    const { method, url } = this.#target;
    if (this.responseType === "blob") {
      this.response = new Blob([readFileSync(new URL(url))]);
    } else if (this.#headers.has("Content-Type")) {
      this.status = (await fetch(url, { method, headers: this.#headers, body: readFileSync(new URL(uri)) })).status;
    }
    this.onloadend();
  }
}

function loadClient() {
  const context = createContext({
    ...{ setTimeout, clearTimeout, setInterval, clearInterval, queueMicrotask, performance, console },
    ...{ atob, btoa, TextEncoder, WebSocket, Blob },
    fetch: (url, { signal, ...init } = {}) => fetch(url, init),
    AbortController: PlainAbortController,
    XMLHttpRequest: FileRequest,
    navigator: { product: "ReactNative" },
    URL: class {
      static revokeObjectURL() {}
      protocol = "http:";
    },
  });
  const stdin = { contents: 'export * from "wukong-im-client"', resolveDir: "." };
  const [bundle] = buildSync({ stdin, bundle: true, write: false, globalName: "wukong" }).outputFiles;
  runInContext("globalThis.window = globalThis.self = globalThis; delete Array.prototype.toSorted", context);
  return runInContext(`${bundle.text}; wukong`, context);
}

test("the client sends texts and picked files, and starts from its storage, without the APIs of browsers", async (t) => {
  const { WukongClient } = loadClient();
  const uid = `ann-${WukongClient.newNumber()}`;
  const grants = ["read", "upload"];
  const options = {
    backend: await listen(createHandler(api, { authenticate: () => uid, wsUrl: NODES, deviceFlag: 0, grants })),
    profiles: () => ({ ben: { name: "Ben" } }),
    storage: new MemoryStorage(),
  };
  const errors = [];
  const start = async () => {
    const client = new WukongClient(options);
    t.after(() => client.stop());
    client.on("error", (error) => errors.push(error));
    await untilSynced(client, () => client.start());
    await open(client.chat("ben"));
    return client;
  };
  const client = await start();
  const chat = client.chat("ben");
  writeFileSync("picked.png", "the bytes");
  await chat.send("你好 😀 100%");
  await chat.sendFile({ uri: new URL("picked.png", import.meta.url).href, name: "a.png", type: "image/png", width: 3 });
  await post(person(uid), "ben", Uint8Array.of(104, 105, 255));
  for (const url of ["javascript:alert(1)", " java\nscript:alert(1)", "my_app:pay", "/a:b.png"]) {
    await post(person(uid), "ben", { type: 8, url });
  }
  await until(() => chat.messages.length === 7 && chat.profile.name === "Ben");
  await chat.markRead();
  client.stop();

  const restored = (await start()).chat("ben");
  await until(() => restored.messages[1].image.url);
  const { messages } = restored;
  assert.deepEqual([...texts(messages.slice(0, 3))], ["你好 😀 100%", "", "hi\ufffd"]);
  const { url, width, size } = messages[1].image;
  assert.deepEqual([await (await fetch(url)).text(), width, size], ["the bytes", 3, 9]);
  assert.deepEqual([...messages.slice(3).map((each) => each.file?.url)], [undefined, undefined, undefined, "/a:b.png"]);
  assert.deepEqual(errors, []);
});
