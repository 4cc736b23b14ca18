/**
 * The order of the chats' uploads on a link that keeps breaking.
 *
 * Chats upload in parallel, so that a video in one does not hold up a photo in another. But files that share the link
 * all take longer, and may all break again and again. So after a break they take turns, until none is left. An upload
 * keeps its turn when it breaks, because its next attempt has the most time until the next break.
 */
import type { Item } from "./item.js";

export class UploadTurns {
  #line = new Set<Item>();

  get #current(): Item | undefined {
    const [first] = this.#line;
    return first;
  }

  onBroken(item: Item): void {
    this.#line.add(item);
  }

  /** Returns whether the upload may begin. Otherwise it waits for its turn. */
  request(item: Item): boolean {
    return this.#line.size === 0 || (this.#line.add(item) && this.#current === item);
  }

  /** Removes the uploads that are no longer due. Returns the one that gets the turn by that. */
  pass(isDue: (item: Item) => boolean): Item | undefined {
    const previous = this.#current;
    while (this.#current && !isDue(this.#current)) {
      this.#line.delete(this.#current);
    }
    return this.#current === previous ? undefined : this.#current;
  }
}
