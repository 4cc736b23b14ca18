/** The DOM for the parts of a text. Other users write them, so they only ever become text and links with safe schemes. */
import type { Message } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { drawIconButton, EXTERNAL_LINK } from "../controls.js";
import { type Child, h, type VNode } from "../dom.js";
import { toLine, UNSPACED_LETTER } from "../text-model/characters.js";
import { checkLink } from "../text-model/links.js";
import { findDirection, type Group, type Part, toPlainText } from "../text-model/parts.js";
import { findClipboard } from "../windows.js";

const INLINE_TAGS = { emphasis: "em", strong: "strong", struck: "s" };
const BLOCK_TAGS = { paragraph: "p", quote: "blockquote" };
/** The chat's name is a heading of level 2. */
const FIRST_HEADING_LEVEL = 3;
const LAST_HEADING_LEVEL = 6;
/** A cell's lines break only beyond this width. A wider table scrolls. */
const CELL_WIDTH_EM = 8;
const NARROW_CELL_WIDTH_EM = 3;
/** A shorter text with spaces may have one word a line. */
const LONG_CELL_CHARS = 40;

/** isFolded: the text goes on after the last part. message: its links to private files get their keys. */
export function drawParts(context: Context, parts: readonly Part[], isFolded: boolean, message?: Message): Child[] {
  const toTarget = (href: string) =>
    message ? context.client.chat(message.channelId, message.channelType).keyed.toLink(message, href) : href;
  return new TextDrawing(context, isFolded ? findLastGroup(parts) : undefined, toTarget).drawAll(parts);
}

/** Returns the innermost group at the end of a text. */
function findLastGroup(parts: readonly Part[]): Group | undefined {
  const last = parts.at(-1);
  return typeof last === "object" ? (findLastGroup(last.parts) ?? last) : undefined;
}

/** Browsers narrow a column to its longest word, which in Chinese is one character. */
function findMinWidth(cell: string): string {
  const widthEm =
    cell.length >= LONG_CELL_CHARS ? CELL_WIDTH_EM : [...cell].filter((each) => UNSPACED_LETTER.test(each)).length;
  return `${Math.min(Math.max(widthEm, NARROW_CELL_WIDTH_EM), CELL_WIDTH_EM)}em`;
}

/** The bubble would clip the digits of a number that is wider than its list's indentation. */
function findIndent({ start = 0, parts }: Group & { kind: "list" }): string {
  const numbers = (parts as (Group & { kind: "item" })[]).map((item) => item.number ?? 0);
  const digitsCount = `${Math.max(10, start && start + parts.length - 1, ...numbers)}`.length;
  return `${0.3 + 0.7 * digitsCount}em`;
}

class TextDrawing {
  #context: Context;
  /** The group in which the text is folded. */
  #cutGroup: Group | undefined;
  /** The written levels of the headings above the present place. The drawn levels skip none, for screen readers. */
  #outline: number[] = [];
  #toTarget: (href: string) => string;

  constructor(context: Context, cutGroup: Group | undefined, toTarget: (href: string) => string) {
    this.#context = context;
    this.#cutGroup = cutGroup;
    this.#toTarget = toTarget;
  }

  drawAll(parts: readonly Part[]): Child[] {
    return parts.map((part) => (typeof part === "string" ? part : this.#draw(part)));
  }

  #draw(part: Group): VNode {
    const { parts } = part;
    switch (part.kind) {
      case "emphasis":
      case "strong":
      case "struck":
        return h(INLINE_TAGS[part.kind], {}, ...this.drawAll(parts));
      case "mention":
        return h("b.mention", { dir: "auto" }, toPlainText(parts));
      case "code":
        return h("code", { dir: "auto" }, toPlainText(parts));
      case "link":
        return this.#drawLink(part.address, parts);
      case "paragraph":
      case "quote":
        return h(BLOCK_TAGS[part.kind], { dir: findDirection(parts) }, ...this.drawAll(parts));
      case "heading":
        return this.#drawHeading(part.level, parts);
      case "list": {
        const props = { start: part.start, dir: findDirection(parts), style: { paddingInlineStart: findIndent(part) } };
        return h(part.start === undefined ? "ul" : "ol", props, ...this.drawAll(parts));
      }
      case "item":
        return h("li", { value: part.number }, ...this.drawAll(parts));
      case "codeBlock":
        return this.#drawCode(part.language, toPlainText(parts), part === this.#cutGroup);
      case "table":
        return this.#drawTable(parts as Group[]);
      default:
        return h("hr");
    }
  }

  #drawLink(address: string, parts: readonly Part[]): VNode {
    const label = toPlainText(parts).trim() ? parts : [toLine(address)];
    const link = checkLink(address, toPlainText(label));
    // A link that is still being written has the same element, so that a selection in it stays.
    return h(
      "a",
      link ? { href: this.#toTarget(link.href), ...EXTERNAL_LINK } : {},
      h("bdi", {}, ...this.drawAll(label)),
      link?.host && h("bdi.host", { dir: "ltr" }, ` (${link.host})`),
    );
  }

  #drawHeading(level: number, parts: readonly Part[]): VNode {
    this.#outline = [...this.#outline.filter((each) => each < level), level];
    const drawnLevel = Math.min(FIRST_HEADING_LEVEL + this.#outline.length - 1, LAST_HEADING_LEVEL);
    const tag = parts.length > 0 ? `h${drawnLevel}` : "p";
    return h(`${tag}.headline.level-${level}`, { dir: findDirection(parts) }, ...this.drawAll(parts));
  }

  #drawCode(language: string, code: string, isCut: boolean): VNode {
    const { host, words, notices } = this.#context;
    const clipboard = findClipboard(host);
    const copy = () => clipboard?.writeText(code).then(() => notices.confirm("copied"));
    // The user would not notice that they have copied only half of a program.
    const button =
      clipboard && !isCut && drawIconButton("copy", words.get("copyCode"), { onclick: () => notices.attempt(copy) });
    return h(
      "div.code",
      { dir: "ltr" },
      h("div.code-bar", {}, h("span.clipped", {}, toLine(language)), button),
      h("pre", { tabindex: 0 }, h("code", {}, code)),
    );
  }

  #drawTable(rows: readonly Group[]): VNode {
    const [header, ...body] = rows.map((row, index) => {
      const cells = row.parts as (Group & { kind: "cell" })[];
      const drawn = cells.map(({ alignment, parts }) => {
        const tag = index === 0 && parts.length > 0 ? "th" : "td";
        const style = { minWidth: findMinWidth(toPlainText(parts)) };
        return h(tag, { class: alignment && `align-${alignment}`, style }, ...this.drawAll(parts));
      });
      return h("tr", {}, ...drawn);
    });
    const table = h("table", {}, h("thead", {}, header), h("tbody", {}, ...body));
    return h("div.table", { tabindex: 0, dir: findDirection(rows) }, table);
  }
}
