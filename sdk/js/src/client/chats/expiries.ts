/** The messages of a chat that were sent with `expire`. The server keeps and returns them, so the client watches the clock. */
import type { Connection } from "../connection.js";
import type { Message } from "../message.js";
import { Timer } from "../util.js";

/** Timers stand still while a device sleeps, and one of over 24 days fires at once. */
const CHECK_S = 10;

export class Expiries {
  #connection: Connection;
  #onExpired: () => void;
  #timer = new Timer();
  /** The earliest expiry among the messages that have been asked about since the last one, in unix seconds. */
  #nextAt = Infinity;

  constructor(connection: Connection, onExpired: () => void) {
    this.#connection = connection;
    this.#onExpired = onExpired;
  }

  /** Returns whether the message has expired. If it expires later, `onExpired` is called by then. */
  hasExpired({ expiresAt }: Pick<Message, "expiresAt">): boolean {
    if (!expiresAt) {
      return false;
    }
    if (expiresAt <= this.#connection.now) {
      return true;
    }
    if (expiresAt < this.#nextAt) {
      this.#nextAt = expiresAt;
      this.#wait();
    }
    return false;
  }

  /** Reports an expiry that is due, or waits for the next one. Call it when the state of the connection has changed. */
  watch(): void {
    const isDue = this.#nextAt <= this.#connection.now;
    this.#nextAt = isDue ? Infinity : this.#nextAt;
    this.#wait();
    if (isDue) {
      this.#onExpired();
    }
  }

  #wait(): void {
    const { now, state } = this.#connection;
    this.#timer.stop();
    if (this.#nextAt < Infinity && state !== "stopped") {
      this.#timer.start(Math.min(this.#nextAt - now, CHECK_S) * 1000, () => this.watch());
    }
  }
}
