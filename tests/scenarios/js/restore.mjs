/** The steps of a user whose storage outlives the server's data. STEP names one, and a file keeps the storage. */
import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import { until } from "./setup.mjs";
import { MemoryStorage } from "./storages.mjs";
import { createClient, open, person, post, texts, untilSynced } from "./ways.mjs";

const FILE = "restore-storage.json";
/** By sender, how many messages take the seqs of the three lost ones. */
const NEW_COUNTS = { fewer: 1, same: 3, more: 5, open: 3 };
const SENDERS = Object.keys(NEW_COUNTS);
const storage = new MemoryStorage();

async function write(text, countOf) {
  for (const sender of SENDERS) {
    for (let count = countOf(sender); count > 0; count--) {
      await post(person("ann"), sender, text);
    }
  }
}

const steps = {
  "before the backup": () => write("kept", () => 1),
  async "after the backup"() {
    await write("lost", () => 3);
    const client = await createClient("connection", "ann", { storage });
    await untilSynced(client, () => client.start());
    await until(() => storage.chats?.[1].match(/"content":"lost"/g)?.length === 3 * SENDERS.length);
    client.stop();
    writeFileSync(FILE, JSON.stringify([...storage.values]));
  },
  async "after the restore"() {
    await write("new", (sender) => NEW_COUNTS[sender]);
    storage.values = new Map(JSON.parse(readFileSync(FILE, "utf8")));
    const client = await createClient("connection", "ann", { storage });
    client.chat("open").subscribe(() => {});
    await untilSynced(client, () => client.start());
    await until(() => storage.has("new") && !storage.has("lost"));
    for (const sender of SENDERS) {
      await open(client.chat(sender));
      assert.deepEqual(texts(client.chat(sender).messages), ["kept", ...Array(NEW_COUNTS[sender]).fill("new")], sender);
    }
    client.stop();
  },
};
await steps[process.env.STEP]();
