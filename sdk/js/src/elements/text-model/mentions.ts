/**
 * The mentions in a text, and the field `mention` of its content:
 * `{ uids: ["bob"], all: 1, ranges: [{ uid: "bob", offset: 0, length: 4 }, { offset: 5, length: 4 }] }`.
 *
 * A range counts UTF-16 code units, begins at the "@", and has no uid if it stands for everybody. The server and
 * WuKongIM's SDKs read only `uids` and `all`, so those decide whom a message alerts.
 */
import type { RawContent } from "../../wukong-client.js";
import { UNSPACED_LETTER } from "./characters.js";
import { findAddresses } from "./links.js";
import { findEnd, overlaps, type Span } from "./parts.js";

/** Of one message. Each mention is an element, and the server ignores further ones. */
const MENTIONS_LIMIT_COUNT = 100;
/** Of one text. Each costs a comparison with all names. */
const SIGNS_LIMIT_COUNT = 1000;
const NAME_LIMIT_CHARS = 256;
const WORD_START = /^[-.]?[\p{L}\p{N}\p{M}_]/u;

/** An "@" that does not continue a word, as that of an e-mail address does. A script without spaces needs no gap. */
export const MENTION_SIGN = String.raw`(?<!(?!${UNSPACED_LETTER.source})[\p{L}\p{N}_]\p{M}{0,4})@`;

/** Stands for all members in the place of a uid, which cannot have this character. */
export const EVERYBODY = "@";

export interface Mention extends Span {
  readonly uid: string;
}

/** The uids of the users who go by each lower-case name. */
export type Names = ReadonlyMap<string, readonly string[]>;

/** Returns whom a content mentions. Its sender may have written any JSON. */
export function listMentioned({ mention }: RawContent): string[] {
  const uids: unknown[] = Array.isArray(mention?.uids) ? mention.uids.slice(0, MENTIONS_LIMIT_COUNT) : [];
  const isUid = (uid: unknown): uid is string =>
    typeof uid === "string" && uid.length <= NAME_LIMIT_CHARS && uid !== "" && uid !== EVERYBODY;
  return [...uids.filter(isUid), ...(mention?.all ? [EVERYBODY] : [])];
}

/** Returns the valid ranges of a content. A member may have made them up, and a hook may have changed the text. */
export function readRanges(text: string, content: RawContent): Mention[] {
  const ranges: unknown = content.mention?.ranges;
  if (!Array.isArray(ranges)) {
    return [];
  }
  const uids = listMentioned(content);
  const mentions: Mention[] = [];
  for (const range of ranges.slice(0, MENTIONS_LIMIT_COUNT)) {
    const { uid = EVERYBODY, offset, length } = range ?? {};
    const mention = { uid, offset, length };
    if (uids.includes(uid) && coversName(text, mention) && !mentions.some((each) => overlaps(each, mention))) {
      mentions.push(mention);
    }
  }
  return mentions;
}

/** Whether a span is an "@" with a whole name on one line. */
export function coversName(text: string, span: Span): boolean {
  const { offset, length } = span;
  if (!Number.isInteger(offset) || !Number.isInteger(length) || length < 2 || length > NAME_LIMIT_CHARS + 1) {
    return false;
  }
  const end = findEnd(span);
  const isInside = text[offset] === "@" && end <= text.length;
  return isInside && !/[\n\r]|[\ud800-\udbff]$/.test(text.slice(offset, end)) && !continuesWord(text, end);
}

/** Whether a word goes on at a position. A script without spaces may begin a new one anywhere. */
function continuesWord(text: string, position: number): boolean {
  const next = WORD_START.exec(text.slice(position, position + 3))?.[0];
  return next !== undefined && !UNSPACED_LETTER.test(text[position - 1] + next);
}

/** nameOf: the name that a user is shown with. A user also goes by their uid. */
export function indexNames(uids: Iterable<string>, nameOf: (uid: string) => string): Names {
  const names = new Map<string, string[]>();
  for (const uid of new Set(uids)) {
    const own = [nameOf(uid), ...(uid === EVERYBODY ? ["all", "所有人"] : [uid])];
    for (const name of new Set(own.map((each) => each.toLowerCase()))) {
      names.set(name, [...(names.get(name) ?? []), uid]);
    }
  }
  return names;
}

/** Returns each "@" with the longest name that follows it, outside addresses, and all users of that name. */
function findNames(text: string, names: Names): (Span & { uids: readonly string[] })[] {
  const lengths = [...new Set([...names.keys()].map((name) => name.length + 1))].sort((a, b) => b - a);
  const addresses = findAddresses(text);
  const sign = new RegExp(MENTION_SIGN, "gu");
  const found = [];
  for (let count = 0; count < SIGNS_LIMIT_COUNT && found.length < MENTIONS_LIMIT_COUNT; count++) {
    const offset = sign.exec(text)?.index;
    if (offset === undefined) {
      break;
    }
    const findUids = (length: number) => names.get(text.slice(offset + 1, offset + length).toLowerCase());
    const length = lengths.find((each) => findUids(each) && coversName(text, { offset, length: each }));
    if (length && !addresses.some((each) => overlaps(each, { offset, length }))) {
      found.push({ offset, length, uids: findUids(length) ?? [] });
      sign.lastIndex = offset + length;
    }
  }
  return found;
}

/** Returns the mentions of a message without ranges. names: those of the users whom it alerts. */
export function matchNames(text: string, names: Names): Mention[] {
  const usesCounts = new Map<readonly string[], number>();
  return findNames(text, names).map(({ offset, length, uids }) => {
    // Users of one name take turns, so that an edit keeps all of them.
    const usesCount = usesCounts.get(uids) ?? 0;
    usesCounts.set(uids, usesCount + 1);
    return { offset, length, uid: uids[usesCount % uids.length] as string };
  });
}

/** Returns the mentions that a writer has typed without picking them. A name that leaves a doubt alerts no user. */
export function matchTypedNames(text: string, names: Names): Mention[] {
  return findNames(text, names).flatMap(({ offset, length, uids: [uid, namesake] }) => {
    // "@王伟明" may be another person than 王伟.
    const mayGoOn = [-1, 0].every((step) => UNSPACED_LETTER.test(text[offset + length + step] ?? ""));
    return uid && !namesake && (!mayGoOn || uid === EVERYBODY) ? [{ offset, length, uid }] : [];
  });
}

/** Returns the field `mention` of a content. */
export function toMentionField(mentions: readonly Mention[]): object | undefined {
  const sorted = mentions.toSorted((a, b) => a.offset - b.offset).slice(0, MENTIONS_LIMIT_COUNT);
  const uids = new Set(sorted.map((each) => each.uid));
  const hasAll = uids.delete(EVERYBODY);
  const ranges = sorted.map(({ uid, offset, length }) => ({ ...(uid !== EVERYBODY && { uid }), offset, length }));
  return ranges.length > 0
    ? { ...(hasAll && { all: 1 }), ...(uids.size > 0 && { uids: [...uids] }), ranges }
    : undefined;
}
