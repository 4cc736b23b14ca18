/**
 * Placeholders for the mentions in Markdown, whose parser moves the text away from their ranges. They also keep a name
 * such as "__ann__" from being read as syntax. Each is a number between two NULs, which CommonMark allows in no text.
 */
import type { Mention } from "./mentions.js";
import { type Part, replaceSpans } from "./parts.js";

export class Placeholders {
  /** The text with a placeholder for each mention. */
  readonly text: string;
  #mentions = new Map<string, { uid: string; written: string }>();

  constructor(text: string, mentions: readonly Mention[]) {
    const pieces = replaceSpans(text.replaceAll("\0", "\ufffd"), mentions, (written, { uid }) => {
      const placeholder = `\0${this.#mentions.size}\0`;
      this.#mentions.set(placeholder, { uid, written });
      return placeholder;
    });
    this.text = pieces.join("");
  }

  findMention(placeholder: string): Part {
    const mention = this.#mentions.get(placeholder);
    return mention ? { kind: "mention", uid: mention.uid, parts: [mention.written] } : "";
  }

  /** Returns a piece of the text as it was written, for code and addresses. */
  restore(piece: string): string {
    return piece.replace(/\0\d+\0/g, (placeholder) => this.#mentions.get(placeholder)?.written ?? "");
  }
}
