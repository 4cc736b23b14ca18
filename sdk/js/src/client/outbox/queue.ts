/**
 * The actions of one chat in their order, and the rules for when each may begin.
 *
 * - A change waits until all earlier actions have ended.
 * - A message waits until the earlier ones are on the connection, whose order the server keeps.
 * - A message that has waited also waits for earlier changes, unless their calls fail. Others do so only for a deletion:
 *   no other change has an effect on them, and a read mark must not delay every answer.
 * - Uploads need no order, because their messages keep it.
 */
import { Timer } from "../util.js";
import type { Change } from "./action.js";
import type { ChangeItem, Item, MessageItem } from "./item.js";

const UPLOADS_LIMIT_COUNT = 3;

export class Queue {
  readonly key: string;
  /** Failed messages stay, but hold up nothing. */
  items: Item[] = [];
  /** No change begins while it runs. */
  readonly pause = new Timer();

  constructor(key: string) {
    this.key = key;
  }

  get messages(): MessageItem[] {
    return this.items.filter((item) => item.isMessage());
  }

  get changes(): ChangeItem[] {
    return this.items.filter((item) => item.isChange());
  }

  /** A mark that depends on what others wrote shows only once it is made. */
  get shownChanges(): Change[] {
    return this.changes.map((item) => item.action).filter((change) => change.belowSeq === undefined);
  }

  /** The time of a new action: it follows all others, also if the clock was set back. */
  get nextCreatedAtMs(): number {
    return Math.max(Date.now(), (this.items.at(-1)?.action.createdAtMs ?? 0) + 1);
  }

  /** Adds or moves the item. All tabs arrive at the same order, or each could wait for the other. */
  put(item: Item): void {
    const { createdAtMs, id } = item.action;
    this.remove(item);
    const index = this.items.findLastIndex(
      ({ action }) => action.createdAtMs < createdAtMs || (action.createdAtMs === createdAtMs && action.id < id),
    );
    this.items.splice(index + 1, 0, item);
  }

  remove(item: Item): void {
    const index = this.items.indexOf(item);
    if (index >= 0) {
      this.items.splice(index, 1);
    }
  }

  /** Yields the items whose turn it is. A message that the caller transmits at once no longer holds up the next. */
  *findDue(): Generator<Item> {
    const ahead = { count: 0, uploadsCount: 0, hasUnsent: false, hasChange: false, hasFailingChange: false };
    for (const item of [...this.items]) {
      if (item.error || item.found) {
        continue;
      }
      if (item.isChange()) {
        if (ahead.count === 0 && !this.pause.isRunning) {
          yield item;
        }
        ahead.hasUnsent ||= Boolean(item.action.body.deleted);
        ahead.hasChange = true;
        ahead.hasFailingChange ||= item.failingSinceMs !== undefined;
      } else if (item.needsUpload) {
        if (ahead.uploadsCount++ < UPLOADS_LIMIT_COUNT) {
          yield item;
        }
        ahead.hasUnsent = true;
      } else if (item.isMessage()) {
        const isSignal = item.action.noPersist && !item.hasWaited;
        const waitsForChange = item.hasWaited && ahead.hasChange && !ahead.hasFailingChange;
        if (isSignal || !(ahead.hasUnsent || waitsForChange || this.#waitsForOriginal(item))) {
          yield item;
        }
        ahead.hasUnsent ||= !(item.attempt?.kind === "transmit" && item.attempt.cancel);
      }
      ahead.count++;
    }
  }

  /** A quote needs the seq of its original. */
  #waitsForOriginal({ action: { quotedNo, createdAtMs } }: MessageItem): boolean {
    const isOriginal = ({ action, error }: MessageItem) =>
      action.clientMsgNo === quotedNo && action.createdAtMs < createdAtMs && !error;
    return quotedNo !== undefined && this.messages.some(isOriginal);
  }
}
