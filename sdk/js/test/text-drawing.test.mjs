/** The nodes that are described for the parts of a text. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { drawAvatar } from "../src/elements/controls.js";
import { drawParts } from "../src/elements/messages/text.js";
import { parse } from "./parts-html.mjs";

const listNodes = (nodes) => nodes.flatMap((node) => (node?.tag ? [node, ...listNodes(node.children)] : []));
const toText = (node) => (node?.tag ? node.children.map(toText).join("") : node || "");

/** Returns all nodes of a text in Markdown whose tag matches. */
function draw(text, tag, options) {
  const host = { ownerDocument: { defaultView: { navigator: { clipboard: {} } } } };
  const context = { host, words: { get: (name) => name } };
  return listNodes(drawParts(context, parse(text, options), options?.isFolded)).filter((node) => tag.test(node.tag));
}

test("only a safe link has an address, which opens apart from the page, and a picture is a link", () => {
  const text = "[a](javascript:alert(1)) [b](/logout) ![c](https://c.example/1) [](https://d.example) http://e.example";
  const links = draw(text, /^(a|img)$/);
  assert.deepEqual(
    links.map((link) => [link.tag, link.props.href, toText(link)]),
    [
      ["a", undefined, "a"],
      ["a", undefined, "b"],
      ["a", "https://c.example/1", "c (c.example)"],
      ["a", "https://d.example/", "https://d.example"],
      ["a", "http://e.example/", "http://e.example"],
    ],
  );
  assert.deepEqual([links[2].props.target, links[2].props.rel], ["_blank", "noopener noreferrer"]);
});

test("a link without a text shows its host if its address is shortened", () => {
  const host = `bank.example.${"a.".repeat(100)}evil.example`;
  assert.ok(toText(draw(`[](https://${host})`, /^a$/)[0]).endsWith(` (${host})`));
});

test("a host that is too long is never parsed, because its Punycode takes quadratic time", ({ mock }) => {
  const host = "中".repeat(900);
  const canParse = mock.method(URL, "canParse");
  const links = draw(`http://${host} <http:${host}> [a](ht&#9;tp:/&#9;/ann@${host}/)`, /^a$/);
  assert.deepEqual([canParse.mock.callCount(), links.filter((link) => link.props.href)], [0, []]);
  assert.ok(draw(`https://${"a".repeat(300)}@a.example/${host}`, /^a$/)[0].props.href);
});

test("references repeat a long address only up to the limit of syntax", () => {
  const drawReferences = (path) =>
    draw(`[a]: https://a.example/${path}\n\n${"[a] ".repeat(100)}`, /^a$/, { limitCount: 1000 });
  assert.equal(drawReferences("a".repeat(100)).length, 100);
  assert.equal(drawReferences("a".repeat(4000)).length, 5);
});

test("headings begin below the chat's name, and skip no level", () => {
  const tags = draw("### a\n# b\n#### c\n## d\n### e\n#### f\n##### g\n#", /^h\d/).map((node) => node.tag);
  assert.deepEqual(tags, ["h3", "h3", "h4", "h4", "h5", "h6", "h6"]);
});

test("each block has the direction of its sentence, and a mention has its own", () => {
  const mentions = [{ uid: "ann", offset: 0, length: 4 }];
  const nodes = draw("@Ann هذا PDF\n\n3. one\n\n> هذا", /^(p|b|ol|blockquote)$/, { mentions });
  assert.deepEqual(
    nodes.map(({ tag, props }) => `${tag} ${props.dir}`),
    ["p rtl", "b auto", "ol ltr", "p ltr", "blockquote rtl", "p rtl"],
  );
  assert.equal(nodes[2].props.start, 3);
});

test("a table has a header, and its columns their alignment", () => {
  const cells = draw("a|b\n-|-:\n1|2", /^t[hd]$/).map(({ tag, props }) => `${tag} ${props.class}`);
  assert.deepEqual(cells, ["th undefined", "th align-right", "td undefined", "td align-right"]);
});

test("a column of Chinese or of long sentences keeps room for several words", () => {
  const cells = draw(`a|支持事务|支持复杂查询和事务等|${"word ".repeat(10)}\n-|-|-|-`, /^th$/);
  assert.equal(cells.map(({ props }) => props.style.minWidth).join(" "), "3em 4em 8em 8em");
});

test("an item keeps its number, unless that repeats the one before", () => {
  const values = draw("3. a\n2. b\n2. c\n- d", /^li$/).map(({ props }) => props.value);
  assert.deepEqual(values, [3, 2, undefined, undefined]);
  const indents = draw("1. a\n- b\n\n2024. c", /^[ou]l$/).map(({ props }) =>
    Number.parseFloat(props.style.paddingInlineStart),
  );
  assert.ok(indents[0] === indents[1] && indents[2] > 3, `${indents}`);
});

test("code that the fold cuts short has no button to copy it", () => {
  const text = "```\nwhole\n```\n\n- ```\n  half";
  assert.equal(draw(text, /^button$/).length, 2);
  assert.equal(draw(text, /^button$/, { isFolded: true }).length, 1);
});

test("an avatar shows the whole first character of a name", () => {
  const letters = ["🇩🇪 Support", "ann", ""].map((name) => drawAvatar(name, undefined).props["data-letter"]);
  assert.deepEqual(letters, ["🇩🇪", "A", "#"]);
});
