/** What a message shows of its picture or file, and when the viewer closes. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Attachments } from "../src/elements/messages/attachment.js";
import { describeAttachment } from "../src/elements/messages/attachment-model.js";
import { setGlobal, timedTest } from "./exact-clock.mjs";
import { chatWith, createContext, findNodes, messageAt, messagesFrom } from "./shown-chat.mjs";

const ADDRESS = "https://files.example/a.png";
const PICTURE = messageAt(1, { content: { type: 2, url: ADDRESS, name: "a.png" } });
const STORED = "https://chat.example/wukong-files/wkfile1/a";
const STORED_PICTURE = { ...PICTURE, image: { ...PICTURE.image, url: STORED, isStored: true } };
const VIDEO = { ...messageAt(2), file: { url: STORED, name: "a", size: 0, isStored: true, mediaType: "video/mp4" } };

/** The attachment is given as it is, because the elements must not rely on the client's check of addresses. */
function describe(kind, fields, allowUrl = () => true, state = "sent") {
  const message = { state, [kind]: { url: ADDRESS, name: "a", size: 0, ...fields } };
  return describeAttachment(createContext({ allowUrl }), message, undefined);
}

function openChat(messages) {
  const context = createContext({ allowUrl: () => true });
  const chat = chatWith(messages);
  return { client: context.client, chat, attachments: new Attachments(context, chat) };
}

/** Shows a message whose file fails to load. The server answers with these statuses, and then always with the last. */
function showFailing(context, message, statuses) {
  const { attachments } = openChat([message]);
  const find = (name) => findNodes(attachments.draw(message), name)[0];
  const requests = [];
  setGlobal(context, "fetch", async (url, { method }) => {
    const status = statuses[requests.push(`${method} ${url}`) - 1] ?? statuses.at(-1);
    return status ? { status } : Promise.reject(new TypeError("no network"));
  });
  const fail = () => (find("img") ?? find("video")).props.onerror();
  fail();
  return { attachments, requests, find, fail, readNote: () => find("load-failure")?.children[0].children[0] };
}

test("only an address of the web becomes a link or a picture", () => {
  for (const url of ["javascript:go('https:')", "data:text/html,a", "file:///a", "web+https://a", "http://["]) {
    for (const kind of ["file", "image"]) {
      const { kind: form, href } = describe(kind, { url });
      assert.deepEqual([form, href], ["download", undefined], url);
    }
  }
  assert.equal(describe("file", { url: "blob:https://app.example/1" }).href, undefined);
  assert.equal(describe("file", { url: "a.pdf" }).href, "https://app.example/chat/a.pdf");
  assert.equal(describe("file", { url: "http://files.example/a" }).href, "http://files.example/a");
});

test("a picture loads only if the app says exactly yes, or if it is the user's upload", () => {
  assert.equal(describe("image", {}, (url) => url.host === "files.example").src, ADDRESS);
  assert.equal(describe("image", { url: "blob:https://app.example/1" }, null).kind, "picture");
  for (const allowUrl of [null, () => false, async () => false, () => "yes"]) {
    assert.deepEqual(describe("image", {}, allowUrl), {
      kind: "download",
      name: "a",
      href: ADDRESS,
      details: "files.example",
    });
  }
});

test("the server's own picture loads whatever the app's filter says, and its link saves it", () => {
  for (const allowUrl of [null, () => assert.fail("asked")]) {
    const { kind, src, href, details } = describe("image", { url: STORED, isStored: true }, allowUrl);
    assert.deepEqual([kind, src, href, details], ["picture", STORED, `${STORED}?download`, ""]);
  }
});

test("audio and video get a player once they are sent, if their address may load", () => {
  const kinds = ["audio/mpeg", "video/mp4", "text/html", "videos", undefined].map(
    (mediaType) => describe("file", { mediaType, isStored: true }, null).kind,
  );
  assert.deepEqual(kinds, ["audio", "video", "download", "download", "download"]);
  const mediaType = "video/mp4";
  assert.equal(describe("file", { mediaType }).kind, "video");
  assert.equal(describe("file", { mediaType }, null).kind, "download");
  assert.equal(describe("file", { mediaType }, () => true, "sending").kind, "download");
});

test("a file shows its size, a foreign host, and a name that cannot turn around", () => {
  assert.deepEqual(
    [0, 999, 1_000, 1_550_001, 2e12].map((size) => describe("file", { size }).details),
    ["", "999 B", "1 kB", "1.6 MB", "2000 GB"],
  );
  assert.equal(describe("file", { size: 5 }, null).details, "5 B · files.example");
  assert.equal(describe("file", { name: "\u202egpj.exe" }).name, "gpj.exe");
});

test("a picture keeps its shape within limits, whatever size it claims", () => {
  const measure = (width, height) => {
    const { widthPx, heightPx } = describe("image", { width, height });
    return `${widthPx}x${heightPx}`;
  };
  const sizes = [measure(200, 100), measure(2_800, 1_400), measure(1, 1e9), measure(0, 0)];
  assert.deepEqual(sizes, ["200x100", "280x140", "96x280", "280x210"]);
});

timedTest(
  "another site's broken picture is a link until an edit or a reconnect, and nobody is asked why",
  async (clock) => {
    const { client, attachments } = openChat([PICTURE]);
    const { failures } = attachments;
    findNodes(attachments.draw(PICTURE), "img")[0].props.onerror();
    failures.followConnection();
    const { href, target, rel } = findNodes(attachments.draw({ ...PICTURE, isPinned: true }), "a")[0].props;
    assert.deepEqual([href, target, rel, clock.timers.size], [ADDRESS, "_blank", "noopener noreferrer", 0]);
    assert.equal(failures.find({ ...PICTURE, content: { ...PICTURE.content } }), undefined);
    assert.equal(failures.find(STORED_PICTURE), undefined);
    for (client.state of ["connecting", "connected"]) {
      failures.followConnection();
    }
    assert.equal(failures.find(PICTURE), undefined);
  },
);

for (const message of [STORED_PICTURE, VIDEO]) {
  timedTest(`a ${message.image ? "picture" : "video"} returns by itself after an outage`, async (clock, context) => {
    const { requests, readNote } = showFailing(context, message, [503, 0, 200]);
    assert.equal(readNote(), "Could not be loaded.");
    assert.equal(await clock.untilChange(readNote), 7_000);
    assert.deepEqual([readNote(), requests], [undefined, Array(3).fill(`HEAD ${STORED}`)]);
  });
}

timedTest("the checks of an unavailable file end, and the user can still try again", async (clock, context) => {
  const { requests, find } = showFailing(context, STORED_PICTURE, [503]);
  await clock.pass(3_600_000);
  assert.deepEqual([requests.length, clock.timers.size], [6, 0]);
  find("pill").props.onclick();
  assert.equal(find("img").props.src, STORED);
});

timedTest("closing the chat ends the checks, also during a request", async (clock, context) => {
  const { attachments, requests, fail } = showFailing(context, STORED_PICTURE, [503]);
  attachments.close();
  assert.equal(clock.timers.size, 0);
  fail();
  const [check] = clock.timers;
  check.action();
  attachments.close();
  await clock.pass(3_600_000);
  assert.equal(requests.length, 1);
});

timedTest("a deleted file says so, and has neither a link nor a retry", async (clock, context) => {
  const { find, readNote } = showFailing(context, STORED_PICTURE, [404]);
  await clock.pass(0);
  assert.deepEqual([readNote(), find("a").props.href, find("pill")], ["This file was deleted.", undefined, undefined]);
  assert.equal(clock.timers.size, 0);
});

timedTest(
  "a format that the browser lacks stays a download, a picture after its second try",
  async (clock, context) => {
    for (const message of [STORED_PICTURE, VIDEO]) {
      const { find, fail, readNote } = showFailing(context, message, [200]);
      await clock.pass(0);
      if (message.image) {
        fail();
      }
      await clock.pass(3_600_000);
      assert.deepEqual([readNote(), find("a").props.href], ["This browser cannot open it.", `${STORED}?download`]);
    }
  },
);

for (const [name, messages, isOpen] of [
  ["stays while messages arrive", [PICTURE, ...messagesFrom(2, 500)], true],
  ["closes when its message is recalled", [messageAt(1, { isRemoved: true, content: {} })], false],
  ["closes when its message is hidden or deleted", [{ ...PICTURE, key: "2", messageSeq: 2 }], false],
]) {
  test(`the viewer ${name}`, () => {
    const { chat, attachments } = openChat([PICTURE]);
    assert.equal(attachments.drawViewer(), undefined);
    findNodes(attachments.draw(PICTURE), "preview")[0].props.onclick();
    chat.messages = messages;
    const sources = findNodes(attachments.drawViewer(), "img").map(({ props }) => props.src);
    assert.deepEqual([sources, attachments.isViewing], [isOpen ? [ADDRESS] : [], isOpen]);
  });
}
