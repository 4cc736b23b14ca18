/** What the parser of Markdown does beyond CommonMark: tables, Chinese, mentions, streams and limits. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { toPlainText } from "../src/elements/text-model/parts.js";
import { parse, toHtml } from "./parts-html.mjs";
import { createDraw } from "./random.mjs";

const ANSWER = `# Plan

Use **bold *and* more**, \`a_b\`, ~~old~~ and [the manual](https://example.com/a_(b) "title") &amp; \\*this\\*.
**注意：**这是*重点*。See <https://example.com/x> or ![a map](https://example.com/map.png).

1. First
   - inner ***one***
2. Second

> Quoted
> words

| Name | Size |
|:-----|-----:|
| **a** | \`b\` |
| c | 12 |

---

\`\`\`js
let a = b;
\`\`\`
Done.`;

function check(examples, options) {
  for (const [text, html] of Object.entries(examples)) {
    assert.equal(toHtml(parse(text, options)).replace(/^<p>(.*)<\/p>$/s, "$1"), html, text);
  }
}

const row = (...cells) => `<tr>${cells.map((cell) => `<td>${cell}</td>`).join("")}</tr>`;
const listGroups = (parts) => parts.flatMap((part) => (part.parts ? [part, ...listGroups(part.parts)] : []));
const measureDepth = (parts) => Math.max(0, ...parts.map((part) => (part.parts ? 1 + measureDepth(part.parts) : 0)));

test("emphasis works next to Chinese punctuation", () => {
  check({
    "**注意：**这是": "<strong>注意：</strong>这是",
    "叫做**“北京”**的城市": "叫做<strong>“北京”</strong>的城市",
    "**一、**先看**（二）**再看": "<strong>一、</strong>先看<strong>（二）</strong>再看",
    "**提示：**Use it": "<strong>提示：</strong>Use it",
    "用**`ls`**命令~~（旧）~~吧": "用<strong><code>ls</code></strong>命令<s>（旧）</s>吧",
    变量_名字_不变: "变量_名字_不变",
  });
});

test("line breaks stay, and only two tildes strike", () => {
  check({ "a\nb\r\nc": "a\nb\nc", "~~a~~ 1~2~3 ~~~b~~~": "<s>a</s> 1~2~3 ~~~b~~~" });
});

test("a bare address keeps its signs, and ends before the emphasis around it", () => {
  const link = (address) => `<a href="${address}">${address}</a>`;
  check({
    "https://a.example/__init__.py": link("https://a.example/__init__.py"),
    "https://a.example/id_": link("https://a.example/id_"),
    "**https://a.example/北京**很好": `<strong>${link("https://a.example/北京")}</strong>很好`,
    "_https://a.example/b_": `<em>${link("https://a.example/b")}</em>`,
    "[https://a.example](https://b.example)": '<a href="https://b.example">https://a.example</a>',
  });
});

test("a table has the columns of its header, and ends at a blank line or another block", () => {
  check({
    "a|b\n-|-\n1\n|1|2|3| |\n\nc|d": `<table>${row("a", "b")}${row(1, "")}${row(1, "2|3")}</table><p>c|d</p>`,
    "x\n|a|\n|-|\n|`\\|`<br>`<br>`|\n# y": `<p>x</p><table>${row("a")}${row("<code>|</code>\n<code>&lt;br&gt;</code>")}</table><h1>y</h1>`,
    "a|b|c\n:-|:-:|-:":
      '<table><tr><td align="left">a</td><td align="center">b</td><td align="right">c</td></tr></table>',
    "a|b\n|-|": "a|b\n|-|",
    "| a | b |": "| a | b |",
  });
});

test("a pipe in code or a formula stays in its cell, unless the row needs it for its columns", () => {
  const rows = {
    "| Revenue ($) | Profit ($) |": ["Revenue ($)", "Profit ($)"],
    "|收入（$）|利润（$）|": ["收入（$）", "利润（$）"],
    "| $5 | *10*$ |": ["$5", "<em>10</em>$"],
    "| $$ | $$$ |": ["$$", "$$$"],
    "| $P(a | *b*)$ | c |": ["$P(a | *b*)$", "c"],
    "| `ps | wc` | ``a || `b` `` |": ["<code>ps | wc</code>", "<code>a || `b` </code>"],
    "| ` | a ` |": ["`", "a `"],
  };
  for (const [text, cells] of Object.entries(rows)) {
    check({ [`${text}\n|-|-|\n${text}`]: `<table>${row(...cells).repeat(2)}</table>` });
  }
  check({ "| a ($) | b ($) | c": `<table>${row("a ($)", "b ($)", "c")}</table>` }, { isUnfinished: true });
});

test("a definition is hidden only if it gives a link its URL, and a footnote is none", () => {
  check({
    "[a]\n\n[a]: https://a.example\n[Ann]: yes": '<a href="https://a.example">a</a></p><p>[Ann]: yes',
    "[1]: https://a.example": '[1]: <a href="https://a.example">https://a.example</a>',
    "a[^1]\n\n[^1]: /b": "a[^1]</p><p>[^1]: /b",
    "[a](/b?$c) *d*$": '<a href="/b?$c">a</a> <em>d</em>$',
  });
});

test("a formula keeps all of its signs, also while it is streamed", () => {
  const formulas = String.raw`2*3*4 = a*b + c*d, x**2 + y**2, (a)*(b) + (c)*d
\(a_{1} + b_{2}\) \[\{b\}\] $a\,b$ $\hat{x}_{1} + \hat{y}_{2}$ $$a \\ b$$
$$
x
=
- y
$$
\[
a \\[2pt] *b*
\]`;
  check({ [formulas]: formulas, "**2*3**": "<strong>2*3</strong>" });
  for (let length = 1; length <= formulas.length; length++) {
    const shown = toPlainText(parse(formulas.slice(0, length), { isUnfinished: true })).trimEnd();
    assert.ok(formulas.startsWith(shown), shown);
  }
  check({ "f|n\n-|-\n$|x|$|5": "<table><tr><td>f</td><td>n</td></tr><tr><td>$|x|$</td><td>5</td></tr></table>" });
});

test("prices and the variables of a shell are no formulas", () => {
  check({
    "$5 or **$6**, 5$ *or* 6$": "$5 or <strong>$6</strong>, 5$ <em>or</em> 6$",
    "`$a` *b* `c$` $A/*d*/$B": "<code>$a</code> <em>b</em> <code>c$</code> $A/<em>d</em>/$B",
    "- ```\n  echo $a$ $$\n  kill $$": "<ul><li><pre><code>echo $a$ $$\nkill $$</code></pre></li></ul>",
    "**A**pple": "<strong>A</strong>pple",
  });
});

test("no formula begins in a bare address, but one may follow it", () => {
  const link = (address) => `<a href="${address}">${address}</a>`;
  check({
    "https://a.example/b?$large$/c": link("https://a.example/b?$large$/c"),
    "https://a.example/b?$top=5 for 5$": `${link("https://a.example/b?$top=5")} for 5$`,
    "https://a.example，$*a*$": `${link("https://a.example")}，$*a*$`,
  });
});

test("a mention keeps its place in any block, and its name is never syntax", () => {
  const text = "> - **@_a_** `@_a_` \0" + "0\0\n```\n@_a_";
  const mentions = [...text.matchAll(/@/g)].map(({ index }) => ({ uid: "ann", offset: index, length: 4 }));
  const item = '<p><strong><b uid="ann">@_a_</b></strong> <code>@_a_</code> \ufffd0\ufffd</p>';
  check({ [text]: `<blockquote><ul><li>${item}</li></ul></blockquote><pre><code>@_a_</code></pre>` }, { mentions });
});

test("an unfinished text shows open syntax as if it were closed", () => {
  const examples = {
    "a **b *c": "a <strong>b <em>c</em></strong>",
    "a `b*": "a <code>b</code>",
    "a [b": 'a <a href="">b</a>',
    "a[b": "a[b",
    "a [b](https://exa": 'a <a href="">b</a>',
    "a [1] b": "a [1] b",
    "2*3": "2*3",
    "a\n-": "a",
    "**a\n\nb": "**a</p><p>b",
    "# **a\nb": "<h1>**a</h1><p>b</p>",
    "| a | **b": "<table><tr><td>a</td><td><strong>b</strong></td></tr></table>",
    [`[${"a".repeat(300)}`]: `[${"a".repeat(300)}`,
  };
  check(examples, { isUnfinished: true });
});

test("each character of a stream only adds to the words and the blocks that were shown", () => {
  const describe = (parts) => ({
    words: toPlainText(parts).replace(/\s/g, ""),
    kinds: listGroups(parts)
      .map((part) => part.kind)
      .filter((kind) => !["cell", "strong", "emphasis"].includes(kind))
      .join(" "),
  });
  const whole = describe(parse(ANSWER));
  let before = describe([]);
  for (let length = 1; length <= ANSWER.length; length++) {
    const text = ANSWER.slice(0, length);
    const parts = parse(text, { isUnfinished: true });
    const now = describe(parts);
    for (const name of ["words", "kinds"]) {
      assert.ok(now[name].startsWith(before[name]) && whole[name].startsWith(now[name]), `${text}\n=> ${now[name]}`);
    }
    for (const { address } of listGroups(parts).filter((part) => part.address)) {
      assert.match(address, /(\(b\)|\/x|\.png)$/);
    }
    before = now;
  }
  assert.deepEqual(before, whole);
});

test("the text beyond the limit of syntax stays as it is written", () => {
  check(
    { "*a* *b*": "<em>a</em> *b*", "# a\n# b\n# c\n- d": "<h1>a</h1><h1>b</h1><p># c\n- d</p>" },
    { limitCount: 2 },
  );
});

test("random syntax neither throws nor leaves a placeholder or a link in a link", (context) => {
  const draw = createDraw(context);
  const pieces = [..."*_`[]()<>!\\|#-:& \t\n\n\0a中", "~~", "```", "1. ", "@x", "](b)", "]: ", "|-|", "http://a.b"];
  for (let round = 0; round < 3000; round++) {
    const text = Array.from({ length: 30 }, () => pieces[draw(pieces.length)]).join("");
    const mentions = [...text.matchAll(/@x/g)].map(({ index }) => ({ uid: "x", offset: index, length: 2 }));
    const html = toHtml(parse(text, { mentions, isUnfinished: round % 2 === 0, limitCount: round % 3 ? 100 : 5 }));
    assert.ok(!html.includes("\0") && !/<a [^>]*>(?:(?!<\/a>).)*<a /s.test(html), JSON.stringify(text));
  }
});

const SIZE_CHARS = 600_000;
const fill = (piece, share = 1) => piece.repeat(Math.floor((SIZE_CHARS * share) / piece.length));
const COSTLY_TEXTS = {
  ...Object.fromEntries(
    [
      ...[
        "*a ",
        "a* ",
        "*a_ ",
        "**a*",
        "~~a ",
        "`a",
        "[",
        "![",
        "]",
        "[a](",
        "[a](<",
        '[a](b "',
        "[a][",
        "[a]: ",
        "<a",
      ],
      ...[
        "> ",
        "- ",
        "1. ",
        "-\n",
        "\n",
        " ",
        "\t",
        "#",
        "# a",
        " #",
        "|",
        "|a\n",
        "\\",
        "&",
        "http://",
        "http://[",
        "(",
      ],
      ...["https://a.b中", "[a]: b\n", "- - - - - - - - - a\n", "```\n", "<a@a.", "_"],
      ...["$a ", "$a$ ", "$$\n", " \\(a", "\\[\na", `$${"a".repeat(2500)} `],
    ].map((piece) => [JSON.stringify(piece), `a\n\n${fill(piece)}x`]),
  ),
  "one run around a word": `${fill("*", 0.5)}a${fill("*", 0.5)}`,
  "nested emphasis": `${"*a **b ".repeat(2000)}${fill("c")}${" b** a*".repeat(2000)}`,
  "nested pictures": `${"![*a ".repeat(2000)}${fill("c")}${"*](b)".repeat(2000)}`,
  "backticks of all lengths": Array.from({ length: 1090 }, (_, index) => `a${"`".repeat(index + 1)}`).join(""),
  "ever deeper lists": Array.from({ length: 770 }, (_, index) => `${"  ".repeat(index)}- a`).join("\n"),
  "a wide table with short rows": `${"|a".repeat(50)}\n${"|-".repeat(50)}\n${fill("a\n")}`,
  "spaces in a heading, a row and a target": `# a${fill(" ", 0.3)}b\na|b\n-${fill(" ", 0.3)}x\n[a](${fill(" ", 0.3)}x`,
  "code and prices in a row": `a|b|c\n-|-|-\n\`\`\`x\`\`${fill("`a|` $5|6$ ")}`,
  "many openers before a long word": `${"*a ".repeat(9000)}${fill("b")}`,
};

test("600 KB of unclosed or nested syntax take little time, and give a bounded tree", () => {
  for (const [name, text] of Object.entries(COSTLY_TEXTS)) {
    const start = process.cpuUsage();
    const parts = parse(text, { isUnfinished: true });
    // A quadratic search would take minutes. CPU time doesn't depend on the machine's load.
    const spentMs = process.cpuUsage(start).user / 1000;
    assert.ok(spentMs < 2000, `${name}: ${spentMs} ms`);
    assert.ok(measureDepth(parts) <= 30, name);
    assert.ok(listGroups(parts).length <= 21_000, name);
  }
});
