/** The chats and the unsent actions that each release's client has left in a storage. RELEASES names the versions. */
import assert from "node:assert/strict";
import { scenario } from "./scenario.mjs";
import { until } from "./setup.mjs";
import { createWebStorage, MemoryStorage } from "./storages.mjs";
import { cut, open, post, texts } from "./ways.mjs";

for (const version of process.env.RELEASES.split(",")) {
  const { WukongClient: Client } = await import(`./released-${version}.js`);
  const isAtLeast = (first) => version.localeCompare(first, "en", { numeric: true }) >= 0;
  const [storesChats, storesFiles] = [isAtLeast("0.6"), isAtLeast("0.8")];

  scenario(`the storage of version ${version} opens offline, and its outbox is sent`, ["connection"], async (tools) => {
    const { ann, ben, team, create, logIn, teamOf } = tools;
    const storage = storesChats ? new MemoryStorage() : createWebStorage();
    await post(team, ben, "first");
    await post(team, ben, "second");
    const old = await logIn(ann, { Client, storage });
    await open(teamOf(old));
    await until(() => !storesChats || storage.has('"content":"first"'));
    cut(old);
    const sends = [teamOf(old).send("unsent")];
    if (storesFiles) {
      sends.push(teamOf(old).sendFile(new File(["bytes"], "a.txt", { type: "text/plain" })));
    }
    await until(() => !storesChats || (storage.has("unsent") && (!storesFiles || storage.has(btoa("bytes")))));
    old.stop();
    await Promise.allSettled(sends);

    const client = await create(ann, { storage });
    const chat = teamOf(client);
    client.network.isCut = true;
    client.start();
    chat.subscribe(() => {});
    await until(() => chat.messages.filter((each) => each.isSending).length === sends.length);
    await until(() => !storesChats || client.isLoaded);
    const words = () => texts(chat.messages.filter((each) => !each.file));
    assert.deepEqual(words(), storesChats ? ["first", "second", "unsent"] : ["unsent"]);

    await post(team, ben, "missed");
    client.network.isCut = false;
    client.resume();
    await until(() => chat.messages.filter((each) => each.state === "sent").length === 3 + sends.length);
    assert.deepEqual(words(), ["first", "second", "missed", "unsent"]);
    if (storesFiles) {
      assert.equal(await (await fetch(chat.lastMessage.file.url)).text(), "bytes");
    }
  });
}
