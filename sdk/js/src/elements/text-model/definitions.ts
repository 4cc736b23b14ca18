/**
 * Markdown's definitions of links, such as `[name]: https://example.com`.
 *
 * CommonMark hides all of them, but "[Ann]: yes" and "[1]: 维基百科" have the same form. So only those are hidden that
 * give a link its URL or path.
 */
import { decodeEscapes, matchDefinition, normalizeLabel } from "./link-syntax.js";
import type { Placeholders } from "./placeholders.js";

const URL_OR_PATH = /^(?:[a-z][a-z\d+.-]+:|\/)/i;

export interface Definition {
  readonly address: string;
  readonly written: string;
  isHidden?: boolean;
}

export class Definitions {
  #placeholders: Placeholders;
  /** The first one for each normalized label. */
  #byLabel = new Map<string, Definition>();

  constructor(placeholders: Placeholders) {
    this.#placeholders = placeholders;
  }

  /** Adds the definitions at the beginning of a paragraph, and returns them and the rest of it. */
  take(paragraph: string): { taken: Definition[]; rest: string } {
    const taken: Definition[] = [];
    let position = 0;
    for (;;) {
      const [written = "", label = "", enclosed, plain] =
        matchDefinition(paragraph, position, this.#placeholders) ?? [];
      const key = normalizeLabel(label);
      // "[^1]" is a footnote.
      if (!key || key.startsWith("^")) {
        return { taken, rest: paragraph.slice(position).trimEnd() };
      }
      const definition = { address: decodeEscapes(enclosed ?? plain ?? ""), written };
      taken.push(definition);
      this.#byLabel.set(key, this.#byLabel.get(key) ?? definition);
      position += written.length;
    }
  }

  /** Returns the address for a link with this label. */
  use(label: string): string | undefined {
    const definition = this.#byLabel.get(normalizeLabel(label));
    if (definition) {
      definition.isHidden = URL_OR_PATH.test(definition.address);
    }
    return definition?.address;
  }
}
