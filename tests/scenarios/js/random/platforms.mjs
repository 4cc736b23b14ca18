/**
 * The platforms on which the app runs. Only this file knows how a client gets its globals and its storage.
 *
 * A platform belongs to one device, and keeps its storage. It has at most one page at a time:
 * `start` opens it, `run` calls a method of its App, and `leave` ends it without telling the client.
 */
import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { setImmediate as nextTurn, setTimeout as sleep } from "node:timers/promises";
import { createContext, Script } from "node:vm";
import { build } from "esbuild";
import { listen } from "../setup.mjs";
import { createEngine, WeChat } from "../wechat.mjs";
import { OWNS_SERVER } from "./environment.mjs";
import { shrinkLimits } from "./limits.mjs";
import { createNetworkGlobals, trace } from "./log.mjs";

const PACKAGE = resolve(process.env.WUKONG_PACKAGE ?? "node_modules/wukong-im-client");

const tinyLimits = {
  name: "tiny-limits",
  setup: ({ onLoad }) =>
    onLoad({ filter: /wukong-client\.js$/ }, ({ path }) => ({ contents: shrinkLimits(readFileSync(path, "utf8")) })),
};

/** Returns the app with another entry point of the package. */
async function bundleApp(client, entryPoint) {
  const contents = `export * from "./random/app.mjs"; export * as extra from "entry-point";`;
  const { outputFiles } = await build({
    stdin: { contents, resolveDir: process.cwd() },
    alias: { "wukong-im-client": `${PACKAGE}/${client}`, "entry-point": `${PACKAGE}/${entryPoint}` },
    plugins: OWNS_SERVER ? [tinyLimits] : [],
    bundle: true,
    globalName: "bundle",
    write: false,
  });
  return outputFiles[0].text;
}

const SOURCE = await bundleApp("wukong-client.js", "indexeddb.js");
/** Each use of a global is slow in a context, so the most frequent ones get a constant. */
const compile = (source) =>
  new Script(`const { JSON, Map, Math, Object, Set } = this; ${source}`, { filename: "bundle.js" });
const SCRIPT = compile(SOURCE);

/** What a context has beside ECMAScript, timers and the network. */
const GLOBALS = {
  ...{ AbortController, Blob, TextDecoder, TextEncoder, URL },
  ...{ atob, btoa, crypto, performance, queueMicrotask },
};

async function runInPage(page, command, fields) {
  return JSON.parse(JSON.stringify((await page.app[command](fields)) ?? null));
}

/** lastMessage: the user sends it with the click that leaves the page. */
async function leavePage(page, lastMessage) {
  if (lastMessage) {
    page.app.send(lastMessage);
  }
  await nextTurn();
  page.hasLeft = true;
}

/** A context of Node, with a storage in memory. */
export class ContextPlatform {
  #values;
  #delayMs;
  /** As in IndexedDB, requests keep their order, and those that have begun outlive their page. */
  #storageQueue = Promise.resolve();
  #page;

  /** entries: the first contents of the storage. delayMs: the time of each request to it. */
  constructor({ entries = [], delayMs = 0 } = {}) {
    this.#values = new Map(entries);
    this.#delayMs = delayMs;
  }

  start(settings, report) {
    const page = { name: settings.name, hasLeft: false };
    const untilLeft = (action) => (value) => page.hasLeft || action(value);
    const context = createContext({
      ...GLOBALS,
      ...createNetworkGlobals(settings.name),
      console: { ...console, warn: (text) => report(JSON.stringify({ type: "warned", text })) },
      setTimeout: (action, delayMs) => setTimeout(untilLeft(action), delayMs),
      clearTimeout,
    });
    SCRIPT.runInContext(context);
    const storage = settings.hasStorage ? this.#createStorage(page) : undefined;
    page.app = new context.bundle.App(settings, storage, untilLeft(report));
    this.#page = page;
  }

  #createStorage(page) {
    const request = (operation) => {
      if (page.hasLeft) {
        return new Promise(() => {});
      }
      this.#storageQueue = this.#storageQueue.then(() => this.#delayMs && sleep(this.#delayMs)).then(operation);
      return this.#storageQueue;
    };
    const write = (key, text) => {
      trace(page.name, text === undefined ? `removes ${key}` : `stores ${key} ${text.replaceAll("\n", " ")}`);
      if (text === undefined) {
        this.#values.delete(key);
      } else {
        this.#values.set(key, text);
      }
    };
    return {
      getAllKeys: () => request(() => [...this.#values.keys()]),
      getItem: (key) => request(() => this.#values.get(key) ?? null),
      setItem: (key, text) => request(() => write(key, text)),
      removeItem: (key) => request(() => write(key)),
    };
  }

  run(command, fields) {
    return runInPage(this.#page, command, fields);
  }

  leave(lastMessage) {
    return leavePage(this.#page, lastMessage);
  }

  evict() {
    this.#values.clear();
  }
}

let miniProgramScript;

/** The stand-in for WeChat, with the files that its "build npm" copies. */
export class MiniProgramPlatform {
  #values = new Map();
  #delayMs;
  #page;

  constructor({ delayMs }) {
    this.#delayMs = delayMs;
  }

  async start(settings, report) {
    miniProgramScript ??= compile(await bundleApp("lib/wechat/index.js", "lib/wechat/mini-program.js"));
    const onFault = (text) => report(JSON.stringify({ type: "fault", text }));
    const network = createNetworkGlobals(settings.name);
    const page = { wechat: new WeChat({ values: this.#values, delayMs: this.#delayMs, onFault, ...network }) };
    const untilLeft = (action) => (value) => page.hasLeft || action(value);
    const context = createEngine({ setTimeout: (action, delayMs) => setTimeout(untilLeft(action), delayMs) });
    miniProgramScript.runInContext(context);
    const options = { ...context.bundle.extra.createMiniProgramOptions(page.wechat.wx), ...settings.options };
    page.app = new context.bundle.App({ ...settings, options }, options.storage, untilLeft(report));
    this.#page = page;
  }

  /** Here the adapter pauses and resumes the client. */
  async run(command, fields) {
    const change = command === "call" && { pause: "hide", resume: "show" }[fields.method];
    return change ? this.#page.wechat[change]() : runInPage(this.#page, command, fields);
  }

  async leave(lastMessage) {
    await leavePage(this.#page, lastMessage);
    this.#page.wechat.end();
  }

  evict() {
    this.#values.clear();
  }
}

let browser;

/** A profile of Chromium, with IndexedDB. */
export class ChromiumPlatform {
  #tab;
  #origin;
  #report;

  async #openTab() {
    const { playwright, ...options } = JSON.parse(process.env.WUKONG_BROWSER);
    browser ??= await (await import(playwright)).chromium.launch(options);
    this.#origin = await listen(({ url }, response) => {
      response.setHeader("Content-Type", `text/${url === "/bundle.js" ? "javascript" : "html"}; charset=utf-8`);
      response.end({ "/": '<script src="bundle.js"></script>', "/bundle.js": SOURCE }[url]);
    });
    this.#tab = await browser.newPage();
    this.#tab.on("pageerror", (error) => this.#report(JSON.stringify({ type: "fault", text: error.stack })));
    this.#tab.on("console", (line) => line.type() === "debug" && this.#report(line.text()));
  }

  async start(settings, report) {
    this.#report = report;
    if (!this.#tab) {
      await this.#openTab();
    }
    await this.#tab.goto(this.#origin);
    await this.#tab.evaluate(async (settings) => {
      const storage = bundle.extra.createIndexedDbStorage();
      globalThis.report = console.debug;
      globalThis.app = new bundle.App(settings, storage, (line) => report(line));
      // No user writes a message in the moment that the database takes to open.
      await storage.getAllKeys();
    }, settings);
  }

  async run(command, fields) {
    const inPage = async ([command, fields]) => JSON.stringify((await app[command](fields)) ?? null);
    return JSON.parse(await this.#tab.evaluate(inPage, [command, fields]));
  }

  async leave(lastMessage) {
    await this.#tab.evaluate((lastMessage) => {
      setTimeout(() => {
        // The console can lose the last lines of a page that is left, such as the failure of a message.
        const lines = [];
        globalThis.report = (line) => {
          lines.push(line);
          sessionStorage.setItem("reports", JSON.stringify(lines));
        };
        if (lastMessage) {
          app.send(lastMessage);
        }
        location.href = "/elsewhere";
      });
    }, lastMessage);
    await this.#tab.waitForURL("**/elsewhere");
    const reports = await this.#tab.evaluate(() => {
      const text = sessionStorage.getItem("reports");
      sessionStorage.removeItem("reports");
      return text;
    });
    for (const line of JSON.parse(reports ?? "[]")) {
      this.#report(line);
    }
  }

  async evict() {
    const session = await this.#tab.context().newCDPSession(this.#tab);
    await session.send("Storage.clearDataForOrigin", { origin: this.#origin, storageTypes: "indexeddb" });
    await session.detach();
  }
}

export async function closeBrowser() {
  await browser?.close();
}
