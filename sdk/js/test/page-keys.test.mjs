/** Private files in the links of texts, and in the contents that an app draws. */
import assert from "node:assert/strict";
import { makePrivate, pictureOf, urlOf } from "./keys-world.mjs";
import { document, window } from "./page-window.mjs";
import { pageTest } from "./page-world.mjs";

const listLinks = (page) => page.findAll(".words a").map((each) => each.getAttribute("href"));

pageTest("a link to a private file opens with its key, and shows none", async (page, world, team) => {
  const server = makePrivate(world);
  const otherServer = urlOf(2, "theirs").replace("im.", "other.");
  server.refused = [2];
  team.store(`${urlOf(1)}?download ${otherServer}`);
  await page.open();
  assert.deepEqual(listLinks(page), [`${urlOf(1, "first")}&download`, otherServer]);
  assert.doesNotMatch(page.find(".words").textContent, /first/);
  server.key = "second";
  await page.chat.renewFileUrl(urlOf(1, "first"));
  await page.settle();
  assert.equal(listLinks(page)[0], `${urlOf(1, "second")}&download`);
});

pageTest("a text with hundreds of files costs one call", async (page, world, team) => {
  const server = makePrivate(world);
  team.store(Array.from({ length: 300 }, (_, number) => `[a](${urlOf(number)})`).join(" "));
  await page.open({ markdown: "all" });
  await page.click("Show all");
  assert.ok(listLinks(page).length > 64);
  assert.deepEqual([server.counts.reduce((sum, each) => sum + each), server.counts.length <= 2], [64, true]);
});

pageTest("the app draws again when a key arrives, and a renewal waits for its player", async (page, world, team) => {
  const server = makePrivate(world);
  team.store({ type: 1001, clips: [{ src: urlOf(1) }] });
  team.store(pictureOf(2));
  const renderMessage = ({ content, image }) => {
    const node = document.createElement(image ? "img" : "video");
    node.setAttribute("src", image?.url ?? page.chat.fileUrl(content.clips[0].src));
    return node;
  };
  const listSources = () => [...page.element.querySelectorAll("[src]")].map((each) => each.getAttribute("src")).sort();
  const renew = async (key) => {
    const oldKey = server.key;
    server.key = key;
    await Promise.all([1, 2].map((number) => page.chat.renewFileUrl(urlOf(number, oldKey))));
    await page.settle();
  };
  await page.open({ renderMessage });
  assert.deepEqual(listSources(), [urlOf(1, "first"), urlOf(2, "first")]);

  const video = page.element.querySelector("video");
  video.currentTime = 5;
  await renew("second");
  assert.deepEqual([video.isConnected, listSources()], [true, [urlOf(1, "first"), urlOf(2, "second")]]);
  Object.defineProperty(video, "error", { value: {} }).dispatchEvent(new window.Event("error"));
  await page.settle();
  assert.deepEqual(listSources(), [urlOf(1, "second"), urlOf(2, "second")]);

  page.element.querySelector("video").currentTime = 5;
  server.refused = [1, 2];
  await renew("third");
  assert.deepEqual(listSources(), ["", ""]);
});
