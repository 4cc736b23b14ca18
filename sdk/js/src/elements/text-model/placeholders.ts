/**
 * Placeholders for the mentions and formulas in Markdown, whose parser moves the text away from their places. They keep a
 * name such as "__ann__" from being read as syntax. Each is a number between two NULs, which CommonMark allows in no text.
 */
import type { Mention } from "./mentions.js";
import { overlaps, type Part, replaceSpans, type Span } from "./parts.js";

export class Placeholders {
  /** The text with a placeholder for each mention and formula. */
  readonly text: string;
  #originals = new Map<string, { uid: string | undefined; written: string }>();

  constructor(text: string, mentions: readonly Mention[], formulas: readonly Span[]) {
    const apart = formulas.filter((formula) => !mentions.some((each) => overlaps(each, formula)));
    const spans: (Span & { uid?: string })[] = [...mentions, ...apart];
    const pieces = replaceSpans(text.replaceAll("\0", "\ufffd"), spans, (written, { uid }) => {
      const placeholder = `\0${this.#originals.size}\0`;
      this.#originals.set(placeholder, { uid, written });
      return placeholder;
    });
    this.text = pieces.join("");
  }

  findPart(placeholder: string): Part {
    const { uid, written = "" } = this.#originals.get(placeholder) ?? {};
    return uid === undefined ? written : { kind: "mention", uid, parts: [written] };
  }

  /** Returns a piece of the text as it was written, for code and addresses. */
  restore(piece: string): string {
    return piece.replace(/\0\d+\0/g, (placeholder) => this.#originals.get(placeholder)?.written ?? "");
  }
}
