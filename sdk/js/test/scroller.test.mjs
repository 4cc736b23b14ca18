/** Where a list of messages stands, and which of them it draws. The page is a few objects with heights. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { Scroller } from "../src/elements/messages/scroller.js";
import { messagesFrom } from "./shown-chat.mjs";

const ROW_PX = 40;
const SCREEN_PX = 10 * ROW_PX;

class ResizeObserver {
  observe() {}
}

function createRow(index) {
  const row = { offsetTop: index * ROW_PX, offsetHeight: ROW_PX };
  return Object.assign(row, { querySelector: () => ({ offsetParent: row, offsetTop: 0 }) });
}

/** Returns a list with room for ten messages. */
function openList() {
  const scroller = new Scroller({ ownerDocument: { defaultView: { ResizeObserver } } }, () => {});
  const log = { clientHeight: SCREEN_PX, scrollHeight: 0, scrollTop: 0 };
  const list = { children: [] };
  scroller.setLog(log);
  scroller.setList(list);
  /** Returns the seq at the top of the screen. */
  const draw = (messages, { hasNewer = false } = {}) => {
    scroller.measure();
    scroller.select(messages, hasNewer);
    list.children = scroller.drawn.map((_, index) => createRow(index));
    log.scrollHeight = list.children.length * ROW_PX;
    scroller.restore();
    return scroller.drawn[log.scrollTop / ROW_PX].messageSeq;
  };
  const scrollBy = (rowsCount) => {
    log.scrollTop = Math.min(Math.max(log.scrollTop + rowsCount * ROW_PX, 0), log.scrollHeight - SCREEN_PX);
  };
  return { scroller, draw, scrollBy };
}

test("the list follows new messages at its end, and otherwise keeps its place, also when older ones load", () => {
  const { draw, scrollBy } = openList();
  assert.equal(draw(messagesFrom(51, 100)), 91);
  assert.equal(draw(messagesFrom(51, 102)), 93);
  scrollBy(-5);
  assert.equal(draw(messagesFrom(51, 104)), 88);
  assert.equal(draw(messagesFrom(1, 104)), 88);
});

test("the end of a page is not the end of the chat, so the next page does not scroll by", () => {
  const { scroller, draw, scrollBy } = openList();
  const page = messagesFrom(1, 30);
  scroller.moveTo(page[0]);
  assert.equal(draw(page, { hasNewer: true }), 1);
  scrollBy(Infinity);
  assert.equal(draw(page, { hasNewer: true }), 21);
  assert.equal(draw(messagesFrom(1, 100)), 21);
});

test("the last drawn row of a long history is not the end of the chat, so a fast scroll skips nothing", () => {
  const { scroller, draw, scrollBy } = openList();
  const messages = messagesFrom(1, 1_000);
  scroller.moveTo(messages[299]);
  assert.equal(draw(messages), 300);
  const { messageSeq } = scroller.drawn.at(-10);
  scrollBy(Infinity);
  assert.equal(draw(messages), messageSeq);
  assert.ok(scroller.drawn.length < 200);
});
