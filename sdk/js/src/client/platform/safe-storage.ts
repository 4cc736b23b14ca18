/**
 * The app's storage, behind methods that never reject and never hang. Failures go to the event "error".
 *
 * Operations on one key take effect in the order of their calls. Each begins at once unless an earlier write to its key
 * is under way, so a Web Storage has a value when `set` returns.
 */

import { withCode } from "../error-code.js";
import { toError } from "../errors.js";
import type { ClientStorage, OutboxStorage } from "../storage/storage.js";
import { ignore } from "../util.js";
import { findSessionStorage } from "./web-extras.js";

const TIMEOUT_MS = 5_000;

/** null removes the key. */
type Value = string | Blob | null;

/** The writes to one key that have not ended. */
interface Writes {
  /** What the key must have in the end. */
  value: Value;
  /** That of the write that has begun last. */
  begunValue?: Value;
  /** Resolves to whether the storage has `value`. Undefined if only writes are left that have run out of time. */
  done: Promise<boolean> | undefined;
  /** Those that the storage has not answered. */
  openCount: number;
}

export class SafeStorage {
  /** False without a storage: then nothing is found, and nothing is kept. */
  readonly isEnabled: boolean;
  readonly isAsync: boolean;
  /** False for `sessionStorage`, which other tabs cannot read, and which ends with its tab. */
  readonly isShared: boolean;
  /** Rises with each operation that fails. A list that was read while it rose may be incomplete. */
  failuresCount = 0;
  #storage: ClientStorage | OutboxStorage | undefined;
  #onError: (error: Error) => void;
  #writes = new Map<string, Writes>();

  constructor(storage: ClientStorage | OutboxStorage | undefined, onError: (error: Error) => void) {
    this.isEnabled = Boolean(storage);
    this.isAsync = Boolean(storage && "getAllKeys" in storage);
    this.isShared = this.isEnabled && storage !== findSessionStorage();
    this.#storage = storage;
    this.#onError = onError;
  }

  get hasBlobs(): boolean {
    return Boolean((this.#storage as ClientStorage | undefined)?.setBlob);
  }

  /** Returns the keys with this beginning, also those that are being written. */
  async keys(prefix: string): Promise<string[]> {
    const written = [...this.#writes.keys()];
    const stored = await this.#try(async () => [...(await listKeys(this.#storage))]);
    return [...new Set([...(stored ?? []), ...written, ...this.#writes.keys()])].filter(
      (key) => typeof key === "string" && key.startsWith(prefix) && this.#writes.get(key)?.value !== null,
    );
  }

  /** Resolves to undefined if the storage has failed. Cheaper than `get` for a large value. */
  async has(key: string): Promise<boolean | undefined> {
    const found = await this.#read(key, async () => (await listKeys(this.#storage)).find((each) => each === key));
    return found === undefined ? undefined : found !== null;
  }

  /** Resolves to null if the key has no text, and to undefined if the storage has failed. */
  async get(key: string): Promise<string | null | undefined> {
    const value = await this.#read(key, () => this.#storage?.getItem(key));
    return typeof value === "string" || value === undefined ? value : null;
  }

  /** Returns the texts of the keys with this beginning. */
  async getAll(prefix: string): Promise<Map<string, string>> {
    const keys = await this.keys(prefix);
    const texts = await Promise.all(keys.map(async (key) => [key, await this.get(key)] as const));
    return new Map(texts.filter((each): each is [string, string] => typeof each[1] === "string"));
  }

  async getBlob(key: string): Promise<Blob | undefined> {
    const value = await this.#read(key, () => (this.#storage as ClientStorage | undefined)?.getBlob?.(key));
    return value && typeof value === "object" ? (value as Blob) : undefined;
  }

  /** Resolves to whether the storage has taken the value, or that of a later call. A blob needs `hasBlobs`. */
  set(key: string, value: string | Blob): Promise<boolean> {
    const isPossible = typeof value === "string" ? this.isEnabled : this.hasBlobs;
    return isPossible ? this.#change(key, value) : Promise.resolve(false);
  }

  remove(key: string): Promise<boolean> {
    return this.#change(key, null);
  }

  /** Removes the keys with this beginning. */
  async removeAll(prefix: string): Promise<void> {
    await Promise.all((await this.keys(prefix)).map((key) => this.remove(key)));
  }

  /** Begins the writes that wait for an earlier one, whose answer a page that is being left would never get. */
  flush(): void {
    for (const [key, writes] of this.#writes) {
      if (writes.value !== writes.begunValue) {
        void this.#beginWrite(key, writes, writes.value);
      }
    }
  }

  async #read(key: string, read: () => unknown): Promise<unknown> {
    const writes = this.#writes.get(key);
    return writes ? writes.value : this.#try(async () => (await read()) ?? null);
  }

  #change(key: string, value: Value): Promise<boolean> {
    if (!this.isAsync) {
      return this.#try(async () => this.#write(key, value).then(() => true)).then(Boolean);
    }
    const writes = this.#writes.get(key) ?? { value, done: undefined, openCount: 0 };
    this.#writes.set(key, writes);
    if (value === null && writes.value !== null && writes.done) {
      // The page may be gone before the earlier write is answered, and the next one would send a discarded message.
      void this.#beginWrite(key, writes, null);
    }
    writes.value = value;
    writes.done ??= this.#writeLatest(key, writes);
    return writes.done;
  }

  /** Writes until the value has not changed meanwhile. */
  async #writeLatest(key: string, writes: Writes): Promise<boolean> {
    for (;;) {
      const { value } = writes;
      const write = this.#beginWrite(key, writes, value);
      const isWritten = await this.#try(() => write.then(() => true));
      if (writes.value === value) {
        writes.done = undefined;
        this.#forgetIfIdle(key, writes);
        return Boolean(isWritten);
      }
    }
  }

  #beginWrite(key: string, writes: Writes, value: Value): Promise<void> {
    writes.openCount++;
    writes.begunValue = value;
    const write = this.#write(key, value);
    void write.catch(ignore).then(() => this.#onWritten(key, writes, value));
    return write;
  }

  /** A write that has run out of time may take effect after a later one, such as the removal at a logout. */
  #onWritten(key: string, writes: Writes, value: Value): void {
    writes.openCount--;
    if (writes.value !== value) {
      void this.#change(key, writes.value);
    }
    this.#forgetIfIdle(key, writes);
  }

  #forgetIfIdle(key: string, writes: Writes): void {
    if (writes.openCount === 0 && !writes.done && this.#writes.get(key) === writes) {
      this.#writes.delete(key);
    }
  }

  async #write(key: string, value: Value): Promise<void> {
    if (value === null) {
      await this.#storage?.removeItem(key);
    } else if (typeof value === "string") {
      await this.#storage?.setItem(key, value);
    } else {
      await (this.#storage as ClientStorage).setBlob?.(key, value);
    }
  }

  /** Resolves to undefined if the action fails or runs out of time. */
  async #try<Result>(action: () => Promise<Result>): Promise<Result | undefined> {
    let timer: ReturnType<typeof setTimeout> | undefined;
    const timeout = new Promise<never>((_, reject) => {
      timer = setTimeout(
        () => reject(new Error(`the client's storage did not respond within ${TIMEOUT_MS} ms`)),
        TIMEOUT_MS,
      );
    });
    try {
      return await Promise.race([action(), timeout]);
    } catch (error) {
      this.failuresCount++;
      this.#onError(withCode(toError(error), "storage_failed"));
      return undefined;
    } finally {
      clearTimeout(timer);
    }
  }
}

function listKeys(storage: ClientStorage | OutboxStorage | undefined): Promise<readonly string[]> | string[] {
  if (storage && "getAllKeys" in storage) {
    return storage.getAllKeys();
  }
  return Array.from({ length: storage?.length ?? 0 }, (_, index) => storage?.key(index) ?? "");
}
