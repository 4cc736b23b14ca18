/** Characters as a reader sees them: whole emoji, scripts and directions. */

const LINE_LIMIT_CHARS = 200;
/** The longest emoji has 15 code units. */
const LETTER_LIMIT_CHARS = 32;
const DIRECTION_CONTROLS = /[\u202a-\u202e\u2066-\u2069]/g;

export const RIGHT_TO_LEFT = /[\u0590-\u08ff\ufb1d-\ufdff\ufe70-\ufefc]/;
/** A letter of a script that puts no space between a word and a name or an address. */
export const UNSPACED_LETTER = /[\p{sc=Han}\p{sc=Hiragana}\p{sc=Katakana}\p{sc=Hangul}\p{sc=Thai}ー]/u;
export const WIDE_PUNCTUATION = /[\u3001-\u303f\uff01-\uff0f\uff1a-\uff20\uff3b-\uff40\uff5b-\uff65]/;

let segmenter: Intl.Segmenter | undefined;

function findCharacter(text: string, index: number): Intl.SegmentData | undefined {
  segmenter ??= new Intl.Segmenter();
  return segmenter.segment(text).containing(index);
}

/** Returns at most this many code units of a text, and never a part of an emoji or a letter without its accent. */
export function cutText(text: string, limitChars: number): string {
  if (text.length <= limitChars) {
    return text;
  }
  const end = findCharacter(text.slice(0, limitChars + 2), limitChars)?.index;
  // One letter may have any number of accents.
  return end ? text.slice(0, end) : text.slice(0, limitChars).replace(/[\ud800-\udbff]$/, "");
}

export function takeFirstCharacter(text: string): string {
  return findCharacter(cutText(text, LETTER_LIMIT_CHARS), 0)?.segment ?? "";
}

/** Shortens a user's text for one line, without the characters that could show "gpj.exe" as "exe.jpg". */
export function toLine(text: string): string {
  return cutText(text, LINE_LIMIT_CHARS).replace(DIRECTION_CONTROLS, "");
}

/** Keeps a right-to-left text from reordering the words around it. */
export function isolate(text: string): string {
  return RIGHT_TO_LEFT.test(text) ? `\u2068${text}\u2069` : text;
}

/** Returns the number of code units with which both texts begin. */
export function countCommonStart(one: string, other: string): number {
  if (other.startsWith(one)) {
    return one.length;
  }
  let count = 0;
  while (one[count] === other[count]) {
    count++;
  }
  return count;
}
