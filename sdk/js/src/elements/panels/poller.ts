/** The schedule of a read that is repeated, because the server sends no event for its changes. */

/** However often a refresh is requested, reads begin at least this far apart. */
const GAP_MS = 1_000;
/** No event says that an element has become visible, so a read that is due waits in steps. */
const RECHECK_MS = 500;

export interface PollerOptions {
  /** Must not reject. */
  read: () => Promise<void>;
  /** While this is false, as in a hidden page, a read that is due waits. */
  canRead: () => boolean;
  /** The pause after a requested read. Each further one is twice as long, up to `limitMs`. */
  pauseMs: number;
  limitMs: number;
}

export class Poller {
  #options: PollerOptions;
  #pauseMs = 0;
  #startedAtMs = -Infinity;
  #isReading = false;
  #isRequested = false;
  #isClosed = false;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(options: PollerOptions) {
    this.#options = options;
  }

  /** Requests a read. One that is under way may lack the change, so another follows it. */
  refresh(delayMs = 0): void {
    this.#isRequested = true;
    if (!this.#isReading) {
      // The device's clock may be set back.
      this.#schedule(Math.max(delayMs, GAP_MS - Math.abs(Date.now() - this.#startedAtMs)));
    }
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#timer);
  }

  #schedule(delayMs: number): void {
    clearTimeout(this.#timer);
    this.#timer = this.#isClosed ? undefined : setTimeout(this.#poll, delayMs);
  }

  #poll = async (): Promise<void> => {
    const { read, canRead, pauseMs, limitMs } = this.#options;
    if (!canRead()) {
      this.#schedule(RECHECK_MS);
      return;
    }
    this.#pauseMs = this.#isRequested ? pauseMs : Math.min(2 * this.#pauseMs, limitMs);
    this.#startedAtMs = Date.now();
    this.#isRequested = false;
    this.#isReading = true;
    await read();
    this.#isReading = false;
    if (this.#isRequested) {
      this.refresh();
    } else {
      this.#schedule(this.#pauseMs);
    }
  };
}
