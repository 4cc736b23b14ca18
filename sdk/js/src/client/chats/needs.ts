/** What a chat has to read to be complete and current. */
import type { MessageStore } from "./message-store.js";

export type Seqs = [first: number, last: number];

export interface Needs {
  changes?: boolean;
  /** `changes` also brings the read counts. */
  counts?: boolean;
  /** A message is known to be edited, recalled or erased. */
  edits?: boolean;
  newest?: boolean;
  /** The newest messages for the storage, unless the chat has them. */
  preload?: boolean;
  pins?: boolean;
  /** The seqs of messages that are read again, because `changes` does not have what has changed. */
  reread?: Seqs;
}

/**
 * Returns what an open chat reads. seq: the first message that may be concerned.
 *
 * cause: the type of a hint, "stale" if hints may have been missed, or "unlisted" if no entry tells of new messages.
 */
export type FindNeeds = (cause: string, seq: number, store: MessageStore) => Needs;

/** The call `changes` covers every cause. */
export const findNeeds: FindNeeds = (cause) => {
  return cause === "unlisted" ? {} : { changes: true, counts: cause === "stale" || cause === "message_read" };
};

export function addNeeds(needs: Needs, { reread, ...flags }: Needs): void {
  for (const [name, isNeeded] of Object.entries(flags)) {
    needs[name as keyof typeof flags] ||= isNeeded;
  }
  if (reread) {
    const [first, last] = needs.reread ?? reread;
    needs.reread = [Math.min(first, reread[0]), Math.max(last, reread[1])];
  }
}
