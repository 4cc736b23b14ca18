import assert from "node:assert/strict";
import { chatTest, idsOf, textsOf } from "./chat-world.mjs";

const LIVE_ROOM = 9;

function createRoom(world) {
  const room = world.group("show");
  room.fields.channel_type = LIVE_ROOM;
  room.isListed = false;
  return room;
}

chatTest("the unread messages of a live room add nothing to the total of the next start", async (world) => {
  const { client } = await world.reload();
  createRoom(world).post("hello");
  await world.pass();
  assert.equal(client.unread, 1);
  assert.equal((await world.reloadOffline()).client.unread, 0);
});

chatTest("a closed live room corrects its last message after a reconnect", async (world) => {
  const { client } = await world.start();
  const room = createRoom(world);
  const row = room.post("secret");
  await world.whileDisconnected(() => room.edit(row, "edited"));
  assert.deepEqual([idsOf(client)[0], client.chats[0].lastMessage.text], ["show", "edited"]);
});

chatTest("a message that is sent again to a live room delivers no others from before the start", async (world) => {
  const room = createRoom(world);
  room.store("again", "ann", { client_msg_no: "first" });
  room.store("old");
  const { client, heard } = await world.start({ listens: true });
  void client.chat("show", LIVE_ROOM).send("again", { clientMsgNo: "first" });
  await world.pass();
  room.post("new");
  await world.pass();
  assert.deepEqual(heard, ["new"]);
});

chatTest("a live room does not keep an unread mark, which the server ignores", async (world) => {
  createRoom(world);
  const chat = (await world.start()).client.chat("show", LIVE_ROOM);
  void chat.markUnread();
  await world.pass();
  assert.equal(chat.isMarkedUnread, false);
});

chatTest("a live room stays read after a sync", async (world) => {
  const { client } = await world.start();
  const room = createRoom(world);
  room.post("read");
  await world.pass();
  const chat = client.chat("show", LIVE_ROOM);
  void chat.markRead();
  await world.pass();
  room.post("unread");
  await world.whileDisconnected();
  assert.equal(chat.unread, 1);
});

chatTest("a former viewer does not keep the message whose resending the server has acknowledged", async (world) => {
  createRoom(world).store("again", "ann", { client_msg_no: "first" });
  const chat = (await world.start()).client.chat("show", LIVE_ROOM);
  const refuse = () => Promise.reject({ code: 403, message: "no member", data: { code: "channel_not_accessible" } });
  Object.assign(world.answers, { changes: refuse, history: refuse });
  void chat.send("again", { clientMsgNo: "first" });
  await world.pass();
  assert.deepEqual(chat.messages, []);
});

chatTest("a closed live room does not show a lost message that has waited since before a reconnect", async (world) => {
  const { client } = await world.start();
  const room = createRoom(world);
  room.post("kept");
  // Once the room has a cursor, it reads no message after a reconnect, so its doubt stays.
  await world.whileDisconnected();
  await world.whileDisconnected();
  room.post("lost");
  await world.whileDisconnected(() => {
    room.rows.pop();
    room.store("instead");
  });
  room.post("next");
  await world.pass();
  assert.deepEqual(textsOf(client.chat("show", LIVE_ROOM)), ["next"]);
});

chatTest("a closed live room that skips one missed message shows no gap", async (world) => {
  const { client } = await world.start();
  const room = createRoom(world);
  room.post("first");
  room.post("second");
  await world.whileDisconnected(() => room.store("missed"));
  room.post("next");
  await world.pass();
  assert.deepEqual(textsOf(client.chat("show", LIVE_ROOM)), ["next"]);
});
