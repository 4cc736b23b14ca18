/** Small tools that order, delay and limit work. */
import { BackendError } from "./errors.js";

/** How long the client waits for a function of the app, which usually makes a request. */
export const APP_TIMEOUT_MS = 30_000;
const RETRY_MIN_MS = 300;
const RETRY_MAX_MS = 10_000;

export function ignore(): void {}

/** Returns 32 hexadecimal digits that are unique, but no secret. Pages without HTTPS lack `crypto.randomUUID`. */
export function createRandomId(): string {
  if (!globalThis.crypto?.getRandomValues) {
    // React Native has no crypto. The time keeps apart two starts that Math.random has given the same seed.
    const digits = Array.from({ length: 20 }, () => Math.floor(Math.random() * 16).toString(16));
    return digits.join("") + Date.now().toString(16).padStart(12, "0");
  }
  const bytes = crypto.getRandomValues(new Uint8Array(16));
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

export function sleep(delayMs: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, delayMs));
}

/** Rejects and aborts the signal if the task takes longer. what: names the task in the error. */
export function withTimeLimit<Result>(
  what: string,
  limitMs: number,
  task: (signal: AbortSignal) => Result | Promise<Result>,
): Promise<Result> {
  const controller = new AbortController();
  const timer = new Timer();
  return new Promise<Result>((resolve, reject) => {
    timer.start(limitMs, () => {
      reject(new BackendError(`no answer to ${what} in ${Math.round(limitMs / 1000)} seconds`));
      controller.abort();
    });
    Promise.resolve(task(controller.signal)).then(resolve, reject);
  }).finally(() => timer.stop());
}

/** Keeps a cache within its limit after an insertion. */
export function dropOldest<Key>(cache: Set<Key> | Map<Key, unknown>, limitCount: number): void {
  if (cache.size > limitCount) {
    const [oldest] = cache.keys();
    cache.delete(oldest as Key);
  }
}

/** Runs tasks one after the other. */
export class TaskQueue {
  #last: Promise<unknown> = Promise.resolve();

  run<Result>(task: () => Promise<Result>): Promise<Result> {
    const result = this.#last.then(task);
    this.#last = result.catch(ignore);
    return result;
  }
}

/** Runs a limited number of tasks at once. Urgent ones wait ahead of the others. */
export class Limiter {
  #freeCount: number;
  #waitingUrgent: (() => void)[] = [];
  #waiting: (() => void)[] = [];

  constructor(limitCount: number) {
    this.#freeCount = limitCount;
  }

  async run<Result>(isUrgent: boolean, task: () => Promise<Result>): Promise<Result> {
    if (this.#freeCount-- <= 0) {
      await new Promise<void>((resolve) => (isUrgent ? this.#waitingUrgent : this.#waiting).push(resolve));
    }
    try {
      return await task();
    } finally {
      this.#freeCount++;
      (this.#waitingUrgent.shift() ?? this.#waiting.shift())?.();
    }
  }
}

/** Returns a function that queues the task. All calls until the task starts share that run. */
export function coalesce<Result>(task: () => Promise<Result>, queue = new TaskQueue()): () => Promise<Result> {
  let waiting: Promise<Result> | undefined;
  return () => {
    waiting ??= queue.run(() => {
      waiting = undefined;
      return task();
    });
    return waiting;
  };
}

/** A timeout that runs at most once at a time. */
export class Timer {
  #id: ReturnType<typeof setTimeout> | undefined;

  get isRunning(): boolean {
    return this.#id !== undefined;
  }

  /** Does nothing while the timer is running. */
  start(delayMs: number, action: () => void): void {
    this.#id ??= setTimeout(() => {
      this.#id = undefined;
      action();
    }, delayMs);
  }

  stop(): void {
    clearTimeout(this.#id);
    this.#id = undefined;
  }
}

/** Delays that double with each failure. They are random, so that many clients do not retry at the same moment. */
export class Backoff {
  #limitMs = RETRY_MIN_MS;
  #maxMs: number;

  constructor(maxMs = RETRY_MAX_MS) {
    this.#maxMs = maxMs;
  }

  nextDelayMs(): number {
    const delayMs = this.#limitMs * (0.5 + Math.random() / 2);
    this.#limitMs = Math.min(this.#limitMs * 2, this.#maxMs);
    return delayMs;
  }

  reset(): void {
    this.#limitMs = RETRY_MIN_MS;
  }
}
