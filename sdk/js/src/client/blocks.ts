/** The users whom this user has blocked. The server delivers their messages in groups, so the client hides them. */
import type { Background } from "./background.js";
import type { Calls } from "./calls.js";
import { PERSON } from "./channel.js";
import { withCode } from "./error-code.js";
import { isRefusal } from "./errors.js";
import { coalesce } from "./util.js";

/** The client reads this many blocks. Users can make only a tenth of them, but a back end can add any number. */
const LIMIT_COUNT = 10_000;
/** A read that the user waits for goes on past this many pages that have only messages of blocked users. */
export const HIDDEN_PAGES_LIMIT_COUNT = 10;

export class Blocks {
  /** Sorted. A new array after every change. */
  uids: readonly string[] = [];
  #calls: Calls;
  #background: Background;
  #onChange: () => void;
  #set = new Set<string>();
  #isKnown = false;
  #isStale = false;
  /** Rises with each answer that sets the list, and that a call in progress may therefore be older than. */
  #changesCount = 0;

  constructor(calls: Calls, background: Background, onChange: () => void) {
    this.#calls = calls;
    this.#background = background;
    this.#onChange = onChange;
  }

  /** Whether what this user does is hidden in a chat of this type. In a chat of two, the history stays. */
  hides(uid: string, channelType: number): boolean {
    return channelType !== PERSON && this.#set.has(uid);
  }

  async change(uid: string, isBlocked: boolean): Promise<void> {
    const changesCount = this.#changesCount;
    await this.#calls.call(isBlocked ? "block" : "unblock", { uid });
    const isOvertaken = changesCount !== this.#changesCount;
    this.#changesCount++;
    this.#replace([...this.uids.filter((each) => each !== uid), ...(isBlocked ? [uid] : [])]);
    if (isOvertaken) {
      // The answer that has come meanwhile may have been about a later change.
      this.refresh();
    }
  }

  /** Takes the list from the storage, unless the server has been faster. */
  restore(uids: readonly string[]): void {
    if (!this.#isKnown) {
      this.#isKnown = true;
      this.#replace(uids);
    }
  }

  clear(): void {
    this.#changesCount++;
    this.#isKnown = this.#isStale = false;
    this.#replace([]);
  }

  /** Reads the list again. Until it is known, other reads wait, so that a page never shows what it then has to hide. */
  refresh(): void {
    this.#isStale = this.#calls.supports("blocked");
    const isAwaited = this.#isStale && !this.#isKnown;
    const read = this.sync();
    if (isAwaited) {
      this.#background.prerequisite = read;
    }
  }

  /** Reads the list if it is stale. Resolves to false if that has failed. */
  readonly sync = coalesce(async () => {
    try {
      while (this.#isStale) {
        this.#isStale = false;
        const changesCount = this.#changesCount;
        const uids = await this.#read();
        if (changesCount === this.#changesCount) {
          this.#changesCount++;
          this.#isKnown = true;
          this.#replace(uids);
        } else {
          this.#isStale = true;
        }
      }
      return true;
    } catch (error) {
      this.#isStale ||= !isRefusal(error);
      this.#background.retry(error);
      return false;
    }
  });

  async #read(): Promise<string[]> {
    const uids: string[] = [];
    let cursor = "";
    do {
      const page = await this.#calls.read("blocked", { cursor }, true);
      uids.push(...page.uids);
      cursor = page.next;
    } while (cursor && uids.length < LIMIT_COUNT);
    if (cursor) {
      this.#background.report(
        withCode(
          new Error(
            `the client hides messages only from the first ${LIMIT_COUNT} blocked users, but the user has blocked more`,
          ),
          "limit_reached",
        ),
      );
    }
    return uids;
  }

  #replace(uids: readonly string[]): void {
    if (uids.length !== this.#set.size || uids.some((uid) => !this.#set.has(uid))) {
      this.uids = [...uids].sort();
      this.#set = new Set(uids);
      this.#onChange();
    }
  }
}
