/**
 * Virtual time and seeded randomness for the whole process. Node imports this file before all others.
 * js_client/replay/lockstep.py describes how the script and the server take turns.
 */
import { createHash, createHmac } from "node:crypto";
import { readSync, writeSync } from "node:fs";
import { syncBuiltinESMExports } from "node:module";
import timerPromises from "node:timers/promises";
import vm from "node:vm";

const [SOCKET, START_MS, FIRST_MS] = process.env.LOCKSTEP.split(",").map(Number);
const nextTurn = timerPromises.setImmediate;

/** Returns a function like `Math.random`. It is cheaper than Dice, because each packet needs it. */
export function createRandom(name) {
  let state = createHash("sha256").update(`${process.env.SEED} ${name}`).digest().readUInt32BE();
  return () => {
    state = (state + 0x9e3779b9) | 0;
    let bits = Math.imul(state ^ (state >>> 16), 0x21f0aaad);
    bits = Math.imul(bits ^ (bits >>> 15), 0x735a2d97);
    return ((bits ^ (bits >>> 15)) >>> 0) / 2 ** 32;
  };
}

// -- time

/** Since START_MS. */
export let nowMs = FIRST_MS;
/** The next timer is the last one. */
const timers = [];
let isRunning = false;

export function runAt(atMs, action) {
  const timer = { atMs, action, ref: () => timer, unref: () => timer };
  let index = timers.length;
  while (index > 0 && timers[index - 1].atMs <= atMs) {
    index--;
  }
  timers.splice(index, 0, timer);
  if (!isRunning) {
    isRunning = true;
    void run();
  }
  return timer;
}

/** Never ends, because main.mjs has a timer for the whole run. */
async function run() {
  for (;;) {
    await nextTurn();
    const { atMs } = timers.at(-1);
    if (events.length > 0 || serverDueMs <= atMs) {
      runServer(atMs);
    } else {
      nowMs = atMs;
      timers.pop().action();
    }
  }
}

// -- the server

/** By the number of a connection, the function that gets the server's events for it. */
export const receivers = new Map();
const traffic = createHash("sha256");
let events = [];
let serverDueMs = 0;

export function sendToServer(number, kind, data) {
  events.push([number, kind, data]);
}

export function hashTraffic() {
  return traffic.copy().digest("hex").slice(0, 12);
}

function runServer(untilMs) {
  const request = `${JSON.stringify([nowMs, untilMs, events])}\n`;
  events = [];
  writeSync(SOCKET, request);
  const reply = read(read(4).readUInt32BE());
  traffic.update(request).update(reply);
  let output;
  [nowMs, serverDueMs, output] = JSON.parse(reply);
  for (const [number, kind, data] of output) {
    receivers.get(number)?.(kind, data);
  }
}

function read(sizeBytes) {
  const bytes = Buffer.allocUnsafe(sizeBytes);
  for (let doneBytes = 0; doneBytes < sizeBytes;) {
    const count = readSync(SOCKET, bytes, doneBytes, sizeBytes - doneBytes);
    if (count === 0) {
      // The server has printed why it has ended.
      process.exit(2);
    }
    doneBytes += count;
  }
  return bytes;
}

// -- the globals

const random = createRandom("globals");

globalThis.setTimeout = (action, delayMs) => runAt(nowMs + Math.max(1, Math.ceil(delayMs || 0)), action);
globalThis.clearTimeout = (timer) => timers.includes(timer) && timers.splice(timers.indexOf(timer), 1);
timerPromises.setTimeout = (delayMs) => new Promise((resolve) => setTimeout(resolve, delayMs));
timerPromises.setImmediate = () => new Promise((resolve) => runAt(nowMs, resolve));
performance.now = () => nowMs;

Object.defineProperty(globalThis, "crypto", {
  value: {
    // The real functions end in a thread, at any time.
    subtle: {
      importKey: async (_, secret) => secret,
      sign: async (_, secret, text) => createHmac("sha256", secret).update(text).digest(),
    },
    getRandomValues: (bytes) =>
      Object.assign(
        bytes,
        Array.from(bytes, () => random() * 256),
      ),
    randomUUID: () => `${random()}${random()}`,
  },
});

/** Runs in each context. Without it, the garbage collector would decide which chats the client forgets. */
function install(now, random) {
  Date.now = now;
  Math.random = random;
  globalThis.WeakRef = class {
    constructor(value) {
      this.deref = () => value;
    }
  };
  globalThis.FinalizationRegistry = class {
    register() {}
  };
}

const now = () => START_MS + nowMs;
install(now, random);
const { createContext } = vm;
vm.createContext = (...parts) => {
  const context = createContext(...parts);
  vm.runInContext(`(${install})`, context)(now, random);
  return context;
};
syncBuiltinESMExports();
