/** How well a name matches the letters that a user has typed. A higher rank is better, and 0 is no match. */
import { UNSPACED_LETTER } from "./characters.js";
import { fold, splitWords } from "./matching.js";

const RANKS = { none: 0, inside: 1, uidStart: 2, wordStarts: 3, nameStart: 4, firstWords: 5, wholeName: 6 };
/** "obrien" finds "O'Brien". */
const JOINING_SIGNS = /['’.-]/g;

/** Returns the folded words of a query. A name may have no letter, as "???" has. */
export function splitQuery(query: string): string[] {
  const words = splitWords(query);
  return words.length > 0 ? words : [fold(query)];
}

/** wanted: the result of `splitQuery`. The name must contain all of these words, in any order. */
export function rankName(name: string, wanted: readonly string[]): number {
  const folded = fold(name);
  const plain = folded.replace(JOINING_SIGNS, "");
  if (!wanted.every((each) => folded.includes(each) || plain.includes(each))) {
    return RANKS.none;
  }
  const words = splitWords(name);
  const [letters, wantedLetters] = [words.join(""), wanted.join("")];
  if (letters === wantedLetters) {
    return RANKS.wholeName;
  }
  if (letters.startsWith(wantedLetters) || folded.startsWith(wantedLetters)) {
    return wanted.every((each, index) => each === words[index]) ? RANKS.firstWords : RANKS.nameStart;
  }
  return wanted.every((each) => words.some((word) => word.startsWith(each))) ? RANKS.wordStarts : RANKS.inside;
}

/**
 * Returns the function that ranks a user for the text after an "@".
 *
 * That text may already be the rest of the sentence, as in "@Ann?" or "@Ann look". So the name must contain its
 * punctuation too, and must begin with it if it has a space.
 */
export function createMentionRanker(typed: string): (name: string, uid: string) => number {
  // Phones type a curly apostrophe.
  const simplify = (text: string) => fold(text).replaceAll("’", "'");
  const toAccented = (text: string) => text.normalize().toLowerCase();
  const [query, accented, wanted] = [simplify(typed), toAccented(typed), splitQuery(typed)];
  const matches = (name: string) => (query.includes(" ") ? name.startsWith(query) : name.includes(query));
  return (name, uid) => {
    if (!typed) {
      return RANKS.nameStart;
    }
    const simple = simplify(name);
    const rank = matches(simple) || matches(simple.replace(JOINING_SIGNS, "")) ? rankName(name, wanted) : RANKS.none;
    // Of "Rene" and "René", the one that is spelled as typed comes first.
    const bonus = rank > 0 && toAccented(name).includes(accented) ? 0.5 : 0;
    return Math.max(rank + bonus, uid.toLowerCase().startsWith(query) ? RANKS.uidStart : RANKS.none);
  };
}

/** Whether the text after an "@" is only inside a word of the name. In a script without spaces, a word may begin there. */
export function isWeakMention(typed: string, name: string, uid: string): boolean {
  return !UNSPACED_LETTER.test(typed) && createMentionRanker(typed)(name, uid) < RANKS.uidStart;
}
