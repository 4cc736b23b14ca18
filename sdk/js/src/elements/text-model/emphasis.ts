/** Markdown's emphasis: which runs of `*`, `_` and `~~` belong together. */
import { UNSPACED_LETTER, WIDE_PUNCTUATION } from "./characters.js";
import type { Part } from "./parts.js";

const DEPTH_LIMIT_COUNT = 8;
const SPACE = /^[\p{Zs}\t\n\f\r]?$/u;
const PUNCTUATION = /[\p{P}\p{S}]/u;
const PRODUCT_OR_POWER = /^[a-z\d)](?:\*[a-z\d(]|\*\*\d)$/i;

/** A row of one sign, which may open or close emphasis. */
export interface Run {
  kind: "run";
  sign: string;
  length: number;
  canOpen: boolean;
  canClose: boolean;
}

export type Token = Part | Run;

interface Opener {
  run: Run;
  /** Its place among the parts, which holds its unused signs. */
  index: number;
  unusedCount: number;
}

/** Describes the run between two positions of a text. */
export function createRun(text: string, start: number, end: number): Run {
  const sign = text.charAt(start);
  const before = [...text.slice(Math.max(0, start - 2), start)].at(-1) ?? "";
  const [after = ""] = text.slice(end, end + 2);
  // CommonMark wants a space after "**注意：**", but Chinese has none.
  const isUnspaced = sign !== "_" && (UNSPACED_LETTER.test(before + after) || WIDE_PUNCTUATION.test(before + after));
  const touches = (inner: string, outer: string) =>
    !SPACE.test(inner) && (isUnspaced || !PUNCTUATION.test(inner) || SPACE.test(outer) || PUNCTUATION.test(outer));
  // CommonMark would show "2*3*4" as "234".
  const isOperator = PRODUCT_OR_POWER.test(before + text.slice(start, end) + after);
  const [isLeft, isRight] = [!isOperator && touches(after, before), !isOperator && touches(before, after)];
  return {
    kind: "run",
    sign,
    length: end - start,
    canOpen: isLeft && (sign !== "_" || !isRight || PUNCTUATION.test(before)),
    canClose: isRight && (sign !== "_" || !isLeft || PUNCTUATION.test(after)),
  };
}

/** Returns the parts for tokens. isUnfinished: more text may follow, so open emphasis lasts to the end. */
export function pairRuns(tokens: readonly Token[], isUnfinished: boolean): Part[] {
  const pairing = new Pairing();
  for (const token of tokens) {
    pairing.add(token);
  }
  if (isUnfinished) {
    pairing.closeAll();
  }
  return joinWords(pairing.parts);
}

class Pairing {
  readonly parts: Part[] = [];
  #openers: Opener[] = [];
  /** For each kind of closer, the number of openers that are known not to fit. This keeps the search linear. */
  #skippedCounts = new Map<string, number>();

  add(token: Token): void {
    if (typeof token === "string" || token.kind !== "run") {
      this.parts.push(token);
      return;
    }
    let unusedCount = token.length;
    while (token.canClose && unusedCount > 0 && this.#dropUntilPartner(token)) {
      unusedCount -= this.#closeLast(unusedCount);
    }
    if (token.canOpen && unusedCount > 0) {
      this.#openers.push({ run: token, index: this.parts.length, unusedCount });
    }
    this.parts.push(token.sign.repeat(unusedCount));
  }

  closeAll(): void {
    while (this.#openers.length > 0) {
      this.#closeLast(Infinity);
    }
  }

  /** Makes the closer's partner the last opener, and returns whether it has one. */
  #dropUntilPartner(closer: Run): boolean {
    const kind = `${closer.sign} ${closer.canOpen} ${closer.length % 3}`;
    for (let index = this.#openers.length - 1; index >= (this.#skippedCounts.get(kind) ?? 0); index--) {
      if (arePartners((this.#openers[index] as Opener).run, closer)) {
        this.#keepOpeners(index + 1);
        return true;
      }
    }
    this.#skippedCounts.set(kind, this.#openers.length);
    return false;
  }

  /** Wraps all that follows the last opener, and returns how many of the closer's signs that has used. */
  #closeLast(offeredCount: number): number {
    const opener = this.#openers.at(-1) as Opener;
    const { run, index } = opener;
    if (measureDepth(this.parts.slice(index)) >= DEPTH_LIMIT_COUNT) {
      this.#keepOpeners(0);
      return 0;
    }
    const usedCount = Math.min(2, opener.unusedCount, offeredCount);
    const kind = run.sign === "~" ? "struck" : usedCount === 2 ? "strong" : "emphasis";
    const parts = joinWords(this.parts.splice(index + 1));
    opener.unusedCount -= usedCount;
    this.parts.splice(index, 1, run.sign.repeat(opener.unusedCount), { kind, parts });
    if (opener.unusedCount === 0) {
      this.#keepOpeners(this.#openers.length - 1);
    }
    return usedCount;
  }

  #keepOpeners(count: number): void {
    this.#openers.length = count;
    for (const [kind, skippedCount] of this.#skippedCounts) {
      this.#skippedCounts.set(kind, Math.min(skippedCount, count));
    }
  }
}

/** By CommonMark's rule of three, the `**` in `*a**b**c*` does not close the first `*`. */
function arePartners(opener: Run, closer: Run): boolean {
  const isAmbiguous = opener.canClose || closer.canOpen;
  const isExcluded = isAmbiguous && (opener.length + closer.length) % 3 === 0 && closer.length % 3 !== 0;
  return opener.sign === closer.sign && !isExcluded;
}

function measureDepth(parts: readonly Part[]): number {
  return parts.reduce(
    (depth, part) => (typeof part === "string" ? depth : Math.max(depth, 1 + measureDepth(part.parts))),
    0,
  );
}

/** Joins neighbouring strings, so that a growing text stays one node. */
function joinWords(parts: readonly Part[]): Part[] {
  const joined: Part[] = [];
  for (const part of parts) {
    if (typeof part === "string" && typeof joined.at(-1) === "string") {
      joined.push(joined.pop() + part);
    } else if (part !== "") {
      joined.push(part);
    }
  }
  return joined;
}
