/** The parser of Markdown against the examples of CommonMark's specification. */
import assert from "node:assert/strict";
import { test } from "node:test";
import SPECIFICATION from "../../../scripts/js/node_modules/commonmark-spec/spec.txt";
import { parse, toHtml } from "./parts-html.mjs";

/** These sections are about HTML, which stays text. */
const HTML_SECTIONS = ["HTML blocks", "Raw HTML"];

/** The numbers of the other examples that differ on purpose, by the reason. */
const DIFFERENCES = {
  "HTML stays text": [21, 31, 201, 308, 309, 344, 475, 476, 477, 491, 494, 524, 536, 642, 643],
  "only a few entities are known by name, because their table is larger than the parser": [25, 32, 33, 34, 503],
  "an escaped line break is a space, because it would pass the limit of lines": [39],
  "a picture inside a link is only its text, because a picture is a link itself": [517, 531],
  "the text of a picture keeps its emphasis, because it is shown": [573, 576, 577, 585, 589],
  "a bare address is a link, as in a text without Markdown": [602, 608, 611],
  "a formula stays as it is written": [12, 355, 356, 370, 429],
};

/** These differ only by showing the definitions that give no link a URL, because "[Ann]: yes" has that form too. */
const WITH_SHOWN = [194, 195, 200, 203, 204, 207, 208, 210, 317, 537, 538, 544, 545, 563, 565, 567, 571, 592];
const SHOWN_DEFINITIONS = /<p>\[(?:(?!<\/p>).)*\]:.*?<\/p>/gs;

/** The package's own list needs `require`, which a bundled test lacks. */
function listExamples() {
  const examples = [];
  let section = "";
  const pattern = /^`{32} example\n(?<markdown>[\s\S]*?)^\.\n(?<html>[\s\S]*?)^`{32}$|^#+ (?<title>.*)/gm;
  for (const { groups } of SPECIFICATION.replaceAll("→", "\t").matchAll(pattern)) {
    section = groups.title ?? section;
    if (!groups.title) {
      examples.push({ ...groups, section, number: examples.length + 1 });
    }
  }
  return examples;
}

/**
 * Removes from CommonMark's HTML what the parts never have. A picture is a link, because none may load. A link has no
 * title, which could name another host. Each line break is kept, so a hard one is no different.
 */
function simplifyExpected(html) {
  return html
    .replace(/ title="[^"]*"/g, "")
    .replace(/<img src="([^"]*)" alt="([^"]*)" \/>/g, '<a href="$1">$2</a>')
    .replaceAll("<br />", "")
    .replaceAll("\n</code></pre>", "</code></pre>");
}

/** Removes what a reader cannot see. The items of all lists have paragraphs, so that a stream never changes their nodes. */
function normalize(html) {
  const decode = (address) => address.replace(/(%[\dA-F]{2})+/g, decodeURIComponent).replaceAll('"', "&quot;");
  const pieces = html.replace(/(?<= href=")[^"]*/g, decode).split(/(<pre>[\s\S]*?<\/pre>)/);
  const tidy = (piece) =>
    piece.replace(/\n?(<\/?(?:p|li|ul|ol|blockquote|h\d|hr)\b[^>]*>)\n?/g, "$1").replace(/^\n|\n$| +(?=\n)/g, "");
  return pieces
    .map((piece, index) => (index % 2 ? piece : tidy(piece)))
    .join("")
    .replace(/(?<=<li>|<\/(?:h\d|pre|blockquote|ul|ol)>|<hr \/>)<p>|<\/p>(?=<\/li>|<(?:[uo]l|pre|blockquote))/g, "");
}

const EXAMPLES = listExamples();
const EXEMPT = Object.values(DIFFERENCES).flat();

test("the specification has all its examples", () => {
  assert.equal(EXAMPLES.length, 652);
});

for (const section of new Set(EXAMPLES.map((each) => each.section))) {
  if (!HTML_SECTIONS.includes(section)) {
    test(`the examples of "${section}" are right, and the listed ones differ`, () => {
      const examples = EXAMPLES.filter((each) => each.section === section);
      const results = examples.map(({ number, markdown, html }) => ({
        number,
        markdown,
        actual: normalize(toHtml(parse(markdown)).replace(SHOWN_DEFINITIONS, WITH_SHOWN.includes(number) ? "" : "$&")),
        expected: normalize(simplifyExpected(html)),
      }));
      const wrong = results.filter(({ number, actual, expected }) => (actual !== expected) !== EXEMPT.includes(number));
      assert.deepEqual(wrong, []);
    });
  }
}

test("the examples with HTML keep their tags as text", () => {
  for (const { markdown } of EXAMPLES.filter((each) => HTML_SECTIONS.includes(each.section))) {
    const count = (text, sign) => text.split(sign).length;
    assert.ok(count(toHtml(parse(markdown)), "&lt;") >= count(markdown, "<"), markdown);
  }
});
