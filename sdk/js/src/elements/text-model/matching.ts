/** Finds the words of a query in a text, whatever their case and accents. */
import { UNSPACED_LETTER } from "./characters.js";

const UNSPACED = UNSPACED_LETTER.source;
const SPACED = `(?:(?!${UNSPACED})[\\p{L}\\p{N}])`;
const WORD = new RegExp(`${UNSPACED}+|${SPACED}+|\\p{Extended_Pictographic}`, "gu");
const SPACED_WORD = new RegExp(`^${SPACED}`, "u");
/** Letters that Unicode does not decompose, but that the server's search takes for these. */
const PLAIN_LETTERS: Readonly<Record<string, string>> = {
  ı: "i",
  ł: "l",
  ø: "o",
  đ: "d",
  æ: "ae",
  œ: "oe",
  ß: "ss",
  ς: "σ",
};
const OTHER_LETTER = new RegExp(`[${Object.keys(PLAIN_LETTERS).join("")}]`, "g");

/** Removes the differences that don't matter to a search. */
export function fold(text: string): string {
  const lowered = text.normalize("NFKD").replace(/\p{M}/gu, "").normalize().toLowerCase();
  return lowered.replace(OTHER_LETTER, (letter) => PLAIN_LETTERS[letter] ?? letter);
}

/** Returns the folded words of a text. None has a character with a meaning in regular expressions. */
export function splitWords(text: string): string[] {
  return fold(text).match(WORD) ?? [];
}

/**
 * Returns the pattern of a query's words in a folded text.
 *
 * matches: with "words", a part of a word matches only in scripts without spaces.
 */
export function toPattern(query: string, matches: "words" | "parts"): RegExp {
  const words = splitWords(query).sort((a, b) => b.length - a.length);
  const isWhole = (word: string) => matches === "words" && SPACED_WORD.test(word);
  const sources = words.map((word) => (isWhole(word) ? `(?<!${SPACED})${word}(?!${SPACED})` : word));
  return new RegExp(sources.join("|") || "(?!)", "gu");
}

export function splitCharacters(text: string): string[] {
  return Array.from(new Intl.Segmenter().segment(text), (each) => each.segment);
}

/** Splits a line so that the matches are at the odd positions. */
export function splitMatches(line: string, pattern: RegExp): string[] {
  const characters = splitCharacters(line);
  const folded = characters.map(fold);
  // For each unit of the folded line, the character that it comes from.
  const origins = folded.flatMap((each, index) => Array<number>(each.length).fill(index));
  const parts: string[] = [];
  let end = 0;
  for (const { index, 0: word } of folded.join("").matchAll(pattern)) {
    const start = Math.max(origins[index] ?? 0, end);
    parts.push(characters.slice(end, start).join(""));
    end = (origins[index + word.length - 1] ?? 0) + 1;
    parts.push(characters.slice(start, end).join(""));
  }
  return [...parts, characters.slice(end).join("")];
}
