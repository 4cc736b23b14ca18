/**
 * The actions of one chat in their order, and the rules for when each may begin.
 *
 * - A change waits until all earlier actions have ended.
 * - A message waits until the earlier ones are on the connection, whose order the server keeps.
 * - A message that has waited also waits for earlier changes, unless their calls fail. Others do so only for a deletion:
 *   no other change has an effect on them, and a read mark must not delay every answer.
 * - One message uploads at a time, because files that share a weak link all take longer. Meanwhile the next are prepared.
 */

import { findLastIndex, lastOf } from "../arrays.js";
import { Timer } from "../util.js";
import type { Change } from "./action.js";
import type { ChangeItem, Item, MessageItem } from "./item.js";

export class Queue {
  readonly key: string;
  /** No change begins while it runs. */
  readonly pause = new Timer();
  /** Failed messages stay, but hold up nothing. */
  #items: Item[] = [];
  // A bot may send 1,000 messages at once, so these spare each of them a pass over the others.
  #changes: ChangeItem[] = [];
  #byNumber = new Map<string, MessageItem[]>();
  /** This many items at the front are messages that are on the connection or have failed. */
  #passedCount = 0;
  /** Messages that wait for the seq of the one that they quote. */
  #replies = new Set<MessageItem>();
  #mayHaveUploads = false;
  /** The last messages of this queue that the server has stored without another between them. */
  #ownSeqs = { after: 0, last: 0 };

  constructor(key: string) {
    this.key = key;
  }

  get items(): readonly Item[] {
    return this.#items;
  }

  get changes(): readonly ChangeItem[] {
    return this.#changes;
  }

  findMessages(clientMsgNo: string): readonly MessageItem[] {
    return this.#byNumber.get(clientMsgNo) ?? [];
  }

  /** Returns the replies that wait for this message, and so have never been sent. */
  findReplies({ action: { clientMsgNo, createdAtMs }, error }: MessageItem): MessageItem[] {
    const waits = ({ action }: MessageItem) => action.quotedNo === clientMsgNo && action.createdAtMs > createdAtMs;
    return error ? [] : [...this.#replies].filter(waits);
  }

  onStored(seq: number): void {
    const { after, last } = this.#ownSeqs;
    this.#ownSeqs = { after: seq === last + 1 ? after : seq - 1, last: seq };
  }

  /** Returns the last seq up to which all messages after this one are known to be the user's own. */
  skipOwn(seq: number): number {
    return this.#ownSeqs.after <= seq ? Math.max(seq, this.#ownSeqs.last) : seq;
  }

  /** A mark that depends on what others wrote shows only once it is made. */
  get shownChanges(): Change[] {
    return this.changes.map((item) => item.action).filter((change) => change.belowSeq === undefined);
  }

  /** The time of a new action: it follows all others, also if the clock was set back. */
  get nextCreatedAtMs(): number {
    return Math.max(Date.now(), (lastOf(this.items)?.action.createdAtMs ?? 0) + 1);
  }

  /** Adds or moves the item. All tabs arrive at the same order, or each could wait for the other. */
  put(item: Item): void {
    const { createdAtMs, id } = item.action;
    this.remove(item);
    const isEarlier = ({ action }: Item) =>
      action.createdAtMs < createdAtMs || (action.createdAtMs === createdAtMs && action.id < id);
    const index = findLastIndex(this.#items, isEarlier) + 1;
    this.#items.splice(index, 0, item);
    this.#passedCount = Math.min(this.#passedCount, index);
    this.#mayHaveUploads ||= item.needsUpload;
    if (item.isChange()) {
      this.#changes.splice(findLastIndex(this.#changes, isEarlier) + 1, 0, item);
    } else if (item.isMessage()) {
      this.#byNumber.set(item.action.clientMsgNo, [...this.findMessages(item.action.clientMsgNo), item]);
      if (item.action.quotedNo) {
        this.#replies.add(item);
      }
    }
  }

  remove(item: Item): void {
    const index = this.#items.indexOf(item);
    if (index < 0) {
      return;
    }
    this.#items.splice(index, 1);
    this.#passedCount -= index < this.#passedCount ? 1 : 0;
    if (item.isChange()) {
      this.#changes.splice(this.#changes.indexOf(item), 1);
    } else if (item.isMessage()) {
      const others = this.findMessages(item.action.clientMsgNo).filter((each) => each !== item);
      this.#byNumber.set(item.action.clientMsgNo, others);
      if (others.length === 0) {
        this.#byNumber.delete(item.action.clientMsgNo);
      }
      this.#replies.delete(item);
    }
  }

  /** The connection has closed, so no message is on it. */
  rewind(): void {
    this.#passedCount = 0;
  }

  /** The first message whose file is not uploaded. */
  get nextUpload(): Item | undefined {
    return this.#findFile((item) => item.needsUpload);
  }

  get nextPreparation(): Item | undefined {
    return this.#findFile((item) => item.needsPreparation);
  }

  #findFile(isWanted: (item: Item) => boolean): Item | undefined {
    return this.#mayHaveUploads ? this.#items.find((item) => isWanted(item) && !item.error && !item.found) : undefined;
  }

  /** Updates `waitsFor` of the messages, and returns those for which it has changed. */
  markWaiting(): Item[] {
    const changed: Item[] = [];
    let hasUpload = false;
    for (const item of this.#mayHaveUploads ? this.#items : []) {
      const isUnsent = item.isMessage() && !item.error && !item.found && !item.isTransmitted;
      const waitsFor = hasUpload && isUnsent ? "upload" : undefined;
      if (item.waitsFor !== waitsFor) {
        item.waitsFor = waitsFor;
        changed.push(item);
      }
      hasUpload ||= isUnsent && item.needsUpload;
    }
    this.#mayHaveUploads = hasUpload;
    return changed;
  }

  /** Yields the items whose turn it is. A message that the caller transmits at once no longer holds up the next. */
  *findDue(): Generator<Item> {
    while (this.#items[this.#passedCount]?.isTransmitted || this.#items[this.#passedCount]?.error) {
      this.#passedCount++;
    }
    const ahead = { hasUpload: false, hasUnsent: false, hasChange: false, hasFailingChange: false };
    for (const item of this.#items.slice(this.#passedCount)) {
      if (item.error || item.found) {
        continue;
      }
      if (item.isChange()) {
        if (!this.pause.isRunning && this.#isFirst(item)) {
          yield item;
        }
        ahead.hasUnsent ||= Boolean(item.action.body.deleted);
        ahead.hasChange = true;
        ahead.hasFailingChange ||= item.failingSinceMs !== undefined;
      } else if (item.needsUpload) {
        if (!ahead.hasUpload) {
          yield item;
        }
        ahead.hasUpload = true;
        ahead.hasUnsent = true;
      } else if (item.isMessage()) {
        const isSignal = item.action.noPersist && !item.hasWaited;
        const waitsForChange = item.hasWaited && ahead.hasChange && !ahead.hasFailingChange;
        if (isSignal || !(ahead.hasUnsent || waitsForChange || this.#waitsForOriginal(item))) {
          yield item;
        }
        ahead.hasUnsent ||= !item.isTransmitted;
      }
    }
  }

  #isFirst(item: Item): boolean {
    return this.#items.find((each) => !each.error && !each.found) === item;
  }

  /** A quote needs the seq of its original. */
  #waitsForOriginal(item: MessageItem): boolean {
    const { quotedNo } = item.action;
    return quotedNo !== undefined && this.findMessages(quotedNo).some((each) => this.findReplies(each).includes(item));
  }
}
