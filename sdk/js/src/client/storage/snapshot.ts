/**
 * The text in which a storage keeps a user's chats: a header, and then one line for each record.
 *
 * It is one value, so that a crash or a second tab never leaves a new tag beside old messages. Each line has a
 * checksum: the server would never replace a damaged entry whose tag is intact.
 */
import type { Entry, FilesShape } from "../answers.js";
import type { MessageFields } from "../message.js";
import type { Profile } from "../profiles.js";

/** Raise it when a stored field changes its meaning. A client ignores the texts of other versions. */
const VERSION = 1;

export interface Header {
  uid: string;
  /** Missing if the server has named none, and in the copies of version 0.6. */
  installation: string | undefined;
  epoch: string | undefined;
  /** The unread messages of the chats that are not stored. */
  unreadOutside: number;
  /** With it, a mute ends on time on a device that has a wrong clock and no network. Version 0.6 stored none. */
  clockOffsetMs: number | undefined;
  /** Missing if the server stores no files, and in the copies of version 0.7. Those of 0.8 lack its `access`. */
  files: FilesShape | undefined;
  /** Missing in the copies up to version 0.13, which may have messages of the stray chat (see `omitSystemChat`). */
  omitsStrayChat: boolean | undefined;
}

/** The newest messages of a chat, without gaps from `firstSeq` to `position`. */
export interface Page {
  firstSeq: number;
  position: number;
  hasOlder: boolean;
  /** They have all changes up to this cursor, and at least those up to the cursor of the chat's entry. */
  cursor: string | undefined;
  messages: MessageFields[];
  /** The older messages that these quote. */
  originals: MessageFields[];
  /** Set if the cursor also follows reactions and pins. */
  pins: MessageFields[] | undefined;
  /** The messages whose content the server has not confirmed. A start shows them, and its sync reads them again. */
  unconfirmedSeqs: number[];
  /** Missing in the copies up to version 0.16, whose messages lack `expiresAt`. */
  hasExpiries?: true;
}

/** A page as any version has written it. Only `upgradePage` makes it one that a chat accepts. */
export type StoredPage = Omit<Page, "unconfirmedSeqs"> & Partial<Page>;

/** An entry as any version has written it. Only `upgradeEntry` makes it one that a chat accepts. */
export type StoredEntry = Omit<Entry, "mention_seq" | "marked_unread" | "members" | "disbanded" | "cursor"> &
  Partial<Entry>;

export interface SavedProfile {
  id: string;
  type: number;
  profile: Profile;
}

/** A record has one of these fields. A page follows the entry of its chat, and names it. */
export interface Saved {
  blocked?: readonly string[];
  entry?: StoredEntry;
  /** Beside an entry that is marked as unread: the chat's `skipped`. */
  skipped?: { firstSeq: number; lastSeq: number } | undefined;
  page?: StoredPage & { id: string; type: number };
  profile?: SavedProfile;
}

export interface Line {
  text: string;
  sizeBytes: number;
}

export function toHeaderLine(header: Header): Line {
  return toLine({ version: VERSION, ...header } as Saved);
}

export function toLine(saved: Saved): Line {
  const json = JSON.stringify(saved);
  const text = `${computeChecksum(json)} ${json}\n`;
  return { text, sizeBytes: countBytes(text) };
}

/** Returns nothing for the text of another user or version. Leaves out damaged records. */
export function parseSnapshot(text: string, uid: string): { header: Header; records: Saved[] } | undefined {
  const [first = "", ...lines] = text.split("\n");
  const header = parseLine(first) as (Header & { version: number }) | undefined;
  if (header?.version !== VERSION || header.uid !== uid) {
    return undefined;
  }
  return { header, records: lines.flatMap((line) => parseLine(line) ?? []) };
}

/** At least the size in UTF-8, in which a character outside ASCII takes up to three bytes. */
export function countBytes(text: string): number {
  return text.length + 2 * text.replace(/[ -~\n]+/g, "").length;
}

function parseLine(line: string): object | undefined {
  const json = line.slice(line.indexOf(" ") + 1);
  return line.startsWith(`${computeChecksum(json)} {`) ? JSON.parse(json) : undefined;
}

/** FNV-1a with 32 bits. */
function computeChecksum(text: string): string {
  let hash = 0x811c9dc5;
  for (let index = 0; index < text.length; index++) {
    hash = Math.imul(hash ^ text.charCodeAt(index), 0x01000193);
  }
  return (hash >>> 0).toString(36);
}
