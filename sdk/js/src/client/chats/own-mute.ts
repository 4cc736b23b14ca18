/** The mute of the user in a chat. The server sends no hint when it ends by time, so the client watches the clock. */
import type { Connection } from "../connection.js";
import { Timer } from "../util.js";
import type { ChatEntry } from "./chat-entry.js";

/** Timers stand still while a device sleeps, and one of over 24 days fires at once. */
const CHECK_S = 10;
/** The client's estimate of the server's time is ahead by the delay of the login. */
const MARGIN_S = 1;

export class OwnMute {
  #entry: ChatEntry;
  #connection: Connection;
  #onChange: () => void;
  #timer = new Timer();
  #reportedUntil = 0;

  constructor(entry: ChatEntry, connection: Connection, onChange: () => void) {
    this.#entry = entry;
    this.#connection = connection;
    this.#onChange = onChange;
  }

  /** Unix seconds; Infinity for a mute without an end, and 0 for no mute. */
  get until(): number {
    const until = this.#entry.server?.muted_until;
    if (until === 0) {
      return Infinity;
    }
    return until && this.#connection.now < until + MARGIN_S ? until : 0;
  }

  /** Reports a change, and waits for the end. Call it when the entry or the state of the connection has changed. */
  watch(): void {
    const { until } = this;
    this.#timer.stop();
    if (until > 0 && until < Infinity && this.#connection.state !== "stopped") {
      const leftS = until + MARGIN_S - this.#connection.now;
      this.#timer.start(Math.min(leftS, CHECK_S) * 1000, () => this.watch());
    }
    if (until !== this.#reportedUntil) {
      this.#reportedUntil = until;
      this.#onChange();
    }
  }
}
