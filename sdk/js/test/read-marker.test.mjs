/** When a message counts as seen. The window is a few objects; tests/scenarios/pages has the same in a browser. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { ReadMarker } from "../src/elements/messages/read-marker.js";
import { chatWith, createContext, messagesFrom, waiting } from "./shown-chat.mjs";

/** Draws three unread messages and a waiting one. `seen` gets the seq of each report. */
function openPage(t, changes = {}) {
  t.mock.timers.enable({ apis: ["setTimeout"] });
  const state = { isHidden: false, hasFocus: true, isTouchScreen: false, isOpaque: true, nowMs: 0, ...changes };
  t.mock.method(performance, "now", () => state.nowMs);
  globalThis.matchMedia = () => ({ matches: state.isTouchScreen });
  let report;
  class IntersectionObserver {
    constructor(listener) {
      report = listener;
    }
    observe() {}
    unobserve() {}
    disconnect() {}
    takeRecords() {}
  }
  const window = Object.assign(new EventTarget(), { IntersectionObserver, frameElement: state.frame });
  const document = Object.assign(new EventTarget(), { defaultView: window, hasFocus: () => state.hasFocus });
  Object.defineProperty(document, "hidden", { get: () => state.isHidden });
  const checkVisibility = ({ opacityProperty }) => state.isOpaque || !opacityProperty;
  const host = Object.assign(new EventTarget(), { ownerDocument: document, checkVisibility });
  const chat = chatWith([...messagesFrom(1, 3), waiting("own")], { unread: 3, ...state.chat });
  const rows = chat.messages.map(() => ({ querySelector: () => null, checkVisibility }));
  const seen = [];
  const redraw = () => marker.watch(rows, chat.messages);
  const context = { ...createContext(), host, redraw };
  const marker = new ReadMarker(context, chat, { onSeen: (message) => message && seen.push(message.messageSeq) });
  Object.assign(context.client, state.client);
  redraw();
  const show = (...indexes) => report(rows.map((target, at) => ({ target, isIntersecting: indexes.includes(at) })));
  return { state, window, document, host, marker, seen, show, redraw };
}

const frameIn = (hasFocus) => ({ ownerDocument: { hasFocus: () => hasFocus } });

test("the last stored message on the screen is seen", (t) => {
  const { seen, show } = openPage(t);
  show(0, 1);
  show(2, 3);
  show(0);
  assert.deepEqual(seen, [2, 3, 1]);
});

for (const [name, changes, isSeen] of [
  ["a hidden tab", { isHidden: true }, false],
  ["a hidden tab of a phone", { isHidden: true, isTouchScreen: true }, false],
  ["a window without the focus", { hasFocus: false }, false],
  ["a frame in a window without the focus", { hasFocus: false, frame: frameIn(false) }, false],
  ["a transparent element", { isOpaque: false }, false],
  ["a chat that is loading", { chat: { isLoaded: false } }, false],
  ["a chat with a gap", { chat: { hasGap: true } }, false],
  ["a client without its list", { client: { isLoaded: false } }, false],
  ["a frame in a page with the focus", { hasFocus: false, frame: frameIn(true) }, true],
  ["a phone's WebView without the focus", { hasFocus: false, isTouchScreen: true }, true],
]) {
  test(`in ${name}, a message is ${isSeen ? "" : "not "}seen`, (t) => {
    const { seen, show } = openPage(t, changes);
    show(0);
    t.mock.timers.tick(2_000);
    assert.deepEqual(seen, isSeen ? [1] : []);
  });
}

for (const [name, away, comeBack] of [
  ["the tab shows", { isHidden: true }, ({ document }) => document.dispatchEvent(new Event("visibilitychange"))],
  ["the window gets the focus", { hasFocus: false }, ({ window }) => window.dispatchEvent(new Event("focus"))],
  ["the element is no longer transparent", { isOpaque: false }, (_, t) => t.mock.timers.tick(500)],
]) {
  test(`a message is seen when ${name}`, (t) => {
    const page = openPage(t, away);
    page.show(0);
    Object.assign(page.state, { isHidden: false, hasFocus: true, isOpaque: true });
    comeBack(page, t);
    assert.deepEqual(page.seen, [1]);
  });
}

for (const type of ["pointermove", "wheel"]) {
  test(`${type} stands in for the focus for a moment, and only until the user leaves the window`, (t) => {
    const { state, window, host, seen, show } = openPage(t, { hasFocus: false });
    host.dispatchEvent(new Event(type));
    show(0);
    state.nowMs += 3_000;
    show(1);
    host.dispatchEvent(new Event(type));
    window.dispatchEvent(new Event("blur"));
    show(2);
    assert.deepEqual(seen, [1]);
  });
}

test("a pause forgets what was on the screen, and a closed marker follows nothing", (t) => {
  const { window, marker, seen, show, redraw } = openPage(t);
  show(0);
  marker.pause();
  redraw();
  marker.close();
  window.dispatchEvent(new Event("focus"));
  show(1);
  assert.deepEqual(seen, [1]);
});
