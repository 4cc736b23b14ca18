/** The long press that opens the menu of a message on a touch screen. */
import { isPlayer } from "../controls.js";
import type { Props } from "../dom.js";

const LONG_PRESS_MS = 450;

/** Returns the listeners for a list of messages. */
export function createLongPress(): Props {
  let timer: ReturnType<typeof setTimeout> | undefined;
  let button: HTMLElement | null | undefined;
  let isLong = false;
  const cancel = () => clearTimeout(timer);
  const onLongPress = () => {
    isLong = true;
    button?.click();
  };
  return {
    onpointerdown: (event: PointerEvent) => {
      // The path also leads through the slot of an app's content.
      const body = (event.composedPath() as Element[]).find((each) => each.matches?.(".message > .body"));
      cancel();
      isLong = false;
      // A finger rests on a player to drag its slider.
      const isIgnored = event.pointerType === "mouse" || isPlayer(event.target);
      button = isIgnored ? undefined : body?.querySelector<HTMLElement>(".more");
      timer = button ? setTimeout(onLongPress, LONG_PRESS_MS) : undefined;
    },
    onpointerup: cancel,
    // The browser cancels the pointer when the finger scrolls.
    onpointercancel: cancel,
    oncontextmenu: (event: Event) => button && event.preventDefault(),
    // Lifting the finger would otherwise click what has opened below it.
    ontouchend: (event: Event) => isLong && event.cancelable && event.preventDefault(),
  };
}
