/** A chat that a program has only looked up, as a server does for each page that it renders, takes no memory. */
import assert from "node:assert/strict";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { chatTest, idsOf } from "./chat-world.mjs";

setFlagsFromString("--expose-gc");

async function collectGarbage() {
  // A WeakRef keeps its value until the end of the task.
  await new Promise(setImmediate);
  runInNewContext("gc")();
}

chatTest("an unused chat stays the same object, but only while the program has it", async (world) => {
  const { client } = await world.start();
  const held = client.chat("held");
  const dropped = new WeakRef(client.chat("dropped"));
  await collectGarbage();
  assert.equal(dropped.deref(), undefined);
  assert.equal(client.chat("held"), held);
});

chatTest("a chat stays once it was opened, or has got a message", async (world) => {
  const { client } = await world.start();
  world.group("opened").isListed = false;
  client.chat("opened", 2).subscribe(() => {})();
  const written = new WeakRef(client.chat("written", 2));
  world.group("written").post("hello");
  await world.pass();
  await collectGarbage();
  assert.deepEqual(idsOf(client).sort(), ["opened", "team", "written"]);
  assert.equal(written.deref().lastMessage.text, "hello");
});
