/** The parser of Markdown: CommonMark without HTML, and with tables and `~~`. Its time is linear in the text's length. */
import { BlockParser } from "./blocks.js";
import { parseInlines, type Shared } from "./inlines.js";
import type { Mention } from "./mentions.js";
import { type Group, type Part, toPlainText } from "./parts.js";
import { Placeholders } from "./placeholders.js";

/** Blank lines and those of code add no block, but take time too. */
const LINES_PER_BLOCK_COUNT = 5;
const INLINE_HOLDERS = ["paragraph", "heading", "cell"];
/** Syntax whose meaning depends on the next characters is at most this long. */
const UNDECIDED_LIMIT_CHARS = 1000;
/** A line that may still become a marker, a rule, a fence or the second row of a table. */
const UNDECIDED_LINE = /^(?:[\s#>*+=_`~|:-]|\d{1,3}[.)]\s)*(?:\d{1,3}[.)]?)?$/;
/** Signs of emphasis or code, and the beginning of a picture, an escape or an address in angle brackets. */
const UNDECIDED_END = /(?:[*_~`\\]{1,8}|(?<!\S)!|&#?\w{0,7}|<(?:[a-z]{0,6}|(?:https?|mailto):[^\s<>]*))$/;

export interface MarkdownOptions {
  mentions: readonly Mention[];
  /** More text may follow. Open syntax is then shown as if it were closed, or held back, so that nothing flickers. */
  isUnfinished: boolean;
  /** The unfinished text will never go on, so no word is held back. */
  isBrokenOff?: boolean;
  /** Of blocks, and again of signs within them. The text beyond stays as it is written. */
  limitCount: number;
}

export interface Markdown {
  parts: Part[];
  /** The text has reached the limit of its syntax. */
  isLimited: boolean;
}

export function parseMarkdown(text: string, options: MarkdownOptions): Markdown {
  const { mentions, isUnfinished, isBrokenOff, limitCount } = options;
  const placeholders = new Placeholders(text, mentions, isUnfinished);
  const lines = placeholders.text.split(/\r\n?|\n/);
  const written = lines.pop() ?? "";
  const decided = isUnfinished ? removeUndecided(written) : written;
  const lastLine = isBrokenOff && /[\p{L}\p{N}]/u.test(written.slice(decided.length)) ? written : decided;
  if (lastLine) {
    lines.push(lastLine);
  }
  const parser = new BlockParser(placeholders);
  let readCount = 0;
  while (readCount < Math.min(lines.length, limitCount * LINES_PER_BLOCK_COUNT) && parser.blocksCount < limitCount) {
    parser.addLine(lines[readCount++] as string);
  }
  const blocks = parser.finish(isUnfinished);
  const shared: Shared = { definitions: parser.definitions, placeholders, signsLeftCount: limitCount };
  fillBlocks(blocks, shared, isUnfinished ? parser.openBlock : undefined);
  showDefinitions(parser, shared);
  const rest = placeholders.restore(lines.slice(readCount).join("\n"));
  return {
    parts: rest ? [...blocks, { kind: "paragraph", parts: [rest] }] : blocks,
    isLimited: rest !== "" || shared.signsLeftCount <= 0,
  };
}

function removeUndecided(line: string): string {
  const head = line.slice(0, -UNDECIDED_LIMIT_CHARS);
  const tail = line.slice(head.length);
  return !head && UNDECIDED_LINE.test(tail) ? "" : head + tail.replace(UNDECIDED_END, "");
}

/** Fills the paragraphs of definitions with those that are not hidden, and removes the empty ones. */
function showDefinitions({ definitionBlocks }: BlockParser, shared: Shared): void {
  // Otherwise the label of each would be a link to its own address.
  shared.definitions = undefined;
  for (const { block, siblings, taken } of definitionBlocks) {
    const shown = taken.filter((each) => !each.isHidden).map((each) => each.written);
    block.parts = parseInlines(shown.join("").trimEnd(), shared, false);
    if (shown.length === 0) {
      siblings.splice(siblings.indexOf(block), 1);
    }
  }
}

/** Parses the texts of the blocks. That comes last, because a link may use a definition further down. */
function fillBlocks(blocks: readonly Part[], shared: Shared, openBlock: Group | undefined): void {
  for (const block of blocks as Group[]) {
    if (INLINE_HOLDERS.includes(block.kind)) {
      block.parts = parseInlines(toPlainText(block.parts), shared, block === openBlock);
    } else if (block.kind === "codeBlock") {
      block.language = shared.placeholders.restore(block.language);
      block.parts = [shared.placeholders.restore(toPlainText(block.parts))];
    } else {
      fillBlocks(block.parts, shared, openBlock);
    }
  }
}
