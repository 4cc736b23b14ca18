/** The reads that no user waits for. After a failure, a timer repeats whatever is still needed. */
import type { Answers, Bodies, CallName, Calls } from "./calls.js";
import { withCode } from "./error-code.js";
import { isLockout, isNotAccessible, isRefusal, Refused, toError } from "./errors.js";
import type { Emit } from "./events.js";
import { Backoff, Timer } from "./util.js";

/** The acknowledgement of an own message may still fill a gap. */
const GAP_MS = 300;

export class Background {
  /** Reads are possible. */
  isRunning = false;
  /** The number of syncs of entries that have begun. */
  syncsCount = 0;
  /** Answers are used only once this has resolved. */
  prerequisite: Promise<unknown> | undefined;
  /** The newest error with which the server has refused a read. */
  lastRefusal: unknown;
  readonly timer = new Timer();
  readonly backoff = new Backoff();
  #calls: Calls;
  #emit: Emit;
  #sync: () => void;
  #reliesOnReads: () => boolean;

  /** sync: reads all that is needed. reliesOnReads: whether the program must not skip what it cannot read for now. */
  constructor(calls: Calls, emit: Emit, sync: () => void, reliesOnReads = () => false) {
    this.#calls = calls;
    this.#emit = emit;
    this.#sync = sync;
    this.#reliesOnReads = reliesOnReads;
  }

  stop(): void {
    this.isRunning = false;
    this.timer.stop();
  }

  /** The answer is dropped if the connection has ended, because the next login syncs again. */
  async read<Name extends CallName>(name: Name, body: Bodies[Name], isUrgent = false): Promise<Answers[Name]> {
    this.requireRunning();
    const answer = await this.#calls.read(name, body, isUrgent);
    await this.prerequisite;
    this.requireRunning();
    return answer;
  }

  requireRunning(): void {
    if (!this.isRunning) {
      throw withCode(new Refused(0, "stopped"), "offline");
    }
  }

  /** Whether the client gives up a read that has failed with this error. */
  isFinal(error: unknown): boolean {
    return isNotAccessible(error) || (isRefusal(error) && !(isLockout(error) && this.#reliesOnReads()));
  }

  /** Reports a failed read, and schedules the next attempt unless the failure is final. */
  retry(error: unknown): void {
    if (!this.isRunning) {
      return;
    }
    this.report(error);
    if (isRefusal(error)) {
      this.lastRefusal = error;
    }
    if (!this.isFinal(error) && !this.timer.isRunning) {
      this.timer.start(this.backoff.nextDelayMs(), this.#sync);
    }
  }

  report(error: unknown): void {
    this.#emit("error", toError(error));
  }

  syncSoon(): void {
    if (this.isRunning) {
      this.timer.start(GAP_MS, this.#sync);
    }
  }
}
