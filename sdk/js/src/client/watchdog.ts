/**
 * Tells a dead connection from a slow one: after a ping, something must arrive in time.
 *
 * The server sends parts, so it is never silent for long, in whichever direction a large frame is under way.
 *
 * A user who waits for a send should not wait for that limit. If the pong is late, the client checks its other URLs, and
 * moves if one of them answers first. On a slow link the pong wins, because a new socket needs two round trips.
 */
import { Timer } from "./util.js";

const PING_MS = 15_000;
const PONG_MS = 5_000;
/** For each step of a login, and for a ping that waits behind a request. */
const SLOW_ANSWER_MS = 10_000;
/** A node without power or network does not close the connection, so a request without an answer causes a ping. */
const PROBE_MS = 3_000;
/** The same for a send, if the client may move to another URL. */
const EARLY_PROBE_MS = 2_000;
const LATE_PONG_MS = 1_000;
/** A link is fast once a login or a ping has been answered in this time. */
const FAST_ANSWER_MS = 1_000;
/** A ping could wait behind more bytes of requests for longer than a new socket needs. */
const SMALL_REQUESTS_BYTES = 8 * 1024;

export interface Watched {
  /** The size of the requests that are written and not answered. */
  countOpenBytes(): number;
  writePing(): void;
  onSilence(): void;
  /** Whether a user may be waiting for a send that another node could take. */
  wantsOtherNode(): boolean;
  onLatePong(): void;
}

export class Watchdog {
  #watched: Watched;
  #openPingsCount = 0;
  /** When the login, or the oldest ping without a pong, was written. */
  #askedAtMs = 0;
  #isFast = false;
  #pingTimer = new Timer();
  #probeTimer = new Timer();
  #silenceTimer = new Timer();
  #lateTimer = new Timer();

  constructor(watched: Watched) {
    this.#watched = watched;
  }

  /** A ping waits behind other data, so an answer may wait there too. */
  get isBacklogged(): boolean {
    return this.#openPingsCount > 0;
  }

  get #mayMoveEarly(): boolean {
    return this.#isFast && this.#watched.wantsOtherNode() && this.#watched.countOpenBytes() <= SMALL_REQUESTS_BYTES;
  }

  expectLoginStep(): void {
    this.#askedAtMs = Date.now();
    this.#silenceTimer.stop();
    this.#silenceTimer.start(SLOW_ANSWER_MS, () => this.#watched.onSilence());
  }

  schedulePing(): void {
    this.#pingTimer.start(PING_MS, () => this.ping());
  }

  ping(): void {
    const limitMs = this.#watched.countOpenBytes() > 0 ? SLOW_ANSWER_MS : PONG_MS;
    this.#silenceTimer.start(limitMs, () => this.#watched.onSilence());
    if (this.#mayMoveEarly) {
      this.#lateTimer.start(LATE_PONG_MS, () => this.#mayMoveEarly && this.#watched.onLatePong());
    }
    if (this.#openPingsCount++ === 0) {
      this.#askedAtMs = Date.now();
    }
    this.#watched.writePing();
    this.schedulePing();
  }

  onRequest(): void {
    if (!this.#probeTimer.isRunning) {
      const delayMs = this.#mayMoveEarly ? EARLY_PROBE_MS : PROBE_MS;
      this.#probeTimer.start(delayMs, () => this.#watched.countOpenBytes() > 0 && this.ping());
    }
  }

  /** id: that of the request which the frame answers, if any. */
  onFrame(id: string): void {
    this.#silenceTimer.stop();
    this.#lateTimer.stop();
    this.#openPingsCount -= Number(id === "ping");
    if (id === "ping" || id === "connect") {
      this.#isFast ||= Date.now() - this.#askedAtMs < FAST_ANSWER_MS;
    }
  }

  stop(): void {
    this.#isFast = false;
    this.#openPingsCount = 0;
    for (const timer of [this.#pingTimer, this.#probeTimer, this.#silenceTimer, this.#lateTimer]) {
      timer.stop();
    }
  }
}
