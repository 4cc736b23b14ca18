/** A stand-in for WeChat: its engine, and `wx` with the limits of its documentation, on the real network. */
import { EventEmitter } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { createContext, runInContext } from "node:vm";
import { WebSocket } from "ws";

const SOCKETS_LIMIT_COUNT = 5;
const REQUESTS_LIMIT_COUNT = 10;
const VALUE_LIMIT_BYTES = 1024 * 1024;
const STORAGE_LIMIT_BYTES = 10 * VALUE_LIMIT_BYTES;
const DEFAULT_TIMEOUT_MS = 60_000;
const BACKGROUND_MS = 5_000;

/** The built-ins that are newer than ES2019, or that WeChat advises against. */
const MISSING = {
  "Array.prototype": "at findLast findLastIndex toReversed toSorted toSpliced with",
  "String.prototype": "at isWellFormed matchAll replaceAll toWellFormed",
  Object: "groupBy hasOwn",
  Promise: "allSettled any withResolvers",
  this: "AggregateError BigInt FinalizationRegistry Intl Proxy WeakRef WebAssembly console globalThis",
};

/** Returns a context that has only ES2019 and these globals, and no `eval`. */
export function createEngine(globals) {
  const context = createContext({ setTimeout, clearTimeout, ...globals }, { codeGeneration: { strings: false } });
  for (const [owner, names] of Object.entries(MISSING)) {
    for (const name of names.split(" ")) {
      runInContext(`delete ${owner}.${name}`, context);
    }
  }
  return context;
}

export class WeChat {
  /** The bytes of picked files, by their path. */
  files = new Map();
  sockets = new Set();
  /** The controllers of the requests and uploads that are under way. */
  requests = new Set();
  events = new EventEmitter();
  #settings;
  #backgroundTimer;
  #isSuspended = false;
  #hasEnded = false;

  /** values: the storage. onFault: gets each breach of a limit. delayMs: the time of each request to the storage. */
  constructor(settings) {
    this.#settings = { values: new Map(), delayMs: 0, WebSocket, fetch, ...settings };
    const { values } = this.#settings;
    const ofStorage = (name, operate) => (options) =>
      void this.#answer(name, options, () => sleep(this.#settings.delayMs).then(() => operate(options)));
    const readFile = (options) => void this.#answer("readFile", options, () => ({ data: this.#readFile(options) }));
    const getFileInfo = (options) =>
      void this.#answer("getFileInfo", options, () => ({ size: this.#readFile(options).byteLength }));
    this.wx = {
      connectSocket: (options) => this.#connect(options),
      request: (options) => this.#request(options),
      uploadFile: (options) => this.#upload(options),
      getFileSystemManager: () => ({ readFile, getFileInfo }),
      getStorageInfo: ofStorage("getStorageInfo", () => ({ keys: [...values.keys()] })),
      getStorage: ofStorage("getStorage", ({ key }) => ({ data: values.get(key) ?? fail("data not found") })),
      setStorage: ofStorage("setStorage", (options) => this.#store(options)),
      removeStorage: ofStorage("removeStorage", ({ key }) => void values.delete(key)),
    };
    for (const name of ["AppShow", "AppHide", "NetworkStatusChange"]) {
      this.wx[`on${name}`] = (listener) => void this.events.on(name, listener);
      this.wx[`off${name}`] = (listener) => void this.events.off(name, listener);
    }
  }

  hide() {
    this.#backgroundTimer ??= setTimeout(() => this.#suspend(), BACKGROUND_MS).unref();
    this.events.emit("AppHide");
  }

  show() {
    clearTimeout(this.#backgroundTimer);
    this.#backgroundTimer = undefined;
    this.#isSuspended = false;
    this.events.emit("AppShow");
  }

  /** Ends the mini program without an event. */
  end() {
    this.#hasEnded = true;
    this.#suspend();
  }

  #suspend() {
    this.#isSuspended = true;
    for (const request of this.requests) {
      request.abort(new Error("interrupted"));
    }
    for (const socket of this.sockets) {
      socket.terminate();
    }
  }

  #require(isKept, text) {
    if (!isKept) {
      this.#settings.onFault(text);
      fail(text);
    }
  }

  /** Results and failures are plain objects. */
  async #answer(name, options, operate) {
    const run = async () => this.#hasEnded || operate();
    const [callback, result] = await run().then(
      (fields) => [options.success, { ...fields, errMsg: `${name}:ok` }],
      (error) => [options.fail, { errMsg: `${name}:fail ${error.cause?.code ?? error.message}` }],
    );
    if (!this.#hasEnded) {
      callback?.(result);
    }
  }

  #store({ key, data }) {
    const { values } = this.#settings;
    const countBytes = (entry) => Buffer.byteLength(JSON.stringify(entry));
    this.#require(countBytes([key, data]) <= VALUE_LIMIT_BYTES, "entry size limit reached");
    // The app shares this room, so the client cannot avoid the failure.
    if (countBytes([...new Map(values).set(key, data)]) > STORAGE_LIMIT_BYTES) {
      fail("exceed storage max size 10Mb");
    }
    values.set(key, data);
  }

  #readFile({ filePath }) {
    return Uint8Array.from(this.files.get(filePath) ?? fail("no such file or directory")).buffer;
  }

  #connect(options) {
    let socket;
    this.#answer("connectSocket", options, () => {
      this.#require(this.sockets.size < SOCKETS_LIMIT_COUNT, "exceed max task count");
      socket = this.#isSuspended ? fail("interrupted") : new this.#settings.WebSocket(options.url);
      this.sockets.add(socket.on("close", () => this.sockets.delete(socket)).on("error", () => {}));
    });
    const on = (name, toEvent) => (listener) =>
      void socket?.on(name, (value) => this.#hasEnded || listener(toEvent(value)));
    const whileOpen = (name, operate) => (fields) =>
      void this.#answer(name, fields, () =>
        socket?.readyState === WebSocket.OPEN ? operate(fields) : fail("not OPEN"),
      );
    return {
      onOpen: on("open", () => ({ header: {} })),
      onMessage: on("message", (data) => ({ data: `${data}` })),
      onClose: on("close", (code) => ({ code, reason: "" })),
      onError: on("error", (error) => ({ errMsg: error.message })),
      send: whileOpen("sendSocketMessage", ({ data }) => socket.send(data)),
      close: whileOpen("closeSocket", ({ code = 1000 }) => {
        this.#require(code === 1000 || (code >= 3000 && code < 5000), "invalid close code");
        this.sockets.delete(socket);
        socket.close(code);
      }),
    };
  }

  #request(options) {
    const { method, header, data, dataType = "json" } = options;
    const headers = new Headers(header);
    headers.set("Content-Type", headers.get("Content-Type") ?? "application/json");
    return this.#fetch(
      "request",
      options,
      () => ({ method, headers, body: data }),
      dataType === "json" ? tryJson : String,
    );
  }

  #upload(options) {
    const createRequest = () => {
      const body = new FormData();
      for (const field of Object.entries(options.formData ?? {})) {
        body.append(...field);
      }
      body.append(options.name, new Blob([this.#readFile(options)]));
      return { method: "POST", headers: options.header, body };
    };
    const onProgressUpdate = (listener) => queueMicrotask(() => listener({ progress: 50 }));
    return { ...this.#fetch("uploadFile", options, createRequest, String), onProgressUpdate };
  }

  /** Node's fetch keeps no cookies and needs an absolute address, like WeChat. */
  #fetch(name, options, createRequest, parse) {
    const controller = new AbortController();
    this.#answer(name, options, async () => {
      this.#require(this.requests.size < REQUESTS_LIMIT_COUNT, "exceed max task count");
      const request = this.#isSuspended ? fail("interrupted") : createRequest();
      const timer = setTimeout(() => controller.abort(new Error("timeout")), options.timeout ?? DEFAULT_TIMEOUT_MS);
      this.requests.add(controller);
      try {
        const response = await this.#settings.fetch(options.url, { ...request, signal: controller.signal });
        return { statusCode: response.status, data: parse(await response.text()) };
      } finally {
        clearTimeout(timer);
        this.requests.delete(controller);
      }
    });
    return { abort: () => controller.abort(new Error("abort")) };
  }
}

function fail(text) {
  throw new Error(text);
}

function tryJson(text) {
  try {
    return JSON.parse(text);
  } catch {
    return text;
  }
}
