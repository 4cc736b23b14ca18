/** Which messages the list draws, where it scrolls, and the long press. tests/scenarios/pages has the same in a browser. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createLongPress } from "../src/elements/messages/long-press.js";
import { Scroller } from "../src/elements/messages/scroller.js";
import { messagesFrom } from "./shown-chat.mjs";

const ROW_PX = 40;
const SCREEN_PX = 400;

/** Returns a list whose rows are equally high. `draw` returns the seq at the top of the screen. */
function openList() {
  class ResizeObserver {
    observe() {}
  }
  const scroller = new Scroller({ ownerDocument: { defaultView: { ResizeObserver } } }, () => {});
  const log = { clientHeight: SCREEN_PX, scrollTop: 0, scrollHeight: 0 };
  const list = { children: [] };
  scroller.setLog(log);
  scroller.setList(list);
  const draw = (messages, hasNewer = false) => {
    scroller.measure();
    scroller.select(messages, hasNewer);
    list.children = scroller.drawn.map((_, index) => {
      const row = { offsetTop: index * ROW_PX, offsetHeight: ROW_PX };
      return { ...row, querySelector: () => ({ offsetParent: row, offsetTop: 0 }) };
    });
    log.scrollHeight = list.children.length * ROW_PX;
    scroller.restore();
    return scroller.drawn[Math.floor(log.scrollTop / ROW_PX)].messageSeq;
  };
  return { scroller, log, draw };
}

test("a list at its end follows new messages, and draws only those near the screen", () => {
  const { scroller, draw } = openList();
  assert.deepEqual([draw(messagesFrom(1, 900)), draw(messagesFrom(1, 905))], [891, 896]);
  assert.ok(scroller.isAtEnd && scroller.drawn.length < 60);
});

test("a list that the user has scrolled keeps its message while others come and go around it", () => {
  const { scroller, log, draw } = openList();
  draw(messagesFrom(101, 150));
  log.scrollTop -= 30 * ROW_PX;
  assert.deepEqual([draw(messagesFrom(101, 150)), draw(messagesFrom(1, 900))], [111, 111]);
  assert.equal(draw([...messagesFrom(1, 110), ...messagesFrom(115, 900)]), 115);
  assert.equal(scroller.isAtEnd, false);
});

test("a jump shows its message at the given distance from the top, with rows on both sides", () => {
  const { scroller, draw } = openList();
  const messages = messagesFrom(1, 900);
  draw(messages);
  scroller.moveTo(messages[299], 2 * ROW_PX);
  assert.equal(draw(messages), 298);
  assert.ok(scroller.drawn[0].messageSeq < 260 && scroller.drawn.at(-1).messageSeq > 350);
  scroller.moveTo();
  assert.equal(draw(messages), 891);
});

test("the end of an excerpt is not the end of the chat", () => {
  const { scroller, draw } = openList();
  assert.deepEqual([draw(messagesFrom(1, 50), true), scroller.isAtEnd], [41, false]);
  assert.equal(draw(messagesFrom(1, 100), true), 41);
});

for (const [name, pointerType, interruption, opensMenu, localName = "div"] of [
  ["a finger that stays", "touch", undefined, true],
  ["a tap", "touch", "onpointerup", false],
  ["a finger that scrolls", "touch", "onpointercancel", false],
  ["a finger on a player's slider", "touch", undefined, false, "audio"],
  ["a mouse", "mouse", undefined, false],
]) {
  test(`${name} ${opensMenu ? "opens" : "does not open"} the menu of a message`, (t) => {
    t.mock.timers.enable({ apis: ["setTimeout"] });
    const [click, preventDefault] = [t.mock.fn(), t.mock.fn()];
    const body = { matches: () => true, querySelector: () => ({ click }) };
    const listeners = createLongPress();
    listeners.onpointerdown({ pointerType, target: { localName }, composedPath: () => [body] });
    t.mock.timers.tick(300);
    listeners[interruption]?.();
    t.mock.timers.tick(300);
    listeners.ontouchend({ cancelable: true, preventDefault });
    assert.deepEqual([click.mock.callCount(), preventDefault.mock.callCount()], opensMenu ? [1, 1] : [0, 0]);
  });
}
