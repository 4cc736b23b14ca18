/**
 * The globals of a browser's window, from happy-dom. Import it before the elements, which register themselves.
 *
 * The library lays nothing out and applies no styles. Here each row of a list is `ROW_PX` high, a list shows
 * `SCREEN_COUNT` rows, and only the attribute `hidden` hides. Frames follow the test's clock.
 */
import dom from "happy-dom";

export const ROW_PX = 50;
export const SCREEN_COUNT = 8;
const FRAME_MS = 16;
const LISTS = ".log, .chats";

process.env.TZ = "UTC";

export const window = new dom.Window({ url: "https://app.example", settings: { errorCapture: "disabled" } });
export const { document } = window;

const observers = new Set();
const scrollTops = new WeakMap();

const isVisible = (node) =>
  node === document || Boolean(node && !node.hidden && isVisible(node.parentNode ?? node.host));
const findHeightPx = (row) => Number.parseInt(row.style.height || ROW_PX, 10);
const sumHeightsPx = (rows) => rows.reduce((sum, row) => sum + findHeightPx(row), 0);

function isOnScreen(element) {
  const { scrollTop, clientHeight } = element.closest(LISTS);
  const bottomPx = element.closest("li").offsetTop + ROW_PX;
  return bottomPx > scrollTop && bottomPx <= scrollTop + clientHeight;
}

const layout = {
  get offsetParent() {
    return this.closest("li");
  },
  get offsetHeight() {
    return this.localName === "li" && isVisible(this) ? findHeightPx(this) : 0;
  },
  get offsetTop() {
    return this.localName === "li" ? [...this.parentNode.childNodes].indexOf(this) * ROW_PX : 0;
  },
  get clientHeight() {
    return this.matches(LISTS) && isVisible(this) ? SCREEN_COUNT * ROW_PX : 0;
  },
  get scrollHeight() {
    const list = this.localName === "ul" ? this : this.querySelector("ol");
    return Math.max(sumHeightsPx([...list.childNodes]), this.clientHeight);
  },
  get scrollTop() {
    return Math.min(scrollTops.get(this) ?? 0, this.scrollHeight - this.clientHeight);
  },
  set scrollTop(px) {
    scrollTops.set(this, Math.max(Math.min(px, this.scrollHeight - this.clientHeight), 0));
    window.requestAnimationFrame(() => this.dispatchEvent(new window.Event("scroll")));
    for (const observer of observers) {
      observer.reportInFrame();
    }
  },
  checkVisibility() {
    return isVisible(this);
  },
};
Object.defineProperties(window.HTMLElement.prototype, Object.getOwnPropertyDescriptors(layout));

window.IntersectionObserver = class {
  #targets = new Set();
  #report;
  #frame;

  constructor(report) {
    this.#report = report;
  }

  observe(target) {
    this.#targets.add(target);
    observers.add(this);
    this.reportInFrame();
  }

  unobserve(target) {
    this.#targets.delete(target);
  }

  disconnect() {
    this.#targets.clear();
    observers.delete(this);
  }

  takeRecords() {}

  reportInFrame() {
    window.cancelAnimationFrame(this.#frame);
    this.#frame = window.requestAnimationFrame(() => {
      const targets = [...this.#targets].filter((each) => each.isConnected);
      this.#report(targets.map((target) => ({ target, isIntersecting: isOnScreen(target) })));
    });
  }
};
window.innerHeight = SCREEN_COUNT * ROW_PX;
window.requestAnimationFrame = (draw) => setTimeout(draw, FRAME_MS);
window.cancelAnimationFrame = (frame) => clearTimeout(frame);
// Parsing the style sheets would take longer than the tests.
window.CSSStyleSheet.prototype.replaceSync = () => {};

const GLOBALS = [
  "customElements",
  "CustomEvent",
  "document",
  "EventTarget",
  "HTMLElement",
  "MutationObserver",
  "navigator",
  "NodeFilter",
];
for (const name of GLOBALS) {
  Object.defineProperty(globalThis, name, { value: window[name], configurable: true });
}
