/** The parts of a text: words, links, mentions and formatting. Bubbles and previews are drawn from them. */
import { isolate, RIGHT_TO_LEFT, toLine } from "./characters.js";

export type Alignment = "left" | "center" | "right" | undefined;
export type Direction = "ltr" | "rtl";

type Details =
  | { kind: "emphasis" | "strong" | "struck" | "code" }
  | { kind: "mention"; uid: string }
  /** The address is unchecked. `checkLink` decides whether it is offered. */
  | { kind: "link"; address: string }
  | { kind: "paragraph" | "quote" | "rule" | "table" | "row" }
  /** Without a number, an item of a numbered list counts on from the one before. */
  | { kind: "item"; number: number | undefined }
  | { kind: "heading"; level: number }
  /** Only a numbered list has a start. */
  | { kind: "list"; start: number | undefined }
  | { kind: "codeBlock"; language: string }
  | { kind: "cell"; alignment: Alignment };

export type Group = Details & { parts: Part[] };
export type Part = string | Group;

/** A stretch of a text, in UTF-16 code units. */
export interface Span {
  readonly offset: number;
  readonly length: number;
}

const INLINE_KINDS = ["emphasis", "strong", "struck", "code", "mention", "link"];
/** These are in the script of their subject, and not in that of the sentence. */
const FOREIGN_KINDS = ["mention", "link", "code", "codeBlock"];
/** Names that are only words, because they alert no user or their profiles have not loaded. */
const LEADING_NAMES = /^\s*(?:@\S+\s+){1,100}/;

export function findEnd({ offset, length }: Span): number {
  return offset + length;
}

export function overlaps(one: Span, other: Span): boolean {
  return one.offset < findEnd(other) && other.offset < findEnd(one);
}

/** Splits a text at spans that don't overlap, and puts a value in the place of each. */
export function replaceSpans<Each extends Span, Value>(
  text: string,
  spans: readonly Each[],
  replace: (written: string, span: Each) => Value,
): (string | Value)[] {
  let position = 0;
  const pieces = spans
    .toSorted((a, b) => a.offset - b.offset)
    .flatMap((span) => {
      const before = text.slice(position, span.offset);
      position = findEnd(span);
      return [before, replace(text.slice(span.offset, position), span)];
    });
  return [...pieces, text.slice(position)].filter((each) => each !== "");
}

/** Returns the words without their formatting. A space follows each block. */
export function toPlainText(parts: readonly Part[]): string {
  const toText = (part: Group) => toPlainText(part.parts) + (INLINE_KINDS.includes(part.kind) ? "" : " ");
  return parts.map((part) => (typeof part === "string" ? part : toText(part))).join("");
}

/** Returns the direction of the sentence's first letter. Mentions, links and code don't count. */
export function findDirection(parts: readonly Part[]): Direction | undefined {
  for (const part of parts) {
    const direction =
      typeof part === "string"
        ? findOwnDirection(part.replace(LEADING_NAMES, ""))
        : !FOREIGN_KINDS.includes(part.kind) && findDirection(part.parts);
    if (direction) {
      return direction;
    }
  }
  return undefined;
}

function findOwnDirection(text: string): Direction | undefined {
  const letter = /\p{L}/u.exec(text)?.[0];
  return letter === undefined ? undefined : RIGHT_TO_LEFT.test(letter) ? "rtl" : "ltr";
}

/** Returns the beginning of a text as one line without markup, which keeps its direction wherever it is shown. */
export function toSummary(parts: readonly Part[]): string {
  const line = toLine(toPlainText(parts).trim().replace(/\s+/g, " "));
  if (!RIGHT_TO_LEFT.test(line)) {
    return line;
  }
  const direction = findDirection(parts);
  if (direction === findOwnDirection(line) || !direction) {
    return isolate(line);
  }
  // The invisible mark comes before the leading mention, so it decides the direction.
  return isolate((direction === "rtl" ? "\u200f" : "\u200e") + line);
}
