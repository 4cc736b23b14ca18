/**
 * The summaries of one chat's threads, and which of them are current.
 *
 * A pushed reply updates its summary without a call. Anything else only makes summaries stale, and they stay on the
 * screen until a later read replaces them. This class makes no call and has no timer.
 */
import type { ThreadShape } from "../answers.js";
import type { ChangedEntry } from "../chats/own-changes.js";
import { isLaterId, type Message, type ThreadSummary } from "../message.js";
import { tick } from "../util.js";

const REPLIERS_LIMIT_COUNT = 3;
/** The summaries that a chat keeps beside those that the program needs. */
const SPARE_LIMIT_COUNT = 1_000;

/** The times are those of `tick`. */
export interface Known {
  /** Undefined if the root has no replies. */
  shape?: ThreadShape | undefined;
  /** The answer had the root too, which pages of the history omit. */
  hasRoot?: boolean;
  /** When the request for this state began. */
  readAt: number;
  staleAt: number;
  /** When the last push or hint came. */
  touchedAt: number;
  pushedId?: string;
}

export class Summaries {
  /** Answers to earlier requests may be out of date in any thread. */
  staleAt = 0;
  #clearedAt = 0;
  #byRootId = new Map<string, Known>();
  /** The messages after this seq have no replies other than the pushed ones. */
  #freshAfterSeq = 0;

  get all(): [rootId: string, known: Known][] {
    return [...this.#byRootId];
  }

  find(rootId: string): Known | undefined {
    return this.#byRootId.get(rootId);
  }

  /** rootSeq: the root's seq, if the caller knows it. */
  isCurrent(rootId: string, rootSeq = 0): boolean {
    const known = this.#byRootId.get(rootId);
    return known ? known.readAt > Math.max(known.staleAt, this.staleAt) : rootSeq > this.#freshAfterSeq;
  }

  /** lastSeq: the chat's last message at the time of the changes that may have been missed. */
  markAllStale(lastSeq: number): void {
    this.staleAt = tick();
    this.#freshAfterSeq = lastSeq;
  }

  markStale(rootId: string): void {
    const known = this.#findOrAdd(rootId);
    known.staleAt = known.touchedAt = tick();
  }

  clear(): void {
    this.#byRootId.clear();
    this.markAllStale(Infinity);
    this.#clearedAt = this.staleAt;
  }

  /** Drops the summaries that nobody needs, once there are many. */
  keepOnly(neededIds: ReadonlySet<string>, lastSeq: number): void {
    if (this.#byRootId.size > neededIds.size + SPARE_LIMIT_COUNT) {
      this.#byRootId = new Map(this.all.filter(([rootId]) => neededIds.has(rootId)));
      this.#freshAfterSeq = Math.max(this.#freshAfterSeq, lastSeq);
    }
  }

  /** Takes an answer about these roots. Those that it lacks have no replies. Returns whether a summary has changed. */
  take(rootIds: readonly string[], shapes: readonly ThreadShape[], requestedAt: number, hasRoot: boolean): boolean {
    let isChanged = false;
    for (const rootId of requestedAt > this.#clearedAt ? rootIds : []) {
      const known = this.#findOrAdd(rootId);
      const found = shapes.find((each) => each.root_message_id === rootId);
      const lacksPush = known.touchedAt > requestedAt && isLaterId(known.pushedId ?? "0", found?.last_reply_id ?? "0");
      if (lacksPush || requestedAt < known.readAt || (!hasRoot && this.isCurrent(rootId))) {
        continue;
      }
      const root = hasRoot ? found?.root : known.shape?.root;
      const shape = found && ({ ...found, root, last_reply: undefined } as unknown as ThreadShape);
      // The same object stays, so that pages need not draw the root again.
      if (JSON.stringify(shape) !== JSON.stringify(known.shape)) {
        known.shape = shape;
        isChanged = true;
      }
      Object.assign(known, { readAt: requestedAt, hasRoot });
    }
    return isChanged;
  }

  /** Counts a reply that was pushed or acknowledged. isPlain: it changes nothing but what `addReply` derives. */
  onReply(rootId: string, reply: Message, isOwn: boolean, isPlain: boolean): void {
    const known = this.#findOrAdd(rootId);
    const { shape } = known;
    if (shape && !isLaterId(reply.messageId, shape.last_reply_id)) {
      return;
    }
    const isNext = reply.messageSeq === (shape?.last_reply_seq ?? 0) + 1;
    known.pushedId = reply.messageId;
    known.touchedAt = tick();
    known.shape = isNext ? addReply(shape, rootId, reply, isOwn) : shape;
    if (!isNext || !isPlain) {
      known.staleAt = tick();
    } else if (!shape && known.staleAt === 0) {
      // The first reply is the whole thread.
      Object.assign(known, { readAt: tick(), hasRoot: false });
    }
  }

  #findOrAdd(rootId: string): Known {
    const known = this.#byRootId.get(rootId) ?? { readAt: 0, staleAt: 0, touchedAt: 0 };
    this.#byRootId.set(rootId, known);
    return known;
  }
}

/** Its author follows the thread, and has read it. */
function addReply(shape: ThreadShape | undefined, rootId: string, reply: Message, isOwn: boolean): ThreadShape {
  const { reply_count: count = 0, repliers = [], unread = 0, read_seq: readSeq = 0 } = shape ?? {};
  const following = isOwn || Boolean(shape?.following);
  const isUnread = following && !isOwn;
  return {
    root_message_id: rootId,
    root_message_seq: 0,
    mention_seq: 0,
    ...shape,
    reply_count: count + 1,
    last_reply_seq: reply.messageSeq,
    last_reply_id: reply.messageId,
    timestamp: reply.timestamp,
    repliers: [...new Set([reply.fromUid, ...repliers])].filter(Boolean).slice(0, REPLIERS_LIMIT_COUNT),
    following,
    read_seq: isUnread ? readSeq : reply.messageSeq,
    unread: isUnread ? unread + 1 : 0,
  };
}

/** Returns the read position as it will be after the user's changes. A new follower has read all replies. */
export function findReadSeq(shape: ThreadShape, changes: ChangedEntry = {}): number {
  const staysFollower = shape.following && changes.following !== false;
  return staysFollower ? Math.max(shape.read_seq, changes.read_seq ?? 0) : shape.last_reply_seq;
}

/** Returns the summary as it will be after the user's changes. */
export function toSummary(shape: ThreadShape, changes?: ChangedEntry): ThreadSummary {
  const readSeq = findReadSeq(shape, changes);
  return {
    replyCount: shape.reply_count,
    repliers: shape.repliers,
    timestamp: shape.timestamp,
    isFollowing: changes?.following ?? shape.following,
    unread: Math.min(shape.unread, Math.max(shape.last_reply_seq - readSeq, 0)),
    isMentioned: shape.mention_seq > readSeq,
  };
}
