/** Markdown's syntax for the targets of links, and its escapes. Each pattern fails within a bounded distance. */
import { ADDRESS_LIMIT_CHARS } from "./links.js";

const LABEL_LIMIT_CHARS = 999;
/** HTML has over 2,000 names, whose table would be larger than the parser. Others stay as they are written. */
const ENTITIES = new Map(
  Object.entries({
    amp: "&",
    lt: "<",
    gt: ">",
    quot: '"',
    apos: "'",
    nbsp: "\u00a0",
    copy: "©",
    mdash: "—",
    ndash: "–",
  }),
);

/** A backslash before punctuation, or a character reference. */
export const ESCAPE = /\\[!-/:-@[-`{-~]|&(?:#\d{1,7}|#[xX][\da-fA-F]{1,6}|[a-z]{2,5});/;
const ESCAPES = new RegExp(ESCAPE, "g");

const MANY = `{0,${ADDRESS_LIMIT_CHARS}}`;
const GAP = String.raw`[ \t\n]{0,100}`;
const PLAIN = String.raw`\\[!-~]|\\(?![!-~])|[^\\() \t\n]`;
const nest = (inner: string) => String.raw`(?:${PLAIN}|\(${inner}${MANY}\))`;
const enclose = (open: string, close: string) => String.raw`${open}(?:\\[^]|[^\\${open}${close}])${MANY}${close}`;
const ADDRESS = String.raw`<((?:\\.|[^\\<>\n])${MANY})>|(?!<)(${nest(nest(nest(`(?:${PLAIN})`)))}{1,${ADDRESS_LIMIT_CHARS}})`;
const TITLE = String.raw`(?=[ \t\n])${GAP}(?:${enclose('"', '"')}|${enclose("'", "'")}|${enclose("\\(", "\\)")})`;
const LABEL = String.raw`\[((?:\\[^]|[^\\[\]]){0,${LABEL_LIMIT_CHARS}})\]`;

const INLINE_TARGET = new RegExp(String.raw`\(${GAP}(?:(?:${ADDRESS})(?:${TITLE})?${GAP})?\)`, "y");
const REFERENCE = new RegExp(LABEL, "y");
const DEFINITION = new RegExp(String.raw`${LABEL}:${GAP}(?:${ADDRESS})(?:${TITLE})?[ \t]*(?:\n|$)`, "y");

/** The addresses that lines such as `[name]: https://example.com` define, by their normalized label. */
export type Definitions = Map<string, string>;

export function matchAt(pattern: RegExp, text: string, position: number): RegExpExecArray | null {
  pattern.lastIndex = position;
  return pattern.exec(text);
}

export function decodeEscapes(text: string): string {
  return text.replace(ESCAPES, (written) => {
    if (written.startsWith("\\")) {
      return written.slice(1);
    }
    if (!written.startsWith("&#")) {
      return ENTITIES.get(written.slice(1, -1)) ?? written;
    }
    const code = Number(`0${written.slice(2, -1)}`);
    // Escaped line breaks would pass the limit of lines.
    const character = code > 0 && code <= 0x10ffff ? String.fromCodePoint(code) : "\ufffd";
    return character.replace(/[\n\r\u2028\u2029]/, " ").toWellFormed();
  });
}

function normalizeLabel(label: string): string {
  return label.trim().replace(/\s+/g, " ").toLowerCase().toUpperCase();
}

/** Reads the target of the link whose text is between these brackets. end: the position after the whole link. */
export function readTarget(
  text: string,
  [open, close]: [number, number],
  definitions: Definitions,
): { address: string; end: number } | undefined {
  const inline = matchAt(INLINE_TARGET, text, close + 1);
  if (inline) {
    return { address: decodeEscapes(inline[1] ?? inline[2] ?? ""), end: close + 1 + inline[0].length };
  }
  const [written = "", reference] = matchAt(REFERENCE, text, close + 1) ?? [];
  const label = reference || text.slice(open + 1, close);
  const address = label.length <= LABEL_LIMIT_CHARS ? definitions.get(normalizeLabel(label)) : undefined;
  return address === undefined ? undefined : { address, end: close + 1 + written.length };
}

/** Whether the rest of an unfinished text is the beginning of a target. */
export function isPendingTarget(rest: string): boolean {
  const completes = (ending: string) => matchAt(INLINE_TARGET, rest + ending, 0) !== null;
  return rest.startsWith("(") && rest.length <= ADDRESS_LIMIT_CHARS && [")", "))", '")', "')", ">)"].some(completes);
}

/** Adds the definitions at the beginning of a paragraph, and returns the rest of it. */
export function takeDefinitions(paragraph: string, definitions: Definitions): string {
  let position = 0;
  for (;;) {
    const [written = "", label = "", enclosed, plain] = matchAt(DEFINITION, paragraph, position) ?? [];
    const key = normalizeLabel(label);
    if (!key) {
      return paragraph.slice(position);
    }
    definitions.set(key, definitions.get(key) ?? decodeEscapes(enclosed ?? plain ?? ""));
    position += written.length;
  }
}
