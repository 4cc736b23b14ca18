/** The signs that the user is looking at an element's window. */
import { isTouchScreen } from "../controls.js";
import { findWindow } from "../windows.js";

/** The user counts as present for this long after they have pointed at the element or scrolled it. */
const PRESENCE_MS = 3_000;

export interface Signs {
  isHidden: boolean;
  hasFocus: boolean;
  isTouchScreen: boolean;
  /** The time since the user last pointed at the element. */
  idleMs: number;
}

/**
 * Whether the user is looking. The focus alone would not do: a phone's WebView may never get it, a frame of another
 * origin has it only after a click, and a desktop lets the user scroll a window that lacks it.
 */
export function isLooking({ isHidden, hasFocus, isTouchScreen, idleMs }: Signs): boolean {
  return !isHidden && (hasFocus || isTouchScreen || idleMs < PRESENCE_MS);
}

/** Whether the focus is in this document, or in a page of the same origin around it. */
function hasFocus(page: Document): boolean {
  const frame = page.defaultView?.frameElement;
  return page.hasFocus() || (frame ? hasFocus(frame.ownerDocument) : false);
}

export class Attention {
  #host: Element;
  #pointedAtMs = -Infinity;
  #listeners = new AbortController();

  /** onChange: the user may have returned. No event says so if the focus goes to the page around a frame. */
  constructor(host: Element, onChange: () => void) {
    this.#host = host;
    const options = { signal: this.#listeners.signal, passive: true };
    const onPointer = () => {
      this.#pointedAtMs = performance.now();
    };
    const onBlur = () => {
      this.#pointedAtMs = -Infinity;
    };
    host.addEventListener("pointermove", onPointer, options);
    host.addEventListener("wheel", onPointer, options);
    host.ownerDocument.addEventListener("visibilitychange", onChange, options);
    findWindow(host).addEventListener("focus", onChange, options);
    findWindow(host).addEventListener("blur", onBlur, options);
  }

  get isLooking(): boolean {
    const page = this.#host.ownerDocument;
    const idleMs = performance.now() - this.#pointedAtMs;
    return isLooking({ isHidden: page.hidden, hasFocus: hasFocus(page), isTouchScreen: isTouchScreen(), idleMs });
  }

  close(): void {
    this.#listeners.abort();
  }
}
