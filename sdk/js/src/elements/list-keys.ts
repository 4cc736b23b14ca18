/** The keys of the lists of chats and of messages. */
import { isPlayer, KEY_STEPS } from "./controls.js";

/** Returns the index of the item that gets the focus, or undefined if the key is the browser's. index: -1 outside the items. */
export function findNextItem(key: string, index: number, count: number): number | undefined {
  const step = KEY_STEPS[key];
  return step && index >= 0 ? Math.min(Math.max(index + step, 0), count - 1) : undefined;
}

/**
 * Moves the focus between the items with this selector.
 *
 * goToEnd: handles the key End, for which the browser would only scroll to the last row that is drawn.
 */
export function handleListKey(event: KeyboardEvent, selector: string, goToEnd?: () => void): void {
  const list = event.currentTarget as Element;
  const target = event.target as HTMLElement;
  const items = [...list.querySelectorAll<HTMLElement>(selector)];
  const next = findNextItem(event.key, items.indexOf(target), items.length);
  if (next !== undefined) {
    event.preventDefault();
    items[next]?.focus();
  } else if (event.key === "End" && goToEnd && list.contains(target) && !isPlayer(target)) {
    // The app's own content is no child of the list, so a field in it keeps this key, as a player does.
    event.preventDefault();
    goToEnd();
  }
}
