/**
 * The stamp of a chat's messages: the state of the chat on the server that they show.
 *
 * It comes from the answers that bring the messages up to date. An entry sets it only if the chat has no cursor yet, or
 * drops its messages. Comparing it with an entry therefore tells whether the messages are out of date, whatever entries
 * the chat has had or missed in between.
 */
import type { Entry } from "../answers.js";

export interface Stamp {
  /** The messages have all changes up to this cursor of the call `changes`. Undefined if that is unknown. */
  readonly cursor?: string | undefined;
  /** Earlier messages are deleted. */
  readonly firstSeq: number;
  /** The content epoch of the last page. */
  readonly epoch?: string | undefined;
}

export const NO_STAMP: Stamp = { firstSeq: 1 };

/** Returns the stamp of messages that are as current as an entry. */
export function toStamp(entry: Entry | undefined): Stamp {
  return entry ? { cursor: entry.cursor || undefined, firstSeq: entry.first_seq } : NO_STAMP;
}

/** Whether the chat has had edits or deletions between the stamp and the entry. Either may be the later one. */
export function differsFromEntry({ cursor, firstSeq }: Stamp, entry: Entry): boolean {
  // A page's cursor adds further parts to that of an entry.
  return Boolean(cursor) && (cursor?.split(".")[0] !== entry.cursor || firstSeq !== entry.first_seq);
}
