/**
 * The scroll position of a list of messages, and the part of the list that is in the DOM.
 *
 * The position is either the end or an anchor: a message with its distance from the top. Each drawing and each change
 * of a size restores it. Only the messages around it are drawn, so a long history costs no more than a short one.
 */
import type { Message } from "../../wukong-client.js";
import { findWindow } from "../windows.js";
import { locate } from "./positions.js";

const MIN_ROW_PX = 28;
/** Rows beyond the screen on each side. They are replaced when the user has scrolled through half of them. */
const MARGIN_COUNT = 80;
const END_MARGIN_COUNT = 30;
/** Zoomed pages have fractional positions. */
const TOLERANCE_PX = 2;

export class Scroller {
  /** The messages that are in the DOM, one for each child of the list. */
  drawn: readonly Message[] = [];
  #log: HTMLElement | undefined;
  #list: Element | undefined;
  #anchor: { message: Message; offsetPx: number } | undefined;
  /** The message around which the rows were chosen. */
  #centre: Message | undefined;
  #marginCount = END_MARGIN_COUNT;
  /** The last drawn message is the chat's newest. */
  #hasEnd = true;
  /** Any other value means that the user has scrolled. Undefined after the browser has reset the position. */
  #scrollTop: number | undefined;
  #host: Element;
  #onResize: () => void;
  #sizes: ResizeObserver;

  constructor(host: Element, onResize: () => void) {
    this.#host = host;
    this.#onResize = onResize;
    this.#sizes = this.#createObserver();
  }

  /** Whether the list follows new messages. */
  get isAtEnd(): boolean {
    return !this.#anchor;
  }

  /** Whether the user has scrolled since the last drawing. */
  get hasScrolled(): boolean {
    return this.#scrollTop !== undefined && this.#scrollTop !== this.abovePx && this.heightPx > 0;
  }

  /** The visible height; 0 while the element is hidden. */
  get heightPx(): number {
    return this.#log?.clientHeight ?? 0;
  }

  get abovePx(): number {
    return this.#log?.scrollTop ?? 0;
  }

  get belowPx(): number {
    return (this.#log?.scrollHeight ?? 0) - this.abovePx - this.heightPx;
  }

  get rows(): Element[] {
    return [...(this.#list?.children ?? [])];
  }

  readonly setLog = (log: HTMLElement): void => {
    this.#log = log;
    this.#sizes.observe(log);
  };

  readonly setList = (list: Element): void => {
    this.#list = list;
    this.#sizes.observe(list);
  };

  close(): void {
    this.#sizes.disconnect();
  }

  /** The browser has reset the position, and the element may be in another window. */
  onMoved(): void {
    this.#scrollTop = undefined;
    this.#sizes.disconnect();
    this.#sizes = this.#createObserver();
    if (this.#log && this.#list) {
      this.#sizes.observe(this.#log);
      this.#sizes.observe(this.#list);
    }
  }

  /** Makes the next drawing show this message, or without one the end. */
  moveTo(message?: Message, offsetPx = 0): void {
    this.#anchor = message && { message, offsetPx };
    this.#scrollTop = undefined;
  }

  /** Takes the position to which the user has scrolled. Returns whether they have. */
  measure(): boolean {
    if (!this.hasScrolled) {
      return false;
    }
    this.#takePosition();
    return true;
  }

  /** Chooses `drawn`, and returns the index of its first message. */
  select(messages: readonly Message[], hasNewer: boolean): number {
    const screenCount = Math.ceil((this.heightPx || findWindow(this.#host).innerHeight) / MIN_ROW_PX);
    const lastTop = Math.max(messages.length - screenCount, 0);
    const top = this.#anchor ? Math.min(locate(messages, this.#anchor.message), lastTop) : lastTop;
    let centre = this.#anchor && this.#centre ? locate(messages, this.#centre) : top;
    if (!this.#anchor || Math.abs(top - centre) > this.#marginCount / 2) {
      centre = top;
      this.#marginCount = this.#anchor ? MARGIN_COUNT : END_MARGIN_COUNT;
    }
    const start = Math.max(centre - this.#marginCount, 0);
    const end = centre + screenCount + this.#marginCount;
    this.#centre = messages[centre];
    this.#hasEnd = end >= messages.length && !hasNewer;
    this.drawn = messages.slice(start, end);
    return start;
  }

  /** Scrolls to the position. */
  restore(): void {
    const log = this.#log;
    if (!log || this.heightPx === 0) {
      this.#scrollTop = undefined;
      return;
    }
    const row = this.#anchor && this.rows[locate(this.drawn, this.#anchor.message)];
    const distancePx = row && this.#anchor ? this.#findOffsetPx(row) - this.#anchor.offsetPx : this.belowPx;
    // Any assignment ends the momentum of a finger's scrolling. Without rows, the user may be reading a thread's long root.
    if (Math.abs(distancePx) >= 1 && this.drawn.length > 0) {
      log.scrollTop += distancePx;
    }
    this.#takePosition();
  }

  #createObserver(): ResizeObserver {
    const ownWindow = findWindow(this.#host);
    return new ownWindow.ResizeObserver((entries) => {
      this.restore();
      if (entries.some(({ target }) => target === this.#log)) {
        // Drawing at once would change sizes within their observer.
        ownWindow.requestAnimationFrame(this.#onResize);
      }
    });
  }

  #takePosition(): void {
    this.#scrollTop = this.abovePx;
    this.#anchor = undefined;
    if (!this.#hasEnd || this.belowPx > TOLERANCE_PX) {
      const rows = this.rows as HTMLElement[];
      const { abovePx } = this;
      const index = rows.findIndex((each) => each.offsetTop + each.offsetHeight > abovePx);
      const [row, message] = [rows.at(index), this.drawn.at(index)];
      this.#anchor = row && message && { message, offsetPx: this.#findOffsetPx(row) };
    }
  }

  /** Measures the bubble, because a row loses its day and its sender's name when older messages come above it. */
  #findOffsetPx(row: Element): number {
    const body = row.querySelector(".body") as HTMLElement;
    return (body.offsetParent as HTMLElement).offsetTop + body.offsetTop - this.abovePx;
  }
}
