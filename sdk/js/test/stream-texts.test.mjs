/** The texts of streams from events that may be lost, late or ahead of a read. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { StreamTexts } from "../src/client/chats/stream-texts.js";
import { createMessage } from "../src/client/message.js";

const unfinished = (streamed) => createMessage({ clientMsgNo: "n", isStreaming: true, streamed });
const event = (type, payload, fields) => ({
  type,
  client_msg_no: "n",
  event_key: "main",
  payload: { kind: "text", ...payload },
  ...fields,
});
const delta = (text, offset) => event("stream.delta", { delta: text }, { text_offset: offset });
const textOf = (streams) => streams.applyTo(unfinished()).text;

function begin(text) {
  const streams = new StreamTexts();
  streams.onPushed(unfinished());
  streams.onEvent(delta(text, 0));
  return streams;
}

test("whichever deltas are lost, and whenever a read comes, the text is a beginning of the real one", () => {
  const parts = ["a", "é", "汉", "😀", "z"];
  const upTo = (count) => parts.slice(0, count).join("");
  for (let lostBits = 0; lostBits < 2 ** parts.length; lostBits++) {
    for (const readAfter of parts.keys()) {
      for (const readCount of parts.keys()) {
        const streams = begin("");
        for (const [index, part] of parts.entries()) {
          if (!(lostBits & (1 << index))) {
            streams.onEvent(delta(part, Buffer.byteLength(upTo(index))));
          }
          if (index === readAfter) {
            streams.onRead(unfinished(upTo(readCount)));
          }
          assert.ok(upTo().startsWith(textOf(streams)));
        }
        if (lostBits < 2 ** readCount && readAfter >= readCount) {
          assert.deepEqual(textOf(streams), upTo(), "the read has all lost parts");
        }
      }
    }
  }
});

test("a read that is ahead of the deltas neither doubles nor loses words", () => {
  const streams = begin("a");
  streams.onRead(unfinished("abc"));
  assert.deepEqual(
    [..."bcd"].map((part, index) => streams.onEvent(delta(part, index + 1)) && textOf(streams)),
    ["abc", "abc", "abcd"],
  );
});

test("a read that contradicts the deltas replaces their text", () => {
  const streams = begin("ac");
  streams.onRead(unfinished("abc"));
  assert.deepEqual([streams.onEvent(delta("d", 3)), textOf(streams)], ["gap", "abc"]);
});

test("a message that comes after its first delta does not begin an empty text", () => {
  const streams = new StreamTexts();
  streams.onEvent(delta("a", 0));
  streams.onPushed(unfinished());
  assert.deepEqual([streams.onEvent(delta("b", 1)), textOf(streams)], ["shown", "ab"]);
});

test("a snapshot replaces the text, and deltas continue it even after a reconnect", () => {
  const streams = begin("draft");
  streams.onDisconnected();
  streams.onEvent(event(" Stream.Snapshot", { text: "d" }));
  assert.deepEqual(textOf(streams), "d");
  streams.onEvent(delta("one", 1));
  assert.deepEqual(textOf(streams), "done");
});

test("other lanes, kinds and types are no part of the text", () => {
  const streams = begin("a");
  for (const other of [
    { ...delta("x", 1), event_key: "tool" },
    event("stream.delta", { kind: "thought", delta: "x" }, { text_offset: 1 }),
    event("stream.open", { text: "x" }),
    delta(7, 1),
  ]) {
    assert.deepEqual([streams.onEvent(other), textOf(streams)], ["ignored", "a"]);
  }
  for (const type of ["finish", "close", "error", "cancel"]) {
    assert.deepEqual(streams.onEvent(event(`stream.${type}`)), "ended");
  }
});

test("a finished message shows only the server's text", () => {
  assert.deepEqual(begin("draft").applyTo({ ...unfinished("final"), isStreaming: false }).text, "final");
});
