/** Markdown's blocks: quotes, lists, headings, code, tables and paragraphs. The parser reads each line once. */
import { type Definition, Definitions } from "./definitions.js";
import { Line } from "./line.js";
import { decodeEscapes } from "./link-syntax.js";
import type { Alignment, Group, Part } from "./parts.js";
import type { Placeholders } from "./placeholders.js";
import { guessAlignments, readAlignments, splitRow } from "./tables.js";

/** Of quotes and lists in each other. Deeper markers stay text. */
const DEPTH_LIMIT_COUNT = 8;
const CODE_INDENT_COLUMNS = 4;

const HEADING = /^#{1,6}(?=[ \t]|$)/;
const UNDERLINE = /^(?:=+|-+)[ \t]*$/;
const FENCE = /^(?:`{3,}(?=[^`]*$)|~{3,})/;
const ITEM = /^(?:[-+*]|(\d{1,9})[.)])(?=[ \t]|$)/;

/** An open quote or item of a list. */
interface Container {
  parts: Part[];
  /** Only for an item: the indentation of its content. */
  indentColumns?: number;
}

/** The open block that takes the next lines. */
type Leaf =
  | { kind: "paragraph" | "indented"; lines: string[] }
  | { kind: "fenced"; lines: string[]; fence: string; indentColumns: number; language: string }
  | { kind: "table"; rows: Part[]; alignments: Alignment[] };

/** The paragraphs, headings and cells of its result each have one part: their text, which is not parsed yet. */
export class BlockParser {
  readonly definitions: Definitions;
  /** The empty paragraphs that stand where definitions were, in case those must be shown. */
  readonly definitionBlocks: { block: Group; siblings: Part[]; taken: Definition[] }[] = [];
  /** Of all blocks and cells so far. */
  blocksCount = 0;
  /** The paragraph, heading or cell that more text would continue. */
  openBlock: Group | undefined;
  #placeholders: Placeholders;
  #root: Part[] = [];
  #containers: Container[] = [];
  #leaf: Leaf | undefined;
  /** The latest marker of each list. One with another last character begins a new list. */
  #listMarkers = new Map<Part | undefined, string>();

  constructor(placeholders: Placeholders) {
    this.#placeholders = placeholders;
    this.definitions = new Definitions(placeholders);
  }

  addLine(text: string): void {
    const line = new Line(text);
    const unmatched = this.#containers.findIndex((each) => !this.#takePrefix(each, line));
    let depth = unmatched < 0 ? this.#containers.length : unmatched;
    this.openBlock = undefined;
    if (unmatched < 0 && this.#continueCode(line)) {
      return;
    }
    while (line.indentColumns < CODE_INDENT_COLUMNS) {
      if (this.#convertParagraph(line, depth) || this.#startLeaf(line, depth)) {
        return;
      }
      if (depth >= DEPTH_LIMIT_COUNT || !this.#startContainer(line, depth)) {
        break;
      }
      depth++;
    }
    this.#addText(line, depth);
  }

  /** Returns the blocks. isUnfinished: more text may follow, so a last line that begins with "|" is a table already. */
  finish(isUnfinished: boolean): Part[] {
    const header = this.#findParagraph(this.#containers.length)?.at(-1);
    if (isUnfinished && header?.startsWith("|")) {
      this.#startTable(guessAlignments(header));
    }
    const isInParagraph = this.#leaf?.kind === "paragraph";
    const siblings = this.#siblings;
    this.#close(0);
    if (isInParagraph) {
      this.openBlock = siblings.at(-1) as Group | undefined;
    }
    return this.#root;
  }

  /** Takes the marker or the indentation with which a line stays in a container, and returns whether it has that. */
  #takePrefix(container: Container, line: Line): boolean {
    const { indentColumns, parts } = container;
    if (indentColumns === undefined) {
      return takeQuoteMarker(line);
    }
    const isEmpty = parts.length === 0 && !this.#leaf && container === this.#containers.at(-1);
    const isInside = line.content ? line.indentColumns >= indentColumns : !isEmpty;
    if (isInside) {
      line.takeIndent(indentColumns);
    }
    return isInside;
  }

  #continueCode(line: Line): boolean {
    const leaf = this.#leaf;
    const isIndented = line.indentColumns >= CODE_INDENT_COLUMNS;
    if (leaf?.kind === "fenced" && !isIndented && closesFence(line.content, leaf.fence)) {
      this.#close(this.#containers.length);
    } else if (leaf?.kind === "fenced" || (leaf?.kind === "indented" && (isIndented || !line.content))) {
      line.takeIndent(leaf.kind === "fenced" ? leaf.indentColumns : CODE_INDENT_COLUMNS);
      leaf.lines.push(line.rest);
    } else {
      return false;
    }
    return true;
  }

  /** Returns the lines of the open paragraph, if a line at this depth is in the same container. */
  #findParagraph(depth: number): string[] | undefined {
    return this.#leaf?.kind === "paragraph" && depth === this.#containers.length ? this.#leaf.lines : undefined;
  }

  /** Handles a line that makes a heading or a table of the lines above it. */
  #convertParagraph({ content }: Line, depth: number): boolean {
    const lines = this.#findParagraph(depth);
    if (!lines) {
      return false;
    }
    if (UNDERLINE.test(content)) {
      const text = this.#takeDefinitions(lines.splice(0));
      this.#close(depth);
      if (text) {
        this.#add({ kind: "heading", level: content.startsWith("=") ? 1 : 2, parts: [text] });
      }
      return text !== "";
    }
    const alignments = readAlignments(lines.at(-1) ?? "", content, this.#placeholders);
    if (alignments) {
      this.#startTable(alignments);
    }
    return alignments !== undefined;
  }

  /** Begins a table whose header is the last line of the open paragraph. */
  #startTable(alignments: Alignment[]): void {
    const depth = this.#containers.length;
    const header = this.#findParagraph(depth)?.pop() ?? "";
    const rows: Part[] = [];
    this.#close(depth);
    this.#add({ kind: "table", parts: rows });
    this.#leaf = { kind: "table", rows, alignments };
    rows.push(this.#createRow(header, alignments));
  }

  #createRow(text: string, alignments: Alignment[]): Group {
    const texts = splitRow(text, alignments.length, this.#placeholders);
    const parts = alignments.map(
      (alignment, index): Group => ({ kind: "cell", alignment, parts: [texts[index] ?? ""] }),
    );
    this.blocksCount += parts.length + 1;
    this.openBlock = parts[texts.length - 1];
    return { kind: "row", parts };
  }

  #startLeaf({ content, indentColumns }: Line, depth: number): boolean {
    const [hashes] = HEADING.exec(content) ?? [];
    const [fence] = FENCE.exec(content) ?? [];
    if (!hashes && !fence && !isRule(content)) {
      return false;
    }
    this.#close(depth);
    if (hashes) {
      const text = content
        .slice(hashes.length)
        .trimEnd()
        .replace(/[ \t]#+$/, "")
        .trim();
      this.openBlock = this.#add({ kind: "heading", level: hashes.length, parts: [text] });
    } else if (fence) {
      const [language = ""] = content.slice(fence.length).trim().split(/\s/, 1);
      this.#leaf = { kind: "fenced", lines: [], fence, indentColumns, language: decodeEscapes(language) };
    } else {
      this.#add({ kind: "rule", parts: [] });
    }
    return true;
  }

  #startContainer(line: Line, depth: number): boolean {
    if (takeQuoteMarker(line)) {
      this.#close(depth);
      this.#containers.push({ parts: this.#add({ kind: "quote", parts: [] }).parts });
      return true;
    }
    const [marker, digits] = ITEM.exec(line.content) ?? [];
    const start = digits === undefined ? undefined : Number(digits);
    // A sentence may have a line that begins with "2024." or is only a dash.
    if (!marker || (this.#findParagraph(depth) && ((start ?? 1) !== 1 || line.content.trimEnd() === marker))) {
      return false;
    }
    const markerColumns = line.takeMarker(marker.length);
    const gapColumns = line.content && line.indentColumns <= CODE_INDENT_COLUMNS ? line.indentColumns : 1;
    const parts: Part[] = [];
    line.takeIndent(gapColumns);
    this.#close(depth);
    this.#addItem(marker, start, parts);
    this.#containers.push({ parts, indentColumns: markerColumns + gapColumns });
    this.blocksCount++;
    return true;
  }

  /** CommonMark would renumber a countdown or a list of years. Here only a repeated number, as in "1. 1. 1.", counts on. */
  #addItem(marker: string, start: number | undefined, parts: Part[]): void {
    const last = this.#siblings.at(-1);
    const previous = this.#listMarkers.get(last);
    const list = previous?.endsWith(marker.slice(-1)) ? (last as Group) : this.#add({ kind: "list", start, parts: [] });
    list.parts.push({ kind: "item", number: marker === previous ? undefined : start, parts });
    this.#listMarkers.set(list, marker);
  }

  #addText(line: Line, depth: number): void {
    const leaf = this.#leaf;
    if (!line.content) {
      this.#close(depth);
    } else if (leaf?.kind === "paragraph") {
      // A paragraph goes on even in a line without the markers of its containers.
      leaf.lines.push(line.content);
    } else if (line.indentColumns >= CODE_INDENT_COLUMNS) {
      this.#close(depth);
      line.takeIndent(CODE_INDENT_COLUMNS);
      this.#leaf = { kind: "indented", lines: [line.rest] };
    } else if (leaf?.kind === "table" && depth === this.#containers.length) {
      leaf.rows.push(this.#createRow(line.content, leaf.alignments));
    } else {
      this.#close(depth);
      this.#leaf = { kind: "paragraph", lines: [line.content] };
    }
  }

  /** Ends the open leaf, and all containers below this depth. */
  #close(depth: number): void {
    const leaf = this.#leaf;
    if (leaf?.kind === "paragraph") {
      const text = this.#takeDefinitions(leaf.lines);
      if (text) {
        this.#add({ kind: "paragraph", parts: [text] });
      }
    } else if (leaf?.kind === "fenced") {
      this.#add({ kind: "codeBlock", language: leaf.language, parts: [leaf.lines.join("\n")] });
    } else if (leaf?.kind === "indented") {
      const lines = leaf.lines.slice(0, leaf.lines.findLastIndex((each) => each.trim()) + 1);
      this.#add({ kind: "codeBlock", language: "", parts: [lines.join("\n")] });
    }
    this.#leaf = undefined;
    this.#containers.length = depth;
  }

  /** Returns the text of a paragraph after its definitions. */
  #takeDefinitions(lines: string[]): string {
    const { taken, rest } = this.definitions.take(lines.join("\n"));
    if (taken.length > 0) {
      this.definitionBlocks.push({
        block: this.#add({ kind: "paragraph", parts: [] }),
        siblings: this.#siblings,
        taken,
      });
    }
    return rest;
  }

  get #siblings(): Part[] {
    return this.#containers.at(-1)?.parts ?? this.#root;
  }

  #add(block: Group): Group {
    this.#siblings.push(block);
    this.blocksCount++;
    return block;
  }
}

function takeQuoteMarker(line: Line): boolean {
  const hasMarker = line.indentColumns < CODE_INDENT_COLUMNS && line.content.startsWith(">");
  if (hasMarker) {
    line.takeMarker(1);
    line.takeIndent(1);
  }
  return hasMarker;
}

function closesFence(content: string, fence: string): boolean {
  return content.startsWith(fence) && /^(?:`+|~+)[ \t]*$/.test(content);
}

function isRule(content: string): boolean {
  return /^[-*_][-*_ \t]*$/.test(content) && /^(?:-{3,}|\*{3,}|_{3,})$/.test(content.replace(/[ \t]/g, ""));
}
