/** Markdown within a paragraph, a heading or a cell: code, links, mentions and emphasis. HTML stays text. */
import type { Definitions } from "./definitions.js";
import { createRun, pairRuns, type Token } from "./emphasis.js";
import { decodeEscapes, ESCAPE, isPendingTarget, matchAt, readTarget } from "./link-syntax.js";
import { ADDRESS_START, addScheme, readAddress } from "./links.js";
import type { Part } from "./parts.js";
import type { Placeholders } from "./placeholders.js";

/** Finding the end of a bare address takes as long as this many other signs. */
const ADDRESS_COST_COUNT = 5;
/** A reference costs one sign for this much of its address, because a short text can repeat a long address many times. */
const REFERENCED_CHARS_PER_SIGN = 20;
const OPEN_BRACKETS_LIMIT_COUNT = 8;
/** An unfinished text shows as a link for at most this length after a "[", which may also be just a bracket. */
const PENDING_LABEL_LIMIT_CHARS = 200;

const SIGN = new RegExp(String.raw`${ESCAPE.source}|\\\n|\`+|\*+|_+|~+|!?\[|[\]<\0]|${ADDRESS_START}`, "g");
const AUTOLINK = /<(?:([a-z][a-z\d+.-]{1,31}:[^\s<>]*)|([\w.!#$%&'*+/=?^`{|}~-]+@[a-z\d][a-z\d.-]*))>/iy;

/** The state that all paragraphs of one text share. */
export interface Shared {
  definitions: Definitions | undefined;
  readonly placeholders: Placeholders;
  /** The number of signs that are still read as syntax. The text after them stays as it is written. */
  signsLeftCount: number;
}

interface Bracket {
  tokenIndex: number;
  /** The position of the "[". */
  offset: number;
  isImage: boolean;
  /** A link has ended after it, and no link can be inside another. */
  isSpent?: boolean;
}

/** isUnfinished: more text may follow, so open syntax is shown as if it were closed. */
export function parseInlines(text: string, shared: Shared, isUnfinished: boolean): Part[] {
  return new InlineParser(text, shared, isUnfinished).parse();
}

class InlineParser {
  #text: string;
  #shared: Shared;
  #isUnfinished: boolean;
  #position = 0;
  #tokens: Token[] = [];
  #brackets: Bracket[] = [];
  #hasOpenedUnderscore = false;
  /** The offsets of the runs of backticks by their length, the last first. A search from each would be quadratic. */
  #backticks: Map<number, number[]> | undefined;

  constructor(text: string, shared: Shared, isUnfinished: boolean) {
    this.#text = text;
    this.#shared = shared;
    this.#isUnfinished = isUnfinished;
  }

  parse(): Part[] {
    const text = this.#text;
    while (this.#shared.signsLeftCount > 0) {
      const found = matchAt(SIGN, text, this.#position);
      if (!found) {
        break;
      }
      this.#shared.signsLeftCount--;
      this.#tokens.push(text.slice(this.#position, found.index));
      this.#position = found.index + found[0].length;
      const token = this.#readToken(found[0], found.index);
      this.#tokens.push(token ?? found[0]);
    }
    this.#tokens.push(this.#shared.placeholders.restore(text.slice(this.#position)));
    const pending = this.#isUnfinished && this.#brackets.find((each) => this.#mayBeginLink(each));
    if (pending) {
      const parts = this.#takeLabel(pending, true);
      this.#tokens.push(parts.length > 0 ? { kind: "link", address: "", parts } : "");
    }
    return pairRuns(this.#tokens, this.#isUnfinished);
  }

  /** Whether the end of an unfinished text may be the label of a link. In "items[i", it is an index. */
  #mayBeginLink({ offset, isSpent }: Bracket): boolean {
    const text = this.#text;
    return !isSpent && text.length - offset <= PENDING_LABEL_LIMIT_CHARS && !/\w/.test(text.charAt(offset - 1));
  }

  /** Removes the tokens from a bracket on, and returns the parts after it. */
  #takeLabel({ tokenIndex }: Bracket, isUnfinished: boolean): Part[] {
    return removeLinks(pairRuns(this.#tokens.splice(tokenIndex).slice(1), isUnfinished));
  }

  /** Returns the token that begins with a sign, or nothing if the sign is only text. */
  #readToken(sign: string, offset: number): Token | undefined {
    switch (sign[0]) {
      case "\\":
      case "&":
        return sign === "\\\n" ? "\n" : decodeEscapes(sign);
      case "`":
        return this.#readCode(sign.length);
      case "*":
      case "_":
      case "~":
        return this.#readRun(sign, offset);
      case "!":
      case "[":
        this.#brackets = this.#brackets.slice(1 - OPEN_BRACKETS_LIMIT_COUNT);
        this.#brackets.push({ tokenIndex: this.#tokens.length, offset: this.#position - 1, isImage: sign === "![" });
        return undefined;
      case "]":
        return this.#closeBracket(offset);
      case "<":
        return this.#readAutolink(offset);
      case "\0":
        this.#position = this.#text.indexOf("\0", offset + 1) + 1 || this.#text.length;
        return this.#shared.placeholders.findPart(this.#text.slice(offset, this.#position));
      default:
        return this.#readBareAddress(offset);
    }
  }

  #readRun(sign: string, offset: number): Token | undefined {
    const run = createRun(this.#text, offset, this.#position);
    this.#hasOpenedUnderscore ||= run.sign === "_" && run.canOpen;
    // A single tilde means "about" or "to" far more often.
    return run.sign === "~" && sign !== "~~" ? undefined : run;
  }

  #readCode(length: number): Part | undefined {
    this.#backticks ??= indexBackticks(this.#text);
    const offsets = this.#backticks.get(length) ?? [];
    while ((offsets.at(-1) ?? Infinity) < this.#position) {
      offsets.pop();
    }
    if (offsets.length === 0 && !this.#isUnfinished) {
      return undefined;
    }
    const end = offsets.at(-1) ?? this.#text.length;
    const code = this.#shared.placeholders.restore(this.#text.slice(this.#position, end)).replaceAll("\n", " ");
    const isPadded = code.startsWith(" ") && code.endsWith(" ") && /[^ ]/.test(code);
    this.#position = end + length;
    return { kind: "code", parts: [isPadded ? code.slice(1, -1) : code] };
  }

  /** Returns the link that ends here. A picture is a link too, because loading it would tell its host of the reader. */
  #closeBracket(offset: number): Part | undefined {
    const bracket = this.#brackets.pop();
    if (!bracket || bracket.isSpent) {
      return undefined;
    }
    const { placeholders } = this.#shared;
    const target =
      readTarget(this.#text, [bracket.offset, offset], placeholders, (label) => this.#useDefinition(label)) ??
      this.#readPendingTarget(bracket);
    if (!target) {
      return undefined;
    }
    const parts = this.#takeLabel(bracket, false);
    this.#position = target.end;
    for (const outer of this.#brackets) {
      outer.isSpent ||= !bracket.isImage && !outer.isImage;
    }
    return { kind: "link", address: placeholders.restore(target.address), parts };
  }

  #useDefinition(label: string): string | undefined {
    const address = this.#shared.definitions?.use(label);
    this.#shared.signsLeftCount -= Math.floor((address?.length ?? 0) / REFERENCED_CHARS_PER_SIGN);
    return address;
  }

  /** Half of an address would lead elsewhere, so the link has none yet. */
  #readPendingTarget(bracket: Bracket): { address: string; end: number } | undefined {
    const rest = this.#text.slice(this.#position);
    const isPending =
      this.#isUnfinished && (rest ? isPendingTarget(rest, this.#shared.placeholders) : this.#mayBeginLink(bracket));
    return isPending ? { address: "", end: this.#text.length } : undefined;
  }

  #readAutolink(offset: number): Part | undefined {
    const [written, address, email] = matchAt(AUTOLINK, this.#text, offset) ?? [];
    if (!written) {
      return undefined;
    }
    this.#position = offset + written.length;
    const shown = this.#shared.placeholders.restore(address ?? email ?? "");
    return { kind: "link", address: email ? `mailto:${shown}` : shown, parts: [shown] };
  }

  #readBareAddress(offset: number): Part | undefined {
    this.#shared.signsLeftCount -= ADDRESS_COST_COUNT;
    const closer = this.#hasOpenedUnderscore ? /\*\*|~~|\*(?![\w./])|__?$/ : /\*\*|~~|\*(?![\w./])/;
    const [address] = readAddress(this.#text, offset).split(closer, 1);
    if (!address) {
      return undefined;
    }
    this.#position = offset + address.length;
    return { kind: "link", address: addScheme(address), parts: [address] };
  }
}

function indexBackticks(text: string): Map<number, number[]> {
  const offsets = new Map<number, number[]>();
  for (const { 0: run, index } of text.matchAll(/`+/g)) {
    const others = offsets.get(run.length) ?? [];
    others.push(index);
    offsets.set(run.length, others);
  }
  for (const each of offsets.values()) {
    each.reverse();
  }
  return offsets;
}

/** Replaces links by their texts, because no link can be inside another. */
function removeLinks(parts: readonly Part[]): Part[] {
  return parts.flatMap((part) => {
    if (typeof part === "string") {
      return [part];
    }
    return part.kind === "link" ? part.parts : [{ ...part, parts: removeLinks(part.parts) }];
  });
}
