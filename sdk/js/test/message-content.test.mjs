/** What programs see of payloads, contents and the server's rows. */
import assert from "node:assert/strict";
import { test } from "node:test";
import {
  checkContent,
  checkCopy,
  checkReply,
  mayMention,
  toEditedContent,
  toQuote,
  toSafeUrl,
} from "../src/client/content.js";
import { createMessage, parseExtras, parseRow, withStoredTime } from "../src/client/message.js";
import { computeCrc32, decode, encode } from "../src/client/payload.js";
import { setGlobal } from "./exact-clock.mjs";

const EMPTY = { text: "", image: undefined, file: undefined };
const FILE = { url: "/a", name: "a", size: 3 };
const IMAGE = { ...FILE, width: 4, height: 5 };
const fromRow = (fields) => createMessage(parseRow({ header: {}, ...fields }, "team", 2));
const assertHas = (actual, fields) => assert.deepEqual(actual, { ...actual, ...fields });

test("only web and relative addresses are safe", () => {
  for (const url of ["http://a", " HTTPS://a", "a.png", "/a:b", "a?b:c", "#a:b"]) {
    assert.equal(toSafeUrl(url), url);
  }
  for (const url of ["javascript:a//http:", " java\nscript:a", "data:text/html,a", "httpx:a", 7]) {
    assert.equal(toSafeUrl(url), "");
  }
});

test("a content has only the parts of its type, and wrong fields are empty", () => {
  for (const [content, parts, localUrl] of [
    ["bare", { text: "bare" }],
    [{ type: 1, content: 7, ...IMAGE }, {}],
    [
      { type: 2, content: "caption", ...IMAGE },
      { text: "caption", image: IMAGE },
    ],
    [{ type: 8, ...IMAGE, cover: "/c", second: 2.6 }, { file: { ...IMAGE, cover: "/c", second: 3 } }],
    [{ type: 8, ...FILE, cover: "javascript:a", second: "3", width: -1 }, { file: FILE }],
    [{ type: 2, ...IMAGE, cover: "/c" }, { image: { ...IMAGE, cover: "/c" } }],
    [{ type: 8, ...FILE, cover: "/c" }, { file: { ...FILE, url: "blob:a" } }, "blob:a"],
    [{ type: 2, url: "blob:a" }, {}],
    [
      { type: 2, url: "a", name: 1, size: -1, width: 1.5, height: "2" },
      { image: { url: "a", name: "", size: 0, width: 0, height: 0 } },
    ],
  ]) {
    assert.deepEqual(checkContent(content, localUrl), { ...EMPTY, ...parts });
  }
});

test("GIFs, voice and video of WuKongIM's SDKs are pictures and files, also after an edit", () => {
  const bare = { url: "file/preview/a", name: "", size: 0 };
  const shape = { width: 4, height: 5 };
  const video = { ...shape, cover: "file/preview/c", second: 7, size: 9 };
  for (const [fields, parts] of [
    [{ type: 3, ...shape, category: "" }, { image: { ...bare, ...shape, mediaType: "image/gif" } }],
    [{ type: 4, timeTrad: 6, waveform: "AAAA" }, { file: { ...bare, mediaType: "audio/*", second: 6 } }],
    [{ type: 5, ...video }, { file: { ...bare, ...video, mediaType: "video/*" } }],
  ]) {
    const content = { url: bare.url, ...fields };
    assert.deepEqual(checkContent(content), { ...EMPTY, ...parts });
    assert.deepEqual(checkContent(toEditedContent(content, "new")), { ...EMPTY, ...parts, text: "new" });
  }
  assert.equal(checkContent({ type: 5, url: "/a" }).file.mediaType, "video/*");
});

test("an app's own payload with one of those types is no file", () => {
  for (const type of [3, 4, 5]) {
    assert.deepEqual(checkContent({ type, url: "/orders/42", content: "Order" }), { ...EMPTY, text: "Order" });
    assert.deepEqual(checkContent({ type, url: "/orders/42", order: 42 }), EMPTY);
    assert.deepEqual(checkContent({ type, width: 1, timeTrad: 1, second: 1 }), EMPTY);
  }
});

test("a quote copies the checked parts, which only a client without chats shows", () => {
  const ids = { messageId: "9", messageSeq: 1 };
  for (const [type, parts] of [
    [1, {}],
    [2, { image: IMAGE }],
    [8, { file: FILE }],
  ]) {
    const original = { ...ids, ...EMPTY, fromUid: "bob", text: "hi", ...parts };
    const reply = toQuote(original, "");
    assert.deepEqual([reply.from_name, reply.payload.type], ["", type]);
    assert.deepEqual(checkCopy({ reply }), { ...original, state: "copy" });
    assert.deepEqual(checkReply({ reply }), { ...ids, ...EMPTY, fromUid: "", state: "loading" });
    assert.deepEqual(toQuote(original), { message_id: "9", message_seq: 1 });
  }
});

test("a broken quote names no message", () => {
  assert.deepEqual([checkCopy({ reply: null }), checkCopy({ reply: "a" })], [undefined, undefined]);
  const reply = { message_id: 9, message_seq: "1" };
  assert.deepEqual(checkReply({ reply }), { ...EMPTY, messageId: "", messageSeq: 0, fromUid: "" });
});

test("a mention is of everybody, or has the user in a list", () => {
  const mentions = [{ all: 1 }, { uids: ["ann"] }, { all: 0, uids: ["bob"] }, { uids: "ann" }, null];
  assert.deepEqual(
    mentions.filter((mention) => mayMention({ mention }, "ann")),
    mentions.slice(0, 2),
  );
});

test("new words keep whom a text mentions, but not the ranges in the old words", () => {
  const old = { type: 1, content: "@Bob", mention: { uids: ["bob"], ranges: [{ uid: "bob", offset: 0, length: 4 }] } };
  assert.deepEqual(toEditedContent(old, "@Eve @Bob").mention, { uids: ["bob"] });
});

test("new words keep the rest of a text or a file, and replace any other content", () => {
  for (const old of [
    { type: 1, mention: {} },
    { type: 50, content: "" },
    { type: 8, ...FILE },
  ]) {
    assert.deepEqual(toEditedContent(old, "new"), { ...old, content: "new" });
    assert.deepEqual(toEditedContent(old, { type: 7 }), { type: 7 });
  }
  for (const old of [{ type: 50, votes: 1 }, undefined]) {
    assert.deepEqual(toEditedContent(old, "new"), { type: 1, content: "new" });
  }
});

for (const decoder of [TextDecoder, undefined]) {
  test(`payloads are JSON or text in UTF-8 ${decoder ? "with" : "without"} a TextDecoder`, (context) => {
    setGlobal(context, "TextDecoder", decoder);
    assert.deepEqual(decode(encode({ text: "悟空🐒", none: null })), { text: "悟空🐒", none: null });
    assert.equal(decode(btoa("a\x80b\xff")), "a\ufffdb\ufffd");
  });
}

test("a payload ends at 100 levels", () => {
  const nest = (json) => `${"[".repeat(100)}${json}${"]".repeat(100)}`;
  assert.equal(JSON.stringify(decode(btoa(nest("1,{},[2]")))), nest("1,null,null"));
});

test("the checksum is the unsigned CRC-32", () => {
  assert.equal(computeCrc32(btoa("123456789")), 0xcbf43926);
});

test("a row gives its fields to the message, and the rest has defaults", () => {
  const plain = fromRow({
    message_idstr: "9",
    message_seq: "3",
    client_msg_no: "no",
    timestamp: 5,
    payload: encode(null),
  });
  assertHas(plain, { key: "9", messageSeq: 3, clientMsgNo: "no", timestamp: 5, content: {}, state: "sent" });
  for (const message of [plain, createMessage({})]) {
    assertHas(message, { version: 0, revoker: "", isRemoved: false, isStreaming: false, isSending: false });
  }
  const changed = fromRow({ version: "2", revoke: 1, revoker: "bob", updated_at_ms: 7, locked: 1 });
  assertHas(changed, { version: 2, isRemoved: true, revoker: "bob", updatedAtMs: 7, isLocked: true });
  assert.deepEqual(
    ["sending", "failed"].map((state) => createMessage({ state }).isSending),
    [true, false],
  );
  assert.equal(createMessage({ content: "placeholder", streamed: "" }).text, "");
});

test("a stream runs until it has ended or is removed, and only its main lane can break it", () => {
  const ended = (event_key, status) => ({ event_meta: { completed: true, events: [{ event_key, status }] } });
  for (const [fields, expected] of [
    [{}, { isStreaming: true }],
    [{ end: 1 }, {}],
    [{ revoke: 1, error: "quota" }, { text: "" }],
    [ended("main", "closed"), {}],
    [ended("tool", "error"), {}],
    [ended("main", "error"), { streamError: "error" }],
    [{ ...ended("main", "cancelled"), error: "" }, { streamError: "cancelled" }],
    [{ ...ended("main", "error"), error: "quota" }, { streamError: "quota" }],
  ]) {
    const message = fromRow({ event_meta: {}, stream_data: btoa("so far"), ...fields });
    assertHas(message, { text: "so far", isStreaming: false, streamError: undefined, ...expected });
  }
});

test("read counts of 0 are taken, and a removed message has no extras", () => {
  const none = { reactions: [], isPinned: false };
  assert.deepEqual(parseExtras({}), none);
  const zeros = { is_pinned: 0, readed_count: 0, unread_count: 0 };
  assert.deepEqual(parseExtras({ message_extra: zeros }), { ...none, readCount: 0, unreadCount: 0 });
  const extras = parseExtras({
    reactions: [{ uid: "bob", emoji: "x", seq: 1 }],
    message_extra: { is_pinned: 1, readed_count: 2 },
  });
  assert.deepEqual(extras, { reactions: [{ uid: "bob", emoji: "x" }], isPinned: true, readCount: 2 });
  assertHas(createMessage({ ...extras, isRemoved: true }), { ...none, readCount: 0 });
});

test("a sent message takes the time in its id, unless that is a minute ahead", () => {
  const timestamp = 1_800_000_000;
  for (const [aheadMs, shiftS] of [
    [-3_600_000, -3_600],
    [59_999, 59],
    [60_000, 0],
  ]) {
    const messageId = `${BigInt(timestamp * 1000 + aheadMs - 1_288_834_974_657) << 22n}`;
    assert.equal(withStoredTime({ messageId, timestamp }).timestamp, timestamp + shiftS);
  }
});
