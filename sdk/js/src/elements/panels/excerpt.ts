/** The line that shows a hit: its file's name, and its text around the first word of the query, with those words marked. */
import type { Message } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { type Child, h } from "../dom.js";
import { toLine } from "../text-model/characters.js";
import { parseMarkdown } from "../text-model/markdown.js";
import { fold, splitCharacters, splitMatches, toPattern } from "../text-model/matching.js";
import { isMarkdown } from "../text-model/message-text.js";
import { toPlainText } from "../text-model/parts.js";

/** The server's index ends here. */
const SEARCHED_LIMIT_CHARS = 32_768;
const SYNTAX_LIMIT_COUNT = 2_000;
const STEP_CHARS = 60;
const LEAD_LIMIT_COUNT = 20;
const NAME_LEAD_LIMIT_COUNT = 40;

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

/** Shortens what comes before the first match. isCut: the parts already lack the beginning of their text. */
function cutLead(parts: string[], limitCount: number, isCut = false): string[] {
  const lead = splitCharacters(parts[0] ?? "");
  if (parts.length === 1 || (!isCut && lead.length <= limitCount)) {
    return parts;
  }
  const kept = lead.slice(-limitCount).join("");
  // The line begins with a whole word, if the text has spaces.
  return [`…${kept.replace(/^\S*\s+(?=\S)/, "")}`, ...parts.slice(1)];
}

function findInText(context: Context, message: Message, query: string): string[] {
  const pattern = toPattern(query, "words");
  let parts = splitMatches(toLine(context.words.summarize(message)), pattern);
  const text = parts.length > 1 ? "" : toSearchedText(context, message);
  const start = findStart(text, pattern);
  if (start > 0) {
    parts = splitMatches(toLine(text.slice(start).trim()), pattern);
  }
  return cutLead(parts, LEAD_LIMIT_COUNT, start > 0);
}

function joinParts(first: string[], second: string[]): string[] {
  return [...first.slice(0, -1), `${first.at(-1)} · ${second[0]}`, ...second.slice(1)];
}

/** Returns the parts of a hit's line. Those at the odd positions are words of the query. */
export function findExcerpt(context: Context, message: Message, query: string): string[] {
  const name = toLine((message.file ?? message.image)?.name ?? "");
  if (!name) {
    return findInText(context, message, query);
  }
  // The server also finds the joined words of a name, as in "Invoice1041".
  const ofName = cutLead(splitMatches(name, toPattern(query, "parts")), NAME_LEAD_LIMIT_COUNT);
  if (!message.text) {
    return ofName;
  }
  const ofCaption = findInText(context, message, query);
  return ofName.length > 1 ? joinParts(ofName, ofCaption) : joinParts(ofCaption, ofName);
}

/** Draws the parts of a line, with a mark on those at the odd positions. */
export function drawMatches(parts: readonly string[]): Child[] {
  return parts.map((part, index) => (index % 2 ? h("mark", {}, part) : part));
}
