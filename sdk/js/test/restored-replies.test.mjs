/** A reply in the storage, whose original had no seq yet when the page was left. */
import assert from "node:assert/strict";
import { chatTest } from "./chat-world.mjs";

chatTest(
  "a reply gets the seq of an original that the chat has read before the outbox is loaded",
  async (world, team) => {
    team.fill(1);
    const { chat } = await world.start({ isOpen: true, storage: world.storage, storageBytes: 0 });
    world.hold("send");
    chat.send("question").catch(() => {});
    chat.send("answer", { replyTo: chat.messages.at(-1) }).catch(() => {});
    await world.pass();
    await world.stop();
    delete world.answers.send;

    const { storage } = world;
    const getItem = (key) => new Promise((resolve) => setTimeout(() => resolve(storage.getItem(key)), 300));
    await world.start({ isOpen: true, storage: { ...storage, getItem }, storageBytes: 0 });
    await world.pass();
    const [, question, answer] = team.rows;
    const { reply } = JSON.parse(Buffer.from(answer.payload, "base64"));
    assert.deepEqual([reply.message_id, reply.message_seq], [question.message_idstr, 2]);
  },
);
