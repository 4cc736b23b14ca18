/** The zoom of the viewer's picture, by pinch, double tap and wheel. The browser's own zoom would outlast the viewer. */
import type { Props } from "../dom.js";

const LIMIT_FACTOR = 8;
const DOUBLE_TAP_FACTOR = 2.5;
const DOUBLE_TAP_MS = 350;
/** A pointer that has moved further has dragged, or has begun another tap. */
const TAP_PX = 24;
/** The wheel's distance that doubles the size. A touchpad's pinch arrives as short turns with Ctrl. */
const WHEEL_DOUBLING_PX = 300;
const PINCH_DOUBLING_PX = 70;

interface Point {
  clientX: number;
  clientY: number;
}

const measure = (one: Point, other: Point) => Math.hypot(one.clientX - other.clientX, one.clientY - other.clientY);

function findPinch({ touches }: TouchEvent): (Point & { spanPx: number }) | undefined {
  const [one, other] = [touches[0], touches[1]];
  return (
    one &&
    other && {
      clientX: (one.clientX + other.clientX) / 2,
      clientY: (one.clientY + other.clientY) / 2,
      spanPx: measure(one, other) || 1,
    }
  );
}

export class Zoom {
  #factor = 1;
  /** The scrolling parent of the picture. */
  #slide: HTMLElement | undefined;
  #pinch: ReturnType<typeof findPinch>;
  #press: Point | undefined;
  #lastTap: MouseEvent | undefined;
  #onChange: () => void;
  #onTapBeside: () => void;

  /** onChange: called when `isZoomed` changes. */
  constructor(onChange: () => void, onTapBeside: () => void) {
    this.#onChange = onChange;
    this.#onTapBeside = onTapBeside;
  }

  get isZoomed(): boolean {
    return this.#factor > 1;
  }

  /** The listeners for the parent of all slides. */
  readonly listeners: Props = {
    onwheel: (event: WheelEvent) => this.#onWheel(event),
    ontouchstart: (event: TouchEvent) => this.#onTouch(event, undefined),
    ontouchmove: (event: TouchEvent) => this.#onTouch(event, this.#pinch),
    onpointerdown: (event: PointerEvent) => {
      this.#press = event;
    },
    onpointermove: (event: PointerEvent) => {
      // A finger scrolls by itself, and a mouse on the scroll bar too.
      if (event.pointerType === "mouse" && event.buttons === 1 && event.target !== this.#slide) {
        this.#slide?.scrollBy(-event.movementX, -event.movementY);
      }
    },
    onclick: (event: MouseEvent) => this.#onClick(event),
  };

  /** Each picture begins without a zoom. */
  setSlide(slide: HTMLElement | undefined): void {
    if (slide !== this.#slide) {
      this.scale(0);
      this.#slide = slide;
    }
  }

  toggle(point?: Point): void {
    this.scale(this.isZoomed ? 0 : DOUBLE_TAP_FACTOR, point);
  }

  /** Multiplies the size, and moves the part of the picture at `from` to `to`. By default the middle stays. */
  scale(by: number, from?: Point, to = from): void {
    const [slide, wasZoomed] = [this.#slide, this.isZoomed];
    const sheet = slide?.firstElementChild;
    const before = sheet?.getBoundingClientRect();
    this.#factor = Math.min(Math.max(this.#factor * by, 1), LIMIT_FACTOR);
    slide?.style.setProperty("--_zoom", `${this.#factor}`);
    if (slide && sheet && before?.width) {
      const after = sheet.getBoundingClientRect();
      const growth = after.width / before.width;
      const middle = { clientX: slide.clientWidth / 2, clientY: slide.clientHeight / 2 };
      const [start, end] = [from ?? middle, to ?? middle];
      slide.scrollBy(
        after.left + (start.clientX - before.left) * growth - end.clientX,
        after.top + (start.clientY - before.top) * growth - end.clientY,
      );
    }
    if (wasZoomed !== this.isZoomed) {
      this.#onChange();
    }
  }

  #onWheel(event: WheelEvent): void {
    const { ctrlKey, deltaX, deltaY, deltaMode } = event;
    const slide = this.#slide;
    const isLong = slide && slide.scrollHeight > (slide.clientHeight + 1) * this.#factor;
    if (ctrlKey || !(isLong || Math.abs(deltaX) > Math.abs(deltaY))) {
      event.preventDefault();
      const distancePx = deltaMode ? Math.sign(deltaY) * 100 : deltaY;
      const isPinch = ctrlKey && Math.abs(distancePx) < PINCH_DOUBLING_PX;
      this.scale(2 ** (-distancePx / (isPinch ? PINCH_DOUBLING_PX : WHEEL_DOUBLING_PX)), event);
    }
  }

  #onTouch(event: TouchEvent, before: ReturnType<typeof findPinch>): void {
    const pinch = findPinch(event);
    this.#pinch = pinch;
    if (pinch && event.cancelable) {
      event.preventDefault();
    }
    if (pinch && before) {
      this.scale(pinch.spanPx / before.spanPx, before, pinch);
    }
  }

  /** Not every phone's browser sends `dblclick`. */
  #onClick(event: MouseEvent): void {
    const [last, press] = [this.#lastTap, this.#press];
    this.#lastTap = this.#press = undefined;
    if (press && measure(press, event) > TAP_PX) {
      return;
    }
    if (!(event.target as Element).closest(".sheet")) {
      this.#onTapBeside();
    } else if (last && event.timeStamp - last.timeStamp < DOUBLE_TAP_MS && measure(last, event) < TAP_PX) {
      this.toggle(event);
    } else {
      this.#lastTap = event;
    }
  }
}
