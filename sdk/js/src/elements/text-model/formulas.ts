/** Formulas in TeX, as bots write them. They stay as they are written, because Markdown would drop some of their signs. */
import { ADDRESS_START } from "./links.js";
import type { Span } from "./parts.js";

const FORMULA_LIMIT_CHARS = 2000;
const MANY = `{0,${FORMULA_LIMIT_CHARS}}?`;
/** No formula has a backtick, so none reaches into code. None has a placeholder, or an opener, which keeps the search linear. */
const LINE = String.raw`(?:(?!\\[([]|\*\*)[^\n\r$\x60\0])${MANY}`;
/** The opener, which has two characters, is alone on its line. */
const LINES = String.raw`(?<=(?:^|\n)[ \t]*..)\r?\n(?:(?!(?<!\\)\\\[|\n\r?\n)[^$\x60\0])${MANY}`;
/** A link's target or a bare address, such as "](/items?$top=5". It only matches so that no formula begins in it. */
const ADDRESS = String.raw`\]\([^\s)]*|${ADDRESS_START}[\w#$%&+./:=?@~-]*`;

/** orEnd: "|$" lets the end of the text stand for a closer. */
function createPattern(orEnd: "" | "|$"): RegExp {
  const forms = [
    // An unfinished text may end in the first half of this closer.
    String.raw`\$\$(?:${LINE}|${LINES})\$?(?:\$\$${orEnd})`,
    String.raw`\\\[(?:${LINE}|${LINES})(?:\\\]${orEnd})`,
    // In an address such as /wiki/Go_\(game\), the backslashes are escapes.
    String.raw`(?<!\w)\\\(${LINE}(?:\\\)${orEnd})`,
    // In "$5 or $6", "5$ or 6$" and "Cost ($)", the signs are those of prices.
    String.raw`(?<!\w)\$(?![\s)）])${LINE}(?<!\s)\$(?!\w)`,
    ...(orEnd ? [String.raw`(?<!\w)\$(?![\s)）\d])${LINE}$`] : []),
  ];
  return new RegExp(String.raw`(?<address>${ADDRESS})|(?<!\\)(?:${forms.join("|")})`, "g");
}

const WHOLE = createPattern("");
const WHOLE_OR_OPEN = createPattern("|$");

/** isUnfinished: more text may follow, so a formula may still lack its closer. */
export function findFormulas(text: string, isUnfinished: boolean): Span[] {
  const found = text.matchAll(isUnfinished ? WHOLE_OR_OPEN : WHOLE);
  const formulas = [...found].filter(({ groups }) => !groups?.address);
  return formulas.map(({ 0: written, index }) => ({ offset: index, length: written.length }));
}
