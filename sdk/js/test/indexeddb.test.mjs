/** Files in an IndexedDB that behaves like that of a private window of WebKit. Browser tests use the real ones. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createIndexedDbStorage } from "../src/indexeddb.js";
import { setGlobal } from "./exact-clock.mjs";

const REFUSAL = new Error("the value cannot be stored");

/** A request with a refused value gets an error, but its transaction completes. */
function createStorage(context, isRefused) {
  const values = new Map();
  const store = {
    get: (key) => ({ result: values.get(key) }),
    put: (value, key) => (isRefused(value) ? { error: REFUSAL } : { result: values.set(key, value) }),
  };
  const fireSoon = (target, name) => setImmediate(() => target[name]()) && target;
  const transaction = () => fireSoon({ objectStore: () => store }, "oncomplete");
  setGlobal(context, "indexedDB", { open: () => fireSoon({ result: { transaction } }, "onsuccess") });
  return createIndexedDbStorage();
}

test("a file is kept as bytes where a Blob is refused", async (context) => {
  const storage = createStorage(context, (value) => value instanceof Blob);
  await storage.setBlob("file", new Blob(["bytes"]));
  assert.equal(await (await storage.getBlob("file")).text(), "bytes");
  assert.equal(await storage.getBlob("other"), undefined);
  const large = Object.defineProperty(new Blob([]), "size", { value: 64 * 1024 * 1024 + 1 });
  await assert.rejects(storage.setBlob("large", large), REFUSAL);
});

test("a write whose request fails rejects, although its transaction completes", async (context) => {
  const storage = createStorage(context, () => true);
  await assert.rejects(storage.setItem("key", "value"), REFUSAL);
  await assert.rejects(storage.setBlob("file", new Blob(["bytes"])), REFUSAL);
});
