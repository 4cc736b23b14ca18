/** Sizes and time limits that follow the speed of the network. */

/** A time limit allows for this rate while data is under way whose progress the client cannot see. */
const SLOW_BYTES_PER_MS = 4;
const PATIENCE_MS = 300_000;

/** At 64 kbit/s, the first chats then show after 7 seconds. */
const FIRST_PAGE_BYTES = 24 * 1024;
const PAGE_MIN_BYTES = 4 * 1024;
/** The server's own limit. */
const PAGE_MAX_BYTES = 256 * 1024;
/** How long a page should take. */
const PAGE_MS = 4_000;
/** A quicker answer is no sign of a slow network. */
const QUICK_MS = 2_000;

export function estimateTransferMs(sizeBytes: number): number {
  return sizeBytes / SLOW_BYTES_PER_MS;
}

/** A factor for time limits. It doubles after a timeout, so that an answer of unknown size arrives in the end. */
export class Patience {
  #limit: number;
  #factor = 1;
  #untilMs = 0;

  constructor(limit: number) {
    this.#limit = limit;
  }

  get factor(): number {
    return Date.now() < this.#untilMs ? this.#factor : 1;
  }

  /** factor: that of the limit which has passed, so that requests which fail together count once. */
  onTimeout(factor: number): void {
    this.#factor = Math.min(Math.max(2 * factor, this.factor), this.#limit);
    this.#untilMs = Date.now() + PATIENCE_MS;
  }
}

/** The field `page_bytes` of reads. Short pages show sooner, and get through between two cuts. */
export class PageSize {
  /** Undefined unless the network is slow. */
  bytes: number | undefined;
  #hasList = false;

  /** The speed is unknown before the first list has come. */
  bytesFor(call: string): number | undefined {
    return call === "sync" && !this.#hasList ? Math.min(this.bytes ?? Infinity, FIRST_PAGE_BYTES) : this.bytes;
  }

  onAnswer(call: string, answer: unknown, elapsedMs: number): void {
    this.#hasList ||= call === "sync";
    if (elapsedMs <= QUICK_MS && this.bytes === undefined) {
      return;
    }
    const sizeBytes = JSON.stringify(answer ?? null).length;
    const fitBytes = (sizeBytes * PAGE_MS) / Math.max(elapsedMs, 1);
    // The time of a small answer is mostly delay, so it shows only how fast the network is at least.
    const isSlow = elapsedMs > QUICK_MS && sizeBytes >= 2 * PAGE_MIN_BYTES;
    this.#set(isSlow ? fitBytes : Math.max(fitBytes, this.bytes ?? Infinity));
  }

  /** A read has timed out, or its connection was lost. */
  onLost(call: string, elapsedMs: number): void {
    if (elapsedMs > QUICK_MS) {
      this.#set((this.bytesFor(call) ?? PAGE_MAX_BYTES) / 4);
    }
  }

  #set(sizeBytes: number): void {
    this.bytes = sizeBytes < PAGE_MAX_BYTES ? Math.max(Math.round(sizeBytes), PAGE_MIN_BYTES) : undefined;
  }
}
