/**
 * The window of an element, which need not be that of this script: an app can move the element into a pop-up or a frame.
 *
 * Frames, observers, sizes and the focus belong to one window, and the script's own may be hidden. New nodes can come
 * from the script's document, because their parent adopts them.
 */

export type OwnWindow = Window & typeof globalThis;

export function findWindow(element: Element): OwnWindow {
  return element.ownerDocument.defaultView ?? window;
}

/** Only pages on https have a clipboard, and only that of the window with the focus takes a text. */
export function findClipboard(element: Element): Clipboard | undefined {
  return findWindow(element).navigator.clipboard;
}
