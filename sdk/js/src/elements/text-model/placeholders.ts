/**
 * Placeholders for the mentions and formulas in Markdown, whose parser moves the text away from their places. They keep a
 * name such as "__ann__" from being read as syntax. Each is a number between two NULs, which CommonMark allows in no text.
 */
import { findFormulas } from "./formulas.js";
import type { Mention } from "./mentions.js";
import { type Part, replaceSpans, type Span } from "./parts.js";

const PLACEHOLDER = /\0\d+\0/g;

export class Placeholders {
  /** The text with a placeholder for each mention and formula. */
  readonly text: string;
  #originals = new Map<string, { uid: string | undefined; written: string }>();

  /** isUnfinished: more text may follow, so a formula may still lack its closer. */
  constructor(text: string, mentions: readonly Mention[], isUnfinished: boolean) {
    this.text = this.replaceFormulas(this.#replace(text.replaceAll("\0", "\ufffd"), mentions), isUnfinished);
  }

  replaceFormulas(piece: string, isUnfinished: boolean): string {
    return this.#replace(piece, findFormulas(piece, isUnfinished));
  }

  findPart(placeholder: string): Part {
    const { uid, written = "" } = this.#originals.get(placeholder) ?? {};
    return uid === undefined ? written : { kind: "mention", uid, parts: [written] };
  }

  /** Returns a piece of the text as it was written, for code and addresses. */
  restore(piece: string): string {
    return piece.replace(PLACEHOLDER, (placeholder) => this.#originals.get(placeholder)?.written ?? "");
  }

  restoreFormulas(piece: string): string {
    return piece.replace(PLACEHOLDER, (placeholder) => {
      const part = this.findPart(placeholder);
      return typeof part === "string" ? part : placeholder;
    });
  }

  #replace(piece: string, spans: readonly (Span & { uid?: string })[]): string {
    const pieces = replaceSpans(piece, spans, (written, { uid }) => {
      const placeholder = `\0${this.#originals.size}\0`;
      this.#originals.set(placeholder, { uid, written });
      return placeholder;
    });
    return pieces.join("");
  }
}
