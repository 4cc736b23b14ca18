/** The line that shows a hit: the part of its text around the first word of the query, with those words marked. */
import type { Message } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { toLine, UNSPACED_LETTER } from "../text-model/characters.js";
import { parseMarkdown } from "../text-model/markdown.js";
import { isMarkdown } from "../text-model/message-text.js";
import { toPlainText } from "../text-model/parts.js";

/** The server's index ends here. */
const SEARCHED_LIMIT_CHARS = 32_768;
const SYNTAX_LIMIT_COUNT = 2_000;
const STEP_CHARS = 60;
const LEAD_LIMIT_COUNT = 20;
/** In these scripts any part of a text matches, and in the others only whole words. */
const UNSPACED = UNSPACED_LETTER.source;
const SPACED = `(?:(?!${UNSPACED})[\\p{L}\\p{N}])`;
const QUERY_WORD = new RegExp(`(${UNSPACED}+)|${SPACED}+`, "gu");

/** Case and accents don't matter to the search. */
function fold(text: string): string {
  return text.normalize("NFKD").replace(/\p{M}/gu, "").normalize().toLowerCase();
}

/** Returns the pattern of a query's words in a folded text. The words have only letters and digits. */
function toPattern(query: string): RegExp {
  const words = [...fold(query).matchAll(QUERY_WORD)].sort((a, b) => b[0].length - a[0].length);
  const sources = words.map(([word, unspaced]) => unspaced ?? `(?<!${SPACED})${word}(?!${SPACED})`);
  return new RegExp(sources.join("|") || "(?!)", "gu");
}

function splitCharacters(text: string): string[] {
  return Array.from(new Intl.Segmenter().segment(text), (each) => each.segment);
}

/** Splits a line so that the matches are at the odd positions. */
function splitMatches(line: string, pattern: RegExp): string[] {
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

/** Returns a position shortly before the first match; 0 if there is none. */
function findStart(text: string, pattern: RegExp): number {
  const foldedIndex = fold(text).search(pattern);
  let [start, foldedLength] = [0, 0];
  // Folding changes lengths, so the position in the text is found in steps.
  while (start < text.length) {
    foldedLength += fold(text.slice(start, start + STEP_CHARS)).length;
    if (foldedLength > foldedIndex) {
      break;
    }
    start += STEP_CHARS;
  }
  return Math.max(start - STEP_CHARS, 0);
}

/** Returns all that the server has searched, without markup. */
function toSearchedText({ host }: Context, message: Message): string {
  const text = message.text.slice(0, SEARCHED_LIMIT_CHARS);
  const options = { mentions: [], isUnfinished: false, limitCount: SYNTAX_LIMIT_COUNT };
  return (isMarkdown(message, host.markdown) ? toPlainText(parseMarkdown(text, options).parts) : text).replace(
    /\s+/g,
    " ",
  );
}

/** Returns the parts of a hit's line. Those at the odd positions are words of the query. */
export function findExcerpt(context: Context, message: Message, query: string): string[] {
  const pattern = toPattern(query);
  let parts = splitMatches(toLine(context.words.summarize(message)), pattern);
  const text = parts.length > 1 ? "" : toSearchedText(context, message);
  const start = findStart(text, pattern);
  if (start > 0) {
    parts = splitMatches(toLine(text.slice(start).trim()), pattern);
  }
  const lead = splitCharacters(parts[0] ?? "");
  if (parts.length > 1 && (start > 0 || lead.length > LEAD_LIMIT_COUNT)) {
    const kept = lead.slice(-LEAD_LIMIT_COUNT).join("");
    // The line begins with a whole word, if the text has spaces.
    parts[0] = `…${kept.replace(/^\S*\s+(?=\S)/, "")}`;
  }
  return parts;
}
