/** The values in the storage: order and time limits of writes, actions, files and the text of the chats. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { SavedActions } from "../src/client/outbox/outbox-storage.js";
import { SafeStorage } from "../src/client/platform/safe-storage.js";
import { countBytes, parseSnapshot, toHeaderLine, toLine } from "../src/client/storage/snapshot.js";
import { chatTest } from "./chat-world.mjs";
import { never } from "./outbox-world.mjs";

const ACTION = {
  name: "send",
  id: "1",
  tab: "",
  clientMsgNo: "1",
  channelId: "team",
  channelType: 2,
  createdAtMs: 1,
  payload: "e30=",
};
const DESCRIBED = { name: "a.txt", type: "text/plain" };
const MIB = 1024 * 1024;
const refuse = () => Promise.reject(new Error("refused"));
const blobOf = (size) => new Blob([new Uint8Array(size)]);
const wrap = (world, methods) => new SafeStorage({ ...world.storage, ...methods }, () => {});
const openActions = (world, methods) => new SavedActions(wrap(world, methods), "ann");

chatTest("a Web Storage has each value at once, and gets no chats by default", async (world) => {
  const { values } = world;
  const web = {
    get length() {
      return values.size;
    },
    key: (index) => [...values.keys()][index],
    getItem: (key) => values.get(key) ?? null,
    setItem: (key, value) => values.set(key, value),
    removeItem: (key) => values.delete(key),
  };
  const storage = new SafeStorage(web, assert.fail);
  const writes = ["a1", "ba", "ba", "a2"].map((key, index) => storage.set(key, `${index}`));
  assert.equal(values.get("ba"), "2");
  assert.ok((await Promise.all(writes)).every(Boolean));
  await storage.removeAll("a");
  await world.start({ storage: web });
  assert.deepEqual([...values.keys()], ["ba"]);
});

chatTest("nothing counts as kept without a storage, nor a blob in one for texts", async (world) => {
  assert.deepEqual([await new SafeStorage().set("a", "1"), await wrap(world).set("a", blobOf(1))], [false, false]);
});

chatTest("a storage has five seconds to answer", async (world) => {
  const storage = wrap(world, { getItem: never });
  storage.get("a");
  await world.pass(4_900);
  assert.equal(storage.failuresCount, 0);
  await world.pass(100);
  assert.equal(storage.failuresCount, 1);
});

chatTest("of waiting writes only the last is made, and later reads see other tabs' values", async (world) => {
  const written = [];
  const storage = wrap(world, { setItem: async (_, value) => written.push(value) });
  await Promise.all([..."123"].map((value) => storage.set("a", value)));
  world.values.set("a", "other");
  assert.deepEqual([written, await storage.get("a")], [["1", "3"], "other"]);
});

chatTest("the keys include unfinished writes and removals", async (world) => {
  world.values.set("old", "1");
  const storage = wrap(world, { setItem: never, removeItem: never });
  storage.remove("old");
  const keys = storage.keys("");
  storage.set("new", "1");
  assert.deepEqual([await keys, await storage.has("old"), await storage.has("new")], [["new"], false, true]);
});

chatTest("a write that has run out of time does not undo later ones", async (world) => {
  const setItem = (key, value) =>
    new Promise((resolve) => setTimeout(() => resolve(world.values.set(key, value)), value === "slow" ? 8_000 : 0));
  const storage = wrap(world, { setItem });
  storage.set("a", "slow");
  await world.pass(6_000);
  storage.set("a", "last");
  await world.pass(3_000);
  world.values.set("a", `${world.values.get("a")} and another tab's`);
  assert.equal(await storage.get("a"), "last and another tab's");
});

chatTest("actions load oldest first, with those of version 0.5 and without damaged ones", async (world) => {
  const damages = [
    { id: "other" },
    { channelId: 1 },
    { channelType: "2" },
    { createdAtMs: null },
    { clientMsgNo: 1 },
    { payload: "" },
    { payload: "%" },
    { name: "unknown", body: {} },
    { name: "pin" },
    { name: "edit", body: { payload: "%" } },
  ];
  for (const [id, fields] of [
    { createdAtMs: 2 },
    { name: undefined, id: undefined, tab: undefined },
    ...damages,
  ].entries()) {
    world.values.set(`wukong-outbox:["ann","${id}"]`, JSON.stringify({ ...ACTION, id: `${id}`, ...fields }));
  }
  assert.deepEqual(await openActions(world).loadAll(), [ACTION, { ...ACTION, id: "0", createdAtMs: 2 }]);
});

chatTest("a failed write leaves no outdated action", async (world) => {
  await openActions(world).save(ACTION);
  assert.deepEqual([await openActions(world, { setItem: refuse }).save(ACTION), world.values.size], [false, 0]);
});

chatTest("files share 1 MiB in a storage for texts, and a logout frees the user's own", async (world) => {
  const saved = openActions(world);
  await new SavedActions(wrap(world), "anna").save(ACTION);
  const results = await Promise.all(
    [MIB - 1, 2, 1, 1].map((size, id) => saved.saveFile(`${id}`, "file", blobOf(size))),
  );
  assert.deepEqual(results, [true, false, true, false]);
  await saved.removeAll();
  assert.deepEqual([world.values.size, await saved.saveFile("next", "file", blobOf(2))], [1, true]);
});

chatTest("a file that another tab has uploaded frees its room when its action ends", async (world) => {
  const saved = openActions(world);
  await saved.saveFile(ACTION.id, "file", blobOf(MIB));
  saved.remove({ ...ACTION, file: undefined });
  assert.equal(await saved.saveFile("next", "file", blobOf(1)), true);
});

for (const kind of ["texts", "blobs"]) {
  chatTest(`a storage for ${kind} returns a file unchanged, and no damaged one`, async (world) => {
    const { getItem: getBlob, setItem: setBlob } = world.storage;
    const saved = openActions(world, kind === "blobs" && { getBlob, setBlob });
    await saved.saveFile("1", "file", new Blob(["汉字"]));
    const file = await saved.loadFile("1", "file", DESCRIBED);
    assert.deepEqual([file.name, file.type, await file.text()], ["a.txt", "text/plain", "汉字"]);
    assert.equal(await saved.saveFile("2", "file", blobOf(2 * MIB)), kind === "blobs");
    world.values.set('wukong-outbox-file:["ann","1"]', "%");
    assert.equal(await saved.loadFile("1", "file", DESCRIBED), undefined);
    assert.equal(await openActions(world).saveFile("3", "file", { size: 1, arrayBuffer: refuse }), false);
  });
}

chatTest("a file is cleaned up only if its action is known not to need it", async (world) => {
  const saved = openActions(world);
  await saved.save({ ...ACTION, file: DESCRIBED });
  await saved.saveFile("1", "file", blobOf(1));
  await saved.removeUnusedFiles();
  await saved.save(ACTION);
  await openActions(world, { getItem: refuse }).removeUnusedFiles();
  assert.equal(world.values.size, 2);
  await saved.removeUnusedFiles();
  assert.equal(world.values.size, 1);
});

test("the chats of another user or version are ignored, as is a line that was cut off", () => {
  const { text } = toLine({ blocked: ["a b"] });
  const parse = (header) => parseSnapshot(toHeaderLine(header).text + text + text.slice(0, -2), "ann")?.records;
  assert.deepEqual([{ uid: "ann", version: 1 }, { uid: "eve" }, { uid: "ann", version: 2 }].map(parse), [
    [{ blocked: ["a b"] }],
    undefined,
    undefined,
  ]);
  assert.equal(countBytes("a 汉~\n"), 7);
});
