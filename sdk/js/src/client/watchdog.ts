/**
 * Tells a dead connection from a slow one: after a ping, something must arrive in time.
 *
 * A server that sends parts is never silent for long, in whichever direction a large frame is under way. For an older
 * one, the limit follows the size of the client's requests, and doubles after a timeout.
 */
import { estimateTransferMs, Patience } from "./pace.js";
import { Timer } from "./util.js";

const PING_MS = 15_000;
const PONG_MS = 5_000;
/** For each step of a login, and for a ping that waits behind a request. */
const SLOW_ANSWER_MS = 10_000;
/** A node without power or network does not close the connection, so a request without an answer causes a ping. */
const PROBE_MS = 3_000;
/** Enough for the largest answer at 64 kbit/s. */
const PATIENCE_LIMIT = 16;

export interface Watched {
  /** The size of the requests that are written and not answered. */
  countOpenBytes(): number;
  writePing(): void;
  onSilence(): void;
}

export class Watchdog {
  hasParts = false;
  #watched: Watched;
  #openPingsCount = 0;
  #patience = new Patience(PATIENCE_LIMIT);
  #pingTimer = new Timer();
  #probeTimer = new Timer();
  #silenceTimer = new Timer();

  constructor(watched: Watched) {
    this.#watched = watched;
  }

  /** A ping waits behind other data, so an answer may wait there too. */
  get isBacklogged(): boolean {
    return this.#openPingsCount > 0;
  }

  expectLoginStep(): void {
    this.#silenceTimer.stop();
    this.#silenceTimer.start(SLOW_ANSWER_MS, () => this.#watched.onSilence());
  }

  schedulePing(): void {
    this.#pingTimer.start(PING_MS, () => this.ping());
  }

  ping(): void {
    const openBytes = this.#watched.countOpenBytes();
    if (this.hasParts || openBytes === 0) {
      this.#silenceTimer.start(openBytes > 0 ? SLOW_ANSWER_MS : PONG_MS, () => this.#watched.onSilence());
    } else {
      const { factor } = this.#patience;
      this.#silenceTimer.start(SLOW_ANSWER_MS * factor + estimateTransferMs(openBytes), () => {
        this.#patience.onTimeout(factor);
        this.#watched.onSilence();
      });
    }
    this.#openPingsCount++;
    this.#watched.writePing();
    this.schedulePing();
  }

  onRequest(): void {
    this.#probeTimer.start(PROBE_MS, () => this.#watched.countOpenBytes() > 0 && this.ping());
  }

  onFrame(isPong: boolean): void {
    this.#silenceTimer.stop();
    this.#openPingsCount -= Number(isPong);
  }

  stop(): void {
    this.hasParts = false;
    this.#openPingsCount = 0;
    for (const timer of [this.#pingTimer, this.#probeTimer, this.#silenceTimer]) {
      timer.stop();
    }
  }
}
