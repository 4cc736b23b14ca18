/** Markdown's syntax for the targets of links, and its escapes. Each pattern fails within a bounded distance. */
import { ADDRESS_LIMIT_CHARS } from "./links.js";
import type { Placeholders } from "./placeholders.js";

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

export function normalizeLabel(label: string): string {
  return label.trim().replace(/\s+/g, " ").toLowerCase().toUpperCase();
}

/** Reads the target of the link whose text is between these brackets. end: the position after the whole link. */
export function readTarget(
  text: string,
  [open, close]: [number, number],
  placeholders: Placeholders,
  findAddress: (label: string) => string | undefined,
): { address: string; end: number } | undefined {
  const inline = matchWritten(INLINE_TARGET, text, close + 1, placeholders);
  if (inline) {
    return { address: decodeEscapes(inline[1] ?? inline[2] ?? ""), end: close + 1 + inline[0].length };
  }
  const [written = "", reference] = matchAt(REFERENCE, text, close + 1) ?? [];
  const label = reference || text.slice(open + 1, close);
  const address = label.length <= LABEL_LIMIT_CHARS ? findAddress(label) : undefined;
  return address === undefined ? undefined : { address, end: close + 1 + written.length };
}

/** Whether the rest of an unfinished text is the beginning of a target. */
export function isPendingTarget(rest: string, placeholders: Placeholders): boolean {
  const completes = (ending: string) => matchWritten(INLINE_TARGET, rest + ending, 0, placeholders) !== null;
  return rest.startsWith("(") && rest.length <= ADDRESS_LIMIT_CHARS && [")", "))", '")', "')", ">)"].some(completes);
}

/** Its groups are the label, an address in angle brackets, and one without them. */
export function matchDefinition(text: string, position: number, placeholders: Placeholders): RegExpExecArray | null {
  return matchWritten(DEFINITION, text, position, placeholders);
}

/** Matches only what also matches as it was written, because the placeholder of several words looks like an address. */
function matchWritten(
  pattern: RegExp,
  text: string,
  position: number,
  placeholders: Placeholders,
): RegExpExecArray | null {
  const found = matchAt(pattern, text, position);
  const written = placeholders.restore(found?.[0] ?? "");
  return found && (written === found[0] || matchAt(pattern, written, 0)?.[0] === written) ? found : null;
}
