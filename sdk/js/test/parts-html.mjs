/** The parts of a text as HTML, which tests compare with short expectations and with CommonMark's examples. */
import { parseMarkdown } from "../src/elements/text-model/markdown.js";

const TAGS = {
  emphasis: "em",
  strong: "strong",
  struck: "s",
  code: "code",
  paragraph: "p",
  quote: "blockquote",
  item: "li",
  table: "table",
  row: "tr",
};
const ESCAPES = { "&": "&amp;", "<": "&lt;", ">": "&gt;", '"': "&quot;" };

const escapeHtml = (text) => text.replace(/[&<>"]/g, (sign) => ESCAPES[sign]);
const attribute = (name, value) => (value === undefined ? "" : ` ${name}="${escapeHtml(`${value}`)}"`);

function toElement(part) {
  const inner = toHtml(part.parts);
  const wrap = (tag, attributes = "") => `<${tag}${attributes}>${inner}</${tag}>`;
  switch (part.kind) {
    case "mention":
      return wrap("b", attribute("uid", part.uid));
    case "link":
      return wrap("a", attribute("href", part.address));
    case "heading":
      return wrap(`h${part.level}`);
    case "list":
      return part.start === undefined ? wrap("ul") : wrap("ol", part.start === 1 ? "" : attribute("start", part.start));
    case "codeBlock":
      return `<pre>${wrap("code", part.language && attribute("class", `language-${part.language}`))}</pre>`;
    case "cell":
      return wrap("td", attribute("align", part.alignment));
    case "rule":
      return "<hr />";
    default:
      return wrap(TAGS[part.kind]);
  }
}

export function toHtml(parts) {
  return parts.map((part) => (typeof part === "string" ? escapeHtml(part) : toElement(part))).join("");
}

export function parse(text, options) {
  return parseMarkdown(text, { mentions: [], isUnfinished: false, limitCount: 10_000, ...options }).parts;
}
