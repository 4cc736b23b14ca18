/** What timed.mjs exports, and `fetch`, on a seeded network in virtual time. It carries whole messages. */
import { EventEmitter } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { createRandom, nowMs, receivers, runAt, sendToServer } from "./clock.mjs";

export { hashTraffic } from "./clock.mjs";

const random = createRandom("network");
const JITTER_MS = 3;
/** A busy machine delays this share of the packets by up to HICCUP_MS. */
const HICCUP_SHARE = [0, 0.01, 0.05, 0.2][Math.floor(random() * 4)];
const HICCUP_MS = 60;
const OPERATOR = 0;

/** By the host name of a route: its link, and the host behind it. */
const routes = new Map();
/** By host name, the handlers of the backends. Any other host is the server. */
const handlers = new Map();
let lastNumber = OPERATOR;

/** The class of link.mjs, without its rates. */
export class Link {
  delayMs = 0;
  isCut = false;
  connections = new Set();
  /** During a stall, the packets that it holds back. */
  #held;

  async route(address) {
    const { host } = new URL(address);
    const name = `route${++lastNumber}`;
    routes.set(name, { link: this, host });
    return address.replace(host, name);
  }

  /** Calls `arrive` at this time, or after a stall. */
  carry(atMs, arrive) {
    runAt(atMs, () => (this.#held ? this.#held.push(arrive) : arrive()));
  }

  stall() {
    this.#held ??= [];
  }

  cut() {
    this.isCut = true;
    for (const connection of this.connections) {
      connection.reset();
    }
  }

  restore() {
    for (const arrive of this.#held ?? []) {
      this.carry(nowMs, arrive);
    }
    this.isCut = false;
    this.#held = undefined;
  }

  close() {
    this.cut();
  }
}

const directLink = new Link();

class Connection {
  #number = ++lastNumber;
  #link;
  #host;
  #receive;
  #up = { dueMs: 0, packets: [] };
  #down = { dueMs: 0, packets: [] };

  /** receive: gets the kind and the data of each event, up to "close" or "response". */
  constructor(url, receive) {
    const { host } = new URL(url);
    ({ link: this.#link, host: this.#host } = routes.get(host) ?? { link: directLink, host });
    this.#receive = receive;
    // TCP's handshake takes a round trip.
    this.#up.dueMs = nowMs + 2 * this.#link.delayMs;
    this.#link.connections.add(this);
    receivers.set(this.#number, (kind, data) => this.#answer(kind, data));
    if (this.#link.isCut) {
      this.reset();
    }
  }

  send(kind, data) {
    this.#carry(this.#up, () =>
      handlers.has(this.#host) ? this.#serve(data) : sendToServer(this.#number, kind, data),
    );
  }

  reset() {
    if (this.#end()) {
      sendToServer(this.#number, "close");
      runAt(nowMs + 1, () => this.#receive("close"));
    }
  }

  #answer(kind, data) {
    this.#carry(this.#down, () => {
      if (kind === "close" || kind === "response") {
        this.#end();
      }
      this.#receive(kind, data);
    });
  }

  /** The packets of a direction keep their order. */
  #carry(direction, deliver) {
    const link = this.#link;
    const jitterMs = Math.floor(random() * (random() < HICCUP_SHARE ? HICCUP_MS : JITTER_MS));
    direction.packets.push(deliver);
    direction.dueMs = Math.max(direction.dueMs, nowMs + link.delayMs + jitterMs);
    link.carry(direction.dueMs, () => link.connections.has(this) && direction.packets.shift()());
  }

  /** Calls a backend's handler with what it needs of Node's request and response. */
  #serve([method, url, headers, body]) {
    const response = {
      setHeader: () => response,
      writeHead: (status) => Object.assign(response, { status }),
      end: (text) => this.#answer("response", [response.status, {}, text]),
    };
    handlers.get(this.#host)({ method, url, headers, body, readableEnded: true }, response);
  }

  /** Returns whether the connection was open. */
  #end() {
    receivers.delete(this.#number);
    return this.#link.connections.delete(this);
  }
}

const [CONNECTING, OPEN, CLOSING, CLOSED] = [0, 1, 2, 3];

export class WebSocket extends EventEmitter {
  readyState = CONNECTING;
  #connection;

  constructor(url) {
    super();
    this.#connection = new Connection(url, (kind, data) => {
      this.readyState = Math.max(this.readyState, kind === "close" ? CLOSED : OPEN);
      this.emit(kind, data);
      this[`on${kind}`]?.({ data });
    });
    this.#connection.send("open");
  }

  send(text) {
    this.#connection.send("message", text);
  }

  close() {
    this.readyState = Math.max(this.readyState, CLOSING);
    this.#connection.send("close");
  }
}

/** The real Response reads its body over several turns of the real event loop. */
function createResponse([status, headers, text]) {
  const get = (name) => headers[name.toLowerCase()] ?? null;
  const response = { status, ok: status < 300, headers: { get }, text: async () => text, clone: () => response };
  return response;
}

globalThis.fetch = (url, { method = "GET", headers = {}, body, signal } = {}) =>
  new Promise((resolve, reject) => {
    const connection = new Connection(url, (kind, data) =>
      kind === "response" ? resolve(createResponse(data)) : reject(new TypeError("fetch failed")),
    );
    signal?.addEventListener("abort", () => {
      reject(signal.reason);
      connection.reset();
    });
    const { pathname, search } = new URL(url);
    const fields = Object.entries(headers).map(([name, value]) => [name.toLowerCase(), value]);
    connection.send("request", [method, pathname + search, Object.fromEntries(fields), body ?? ""]);
  });

export async function listen(handler) {
  const name = `backend${++lastNumber}`;
  handlers.set(name, handler);
  return `http://${name}`;
}

let onOperatorDone;
receivers.set(OPERATOR, (kind, text) => {
  if (kind === "fault") {
    throw new Error(text);
  }
  onOperatorDone();
});

/** request: a method of Site in js_client/replay/site.py. */
export async function askOperator(request) {
  sendToServer(OPERATOR, request);
  await new Promise((resolve) => {
    onOperatorDone = resolve;
  });
  // A real server takes this long to start.
  await sleep(500 + random() * 1_500);
}

/** The server's process has the hook. */
export async function startHook() {}
