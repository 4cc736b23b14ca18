/** Small tools that order, delay and limit work. */
import { BackendError } from "./errors.js";
import { tryOptional } from "./platform/failures.js";
import { createRandomBytes } from "./platform/web-extras.js";

/** How long the client waits for a function of the app, which usually makes a request. */
export const APP_TIMEOUT_MS = 30_000;
const RETRY_MIN_MS = 300;
const RETRY_MAX_MS = 10_000;

export function ignore(): void {}

/** Returns 32 hexadecimal digits that are unique, but no secret. Pages without HTTPS lack `crypto.randomUUID`. */
export function createRandomId(): string {
  const bytes = createRandomBytes(16);
  if (!bytes) {
    // The time keeps apart two starts that Math.random has given the same seed.
    const digits = Array.from({ length: 20 }, () => Math.floor(Math.random() * 16).toString(16));
    return digits.join("") + Date.now().toString(16).padStart(12, "0");
  }
  return Array.from(bytes, (byte) => byte.toString(16).padStart(2, "0")).join("");
}

let ticksCount = 0;

/** Returns a rising number, which tells whether a request began before an event. */
export function tick(): number {
  return ++ticksCount;
}

export function sleep(delayMs: number): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, delayMs));
}

/** Runs the action after the present step, as a microtask. */
export function runSoon(action: () => void): void {
  void Promise.resolve().then(action);
}

/** A signal that ends a task early, in place of AbortController. */
export class Cancellation {
  #isCancelled = false;
  #listeners: (() => void)[] = [];

  /** Calls the listener at once if the task is already cancelled. */
  listen(listener: () => void): void {
    this.#listeners.push(listener);
    if (this.#isCancelled) {
      this.cancel();
    }
  }

  cancel(): void {
    this.#isCancelled = true;
    for (const listener of this.#listeners.splice(0)) {
      tryOptional(listener);
    }
  }

  /** Removes the listeners of a task that has ended. */
  release(): void {
    this.#listeners = [];
  }

  throwIfCancelled(): void {
    if (this.#isCancelled) {
      throw new BackendError("the request was cancelled", undefined, "stopped");
    }
  }
}

/** Rejects and cancels the task if it takes longer. what: names it in the error. setLimit: starts the time anew. */
export function withTimeLimit<Result>(
  what: string,
  firstLimitMs: number,
  task: (cancellation: Cancellation, setLimit: (limitMs: number) => void) => Result | Promise<Result>,
): Promise<Result> {
  const cancellation = new Cancellation();
  let timer: Timer | undefined = new Timer();
  return new Promise<Result>((resolve, reject) => {
    const setLimit = (limitMs: number) => {
      timer?.stop();
      timer?.start(limitMs, () => {
        reject(
          new BackendError(`no response to ${what} within ${Math.round(limitMs / 1000)} seconds`, undefined, "offline"),
        );
        cancellation.cancel();
      });
    };
    setLimit(firstLimitMs);
    Promise.resolve(task(cancellation, setLimit)).then(resolve, reject);
  }).finally(() => {
    timer?.stop();
    timer = undefined;
    cancellation.release();
  });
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

  /** Lets a Node process end before the running timer does. */
  unref(): void {
    this.#id?.unref?.();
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
