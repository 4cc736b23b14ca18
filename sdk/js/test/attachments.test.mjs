/** What a message shows of its picture or file, and when the viewer closes. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Attachments } from "../src/elements/messages/attachment.js";
import { describeAttachment } from "../src/elements/messages/attachment-model.js";
import { chatWith, createContext, findNodes, messageAt, messagesFrom } from "./shown-chat.mjs";

const ADDRESS = "https://files.example/a.png";
const PICTURE = messageAt(1, { content: { type: 2, url: ADDRESS, name: "a.png" } });

/** The attachment is given as it is, because the elements must not rely on the client's check of addresses. */
function describe(kind, fields, allowUrl = () => true) {
  const message = { [kind]: { url: ADDRESS, name: "a", size: 0, ...fields } };
  return describeAttachment(createContext({ allowUrl }), message, false);
}

function openChat(messages) {
  const context = createContext({ allowUrl: () => true });
  const chat = chatWith(messages);
  return { client: context.client, chat, attachments: new Attachments(context, chat) };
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

test("a picture that the browser cannot draw is a link until an edit or a reconnect", () => {
  const { client, attachments } = openChat([PICTURE]);
  findNodes(attachments.draw(PICTURE), "img")[0].props.onerror();
  attachments.followConnection();
  const { href, target, rel } = attachments.draw({ ...PICTURE, isPinned: true }).props;
  assert.deepEqual([href, target, rel], [ADDRESS, "_blank", "noopener noreferrer"]);
  assert.equal(attachments.isBroken({ ...PICTURE, content: { ...PICTURE.content } }), false);
  for (client.state of ["connecting", "connected"]) {
    attachments.followConnection();
  }
  assert.equal(attachments.isBroken(PICTURE), false);
});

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
