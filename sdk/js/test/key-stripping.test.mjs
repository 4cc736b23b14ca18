/** No key of a stored file leaves the device, however its URL is embedded. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { decode, toPayload } from "../src/client/payload.js";
import { stripKeys } from "../src/key-stripping.js";

const FILE = `https://im.example.com/wukong-files/wkfile${"7".repeat(36)}`;
const KEY = "Ab-9_zAb-9_zAb-9_zAb-9_z";
const send = (content) => decode(toPayload(content));
const toUnicode = (sign) => `\\u00${sign.charCodeAt(0).toString(16)}`;

const QUERIES = [
  [`?key=${KEY}`, ""],
  [`?key=${KEY}&download`, "?download"],
  [`?key=${KEY}?download`, "?download"],
  [`?download&key=${KEY}`, "?download"],
  [`?v=1&download=&key=${KEY}&w=2#t=5`, "?v=1&download=&w=2#t=5"],
  [`?key=${KEY}&key=${KEY}#page=2`, "#page=2"],
];
const NAMES = ["", "/a.png", "/what%3F%20(1).png", "/午饭.png", `/${encodeURIComponent("😀".repeat(255))}`];
const EMBEDDINGS = {
  alone: (url) => url,
  sentence: (url) => `see ${url}, or\n${url}。好`,
  markdown: (url) => `![a](${url})[map](https://maps.example/?key=theirs)`,
  escapedMarkdown: (url) => url.replace(/_/g, "\\_"),
  html: (url) => `<a href="${url.replace(/&/g, "&amp;")}">`,
  php: (url) => JSON.stringify({ url }).replace(/\//g, "\\/"),
  gson: (url) => JSON.stringify({ url }).replace(/[=&]/g, toUnicode),
  parameter: (url) => `https://viewer.example/?src=${encodeURIComponent(url)}&key=theirs`,
  python: (url) => `https://viewer.example/?src=${encodeURIComponent(url).replace(/%2F/g, "/")}&key=theirs`,
  path: (url) => `https://proxy.example/${encodeURIComponent(url)}?key=theirs`,
  twice: (url) => `/login?next=${encodeURIComponent(`/view?src=${encodeURIComponent(url)}&key=theirs`)}`,
};

test("a URL loses its key and nothing else, in any embedding and at any place of a payload", () => {
  for (const [embedding, embed] of Object.entries(EMBEDDINGS)) {
    for (const [query, expected] of QUERIES) {
      for (const name of NAMES) {
        const wrap = (text) => ({ list: [{ text }], [text]: JSON.stringify(text) });
        assert.deepEqual(send(wrap(embed(FILE + name + query))), wrap(embed(FILE + name + expected)), embedding);
      }
    }
  }
});

test("the keys of other URLs stay", () => {
  const texts = [
    `https://maps.example/?key=${KEY}`,
    `${FILE.replace("wukong-files", "view")}/a.png?key=${KEY}`,
    `${FILE}/a.png,https://maps.example/?key=${KEY}`,
    `${FILE}/a.png\nmaps.example?key=${KEY}`,
    `${FILE}/a.png?monkey=${KEY}`,
    `https://viewer.example/?src=${FILE}/a.png&key=${KEY}`,
  ];
  assert.deepEqual(send(texts), texts);
});

test("bytes and URL objects lose their keys", () => {
  const wrap = (url) => [new TextEncoder().encode(`午 ${url}`), Buffer.from(url), new URL(url)];
  assert.deepEqual(send(wrap(`${FILE}/a?key=${KEY}`)), JSON.parse(JSON.stringify(wrap(`${FILE}/a`))));
});

test("a mention after a link stays on its name", () => {
  const write = (url) => {
    const content = `@Al ${url} @Bo`;
    const ranges = [0, content.indexOf("@Bo")].map((offset) => ({ uid: "u", offset, length: 3 }));
    return { type: 1, content, mention: { uids: ["u"], ranges } };
  };
  assert.deepEqual(send(write(`${FILE}/a?key=${KEY}`)), write(`${FILE}/a`));
});

test("a forwarded text of the largest size takes no time, whatever its sender has written", () => {
  for (const filler of ["\\", "%3F", "%3Fa%26", "?a", "a&", "%25", "a"]) {
    for (const count of [1, 150]) {
      const text = `${FILE}/${filler.repeat(640_000 / count / filler.length)}`.repeat(count);
      const start = process.cpuUsage();
      assert.equal(stripKeys(text), text);
      assert.ok(process.cpuUsage(start).user < 1_000_000, filler);
    }
  }
});
