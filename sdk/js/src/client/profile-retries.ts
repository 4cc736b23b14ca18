/**
 * The failed requests for profiles that are to be repeated. This class makes no call and has no timer.
 *
 * One id that the app's back end refuses fails its whole batch, so a failed batch is divided. A member can write any id
 * into a message, so the ids that the server has not named come last, and share a few repeats.
 */

const ROUND_LIMIT_COUNT = 8;
const BATCHES_LIMIT_COUNT = 1_000;
const FAILURES_LIMIT_COUNT = 20;
/** Finding one refused id among 100 takes 14 requests. */
const UNCONFIRMED_REPEATS_LIMIT_COUNT = 32;
const UNCONFIRMED_PERIOD_MS = 600_000;

export interface Batch<Item> {
  items: Item[];
  failuresCount: number;
}

export class ProfileRetries<Item> {
  #isConfirmed: (item: Item) => boolean;
  #onGivenUp: (items: Item[]) => void;
  #confirmed: Batch<Item>[] = [];
  #unconfirmed: Batch<Item>[] = [];
  #period = { endMs: 0, leftCount: 0 };

  constructor(isConfirmed: (item: Item) => boolean, onGivenUp: (items: Item[]) => void) {
    this.#isConfirmed = isConfirmed;
    this.#onGivenUp = onGivenUp;
  }

  get isEmpty(): boolean {
    return this.#confirmed.length + this.#unconfirmed.length === 0;
  }

  add({ items, failuresCount }: Batch<Item>): void {
    const confirmed = items.filter((item) => this.#isConfirmed(item));
    const unconfirmed = items.filter((item) => !this.#isConfirmed(item));
    const isMixed = confirmed.length > 0 && unconfirmed.length > 0;
    for (const [queue, group] of [
      [this.#confirmed, confirmed],
      [this.#unconfirmed, unconfirmed],
    ] as const) {
      for (const part of (isMixed ? [group] : halve(group)).filter((each) => each.length > 0)) {
        if (failuresCount < FAILURES_LIMIT_COUNT && queue.length < BATCHES_LIMIT_COUNT) {
          queue.push({ items: part, failuresCount: failuresCount + 1 });
        } else {
          this.#onGivenUp(part);
        }
      }
    }
  }

  /** Removes and returns the batches to request now. */
  takeRound(): Batch<Item>[] {
    const confirmed = this.#confirmed.splice(0, ROUND_LIMIT_COUNT);
    if (this.#period.endMs < Date.now()) {
      this.#period = { endMs: Date.now() + UNCONFIRMED_PERIOD_MS, leftCount: UNCONFIRMED_REPEATS_LIMIT_COUNT };
    }
    if (this.#period.leftCount === 0) {
      this.#onGivenUp(this.#unconfirmed.splice(0).flatMap((batch) => batch.items));
    }
    const unconfirmed = this.#unconfirmed.splice(0, Math.min(ROUND_LIMIT_COUNT, this.#period.leftCount));
    this.#period.leftCount -= unconfirmed.length;
    return [...confirmed, ...unconfirmed];
  }
}

function halve<Item>(items: Item[]): Item[][] {
  const middle = Math.ceil(items.length / 2);
  return [items.slice(0, middle), items.slice(middle)];
}
