/** Markdown shows every word of a text, apart from the targets and titles of links, and the labels of fences. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { drawParts } from "../src/elements/messages/text.js";
import { parse } from "./parts-html.mjs";
import { createDraw } from "./random.mjs";

/** "W" becomes a word of its own, and "N" a number. The words "target" and "title" need not be shown. */
const INLINES = [
  ...["W", "W", " W ", " W ", "中W文", " ", "*", "**", "_", "~~", "`", "``", "[", "] ", "(", ")", "<", ">", "!", "\\"],
  ...["|", " | ", "\\|", "$", "$$", "($)", "\\(", "\\)", "\\[", "\\] ", "&", "#", ":", '"', "'", "<br>", "@ann W"],
  ...["`W | W`", "$W | W$", "**W**", "<b W>W</b>", "<!-- W -->", "<W", "&W;", "[^W] ", "[x] ", "[W][ref] ", "[ref] "],
  ...['[W](/target "title")', "![W](https://target/$target)", "[W](W W)", "[W]($W W$)", "[W](@ann W)", "[W][W] "],
  ...['[W](/target "$title")', "[W](/(a)/$target)", "https://W.example/W", "<https://W>", "<W@W.example>"],
];
const LINES = [
  ...["", "", "I", "I", "I", "# I #", "> I", "- I", "  - I", "N. I", "N) I", "    I", "---", "===", "```", "~~~", "$$"],
  ...["|I|I|\n|-|-|", "I|I|I\n-|:-:|-", "| I |", "| I | I |", "I | I | I | I", `${"|W".repeat(53)}`],
  ...[
    "[W]: W",
    "[W]: https://W 'W W'",
    "[W]:\nW (W)",
    "[^W]: W",
    "[W]: $W W$",
    "[W]: <W W>",
    "[x]: W",
    "[x]: /$target W$",
  ],
  '[ref]: /target "title"',
];
const WORD = /w[a-y]+z|(?<!\d)[1-9]\d\d/g;
const FENCE_LABEL = /(?:```|~~~).*/g;
/** What may still become the target of a link. */
const OPEN_TARGET = /\]\(\s*\S*\s*$/;
/** What may still become an address in angle brackets, even if it has the syntax of a link inside. */
const OPEN_ADDRESS = /<https:[^\s<>]*$/;
/** While a text grows, its last word waits for the next character, and so do the markers of an empty line. */
const UNDECIDED_END = /(?:(?:^|\n)[^a-z\n]*|<https:\S*|[^\s|]*)$/;

function createText(draw) {
  let count = 0;
  const createWord = () => `w${[...(count++).toString(5)].map((digit) => "abcde"[digit]).join("")}z`;
  const repeat = (pieces, limitCount) =>
    Array.from({ length: 1 + draw(limitCount) }, () => pieces[draw(pieces.length)]);
  return repeat(LINES, 6)
    .join("\n")
    .replaceAll("I", () => repeat(INLINES, 5).join(""))
    .replaceAll("W", createWord)
    .replaceAll("N", () => 100 + draw(900));
}

/** Returns the text of nodes, with the numbers that a browser gives the items of a list. */
function toText(nodes, numbering) {
  const texts = nodes.map((node) => {
    if (!node?.tag) {
      return node || "";
    }
    const { tag, props, children } = node;
    if (numbering) {
      numbering.last = props.value ?? numbering.last + 1;
    }
    return ` ${numbering ? numbering.last : ""} ${toText(children, tag === "ol" && { last: props.start - 1 })} `;
  });
  return texts.join("");
}

function check(text, expected, options) {
  const mentions = [...text.matchAll(/@ann w[a-y]+z/g)].map(({ 0: name, index }) => ({
    uid: "ann",
    offset: index,
    length: name.length,
  }));
  const context = { host: { ownerDocument: { defaultView: { navigator: {} } } } };
  const shown = toText(drawParts(context, parse(text, { mentions, ...options }), false));
  const lost = (expected.replace(FENCE_LABEL, "").match(WORD) ?? []).filter((word) => !shown.includes(word));
  assert.deepEqual(lost, [], `${JSON.stringify({ text, ...options, lost })}`);
}

function* createTexts(context, count) {
  const draw = createDraw(context);
  for (let round = 0; round < count; round++) {
    yield createText(draw);
  }
}

test("a whole text shows every word, also beyond the limit of syntax", (context) => {
  for (const text of createTexts(context, 1000)) {
    for (const limitCount of [10_000, 10, 3]) {
      check(text, text, { limitCount });
    }
  }
});

function checkBeginning(text) {
  const expected = text.replace(OPEN_TARGET, "");
  check(text, expected, { isUnfinished: true, isBrokenOff: true });
  const decided = expected === text ? text.replace(UNDECIDED_END, "") : expected;
  check(text, decided.slice(0, OPEN_ADDRESS.exec(text)?.index), { isUnfinished: true });
}

test("each beginning of a stream shows every word, and the last one at least when the stream breaks off", (context) => {
  checkBeginning("waz <https://wbz.example/wcz[wdz](");
  for (const whole of createTexts(context, 100)) {
    for (const { index } of whole.slice(0, 300).matchAll(/(?<!w[a-y]*)/g)) {
      checkBeginning(whole.slice(0, index));
    }
  }
});
