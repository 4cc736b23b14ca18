/** What a page without the option `storage` keeps across a reload, and when it asks before it is left. */
import assert from "node:assert/strict";
import { window } from "./page-window.mjs";
import { pageTest } from "./page-world.mjs";

function asksBeforeLeaving() {
  return !window.dispatchEvent(new window.Event("beforeunload", { cancelable: true }));
}

const sendersOf = (team) => team.rows.map((each) => each.from_uid);

async function sendOffline(world, options) {
  world.isOffline = true;
  const device = await world.start(options);
  device.chat.send("see you").catch(() => {});
  await world.pass();
  world.isOffline = false;
  return device;
}

pageTest("an unsent message survives a reload, only for its own user", async (_, world, team) => {
  await sendOffline(world);
  assert.ok(asksBeforeLeaving());
  await world.stop();
  const other = await world.start({ uid: "bob", isOpen: true });
  assert.deepEqual([other.chat.messages, sendersOf(team), asksBeforeLeaving()], [[], [], false]);
  await world.start();
  assert.deepEqual([sendersOf(team), asksBeforeLeaving(), window.sessionStorage.length], [["ann"], false, 0]);
});

pageTest("a logout leaves no draft and no unsent message in the tab", async (page, world) => {
  await page.open();
  page.client.pause();
  await page.type("unsent");
  await page.press("Enter");
  await page.type("draft");
  assert.equal(window.sessionStorage.length, 2);
  await page.client.logout();
  await world.pass();
  assert.deepEqual([window.sessionStorage.length, asksBeforeLeaving()], [0, false]);
});

pageTest("a tab neither shows nor takes the unsent message of another tab's own storage", async (_, world, team) => {
  const other = await world.start({ isOpen: true });
  const { client } = await sendOffline(world);
  assert.deepEqual([other.chat.messages, sendersOf(team)], [[], []]);
  client.reconnect();
  await world.pass();
  assert.deepEqual(sendersOf(team), ["ann"]);
});

pageTest("a page asks only if closing it would lose a message or a change", async (_, world) => {
  const failing = { ...world.storage, setItem: () => Promise.reject(new Error("full")) };
  const asked = [];
  for (const storage of [world.storage, failing, null]) {
    const { client } = await sendOffline(world, { storage });
    asked.push([asksBeforeLeaving(), window.sessionStorage.length]);
    await client.logout();
  }
  const { client, chat } = await world.start();
  client.pause();
  for (const act of [() => chat.markRead({ messageSeq: 1 }), () => chat.recall({ messageId: "1" })]) {
    act().catch(() => {});
    asked.push(asksBeforeLeaving());
  }
  assert.deepEqual(asked, [[false, 0], [true, 0], [true, 0], false, true]);
  world.errors = world.errors.filter((each) => each !== "full");
});

pageTest("a page whose browser refuses storage still sends, and asks", async (_, world, team, { mock }) => {
  mock.getter(window, "sessionStorage", () => {
    throw new Error("denied");
  });
  const { client } = await sendOffline(world);
  assert.ok(asksBeforeLeaving());
  client.reconnect();
  await world.pass();
  assert.deepEqual(sendersOf(team), ["ann"]);
  mock.restoreAll();
});
