/** Removes the keys of stored files from what the user sends. A key would let every reader download as this user. */
import type { RawContent } from "./client/content.js";

/** A file's name has up to 255 characters of 4 bytes, and the deepest encoding writes a byte as "%252525F0". */
const NAME_LIMIT_CHARS = 255 * 4 * 9;
/** The server ignores further ones. */
const MENTIONS_LIMIT_COUNT = 100;
/** The signs of a URL begin with these if it is a parameter of another URL, and so on. */
const PERCENT_PREFIXES = ["%", "%25", "%2525"];
/** JSON in a string of JSON doubles each backslash. */
const ESCAPE = String.raw`\\{1,8}`;

/**
 * Returns the pattern of a URL up to its key. depth: how often the URL is percent-encoded.
 *
 * The signs of the query have exactly this depth, because the others belong to a URL around it, with a `key` of its own.
 */
function createPattern(depth: number): RegExp {
  const plain = (sign: string, hex: string) => `(?:${ESCAPE})?[${sign}]|${ESCAPE}u00${hex}`;
  const encoded = (sign: string, hex: string) => `(?:${depth ? PERCENT_PREFIXES[depth - 1] + hex : plain(sign, hex)})`;
  // Some encoders leave slashes as they are.
  const slash = `(?:${[plain("/", "2f"), ...PERCENT_PREFIXES.slice(0, depth).map((each) => `${each}2f`)].join("|")})`;
  const [question, equals, and] = [encoded("?", "3f"), encoded("=", "3d"), `${encoded("&", "26")}(?:amp;)?`];
  const nameSign = String.raw`(?!${slash})(?:[^\s"<>?&#\\]|${ESCAPE}[u_()*.!~-])`;
  const path = `wukong-files${slash}wkfile[0-9a-f]{36}(?:${slash}(?:${nameSign}){0,${NAME_LIMIT_CHARS}}?)?`;
  const parameter = String.raw`[\w.-]+(?:${equals}[\w.-]*)?`;
  const key = String.raw`key${equals}(?:[\w-]|${ESCAPE}[_-]){1,${NAME_LIMIT_CHARS}}`;
  const before = `(?:(${question})|(${question}${parameter}(?:${and}${parameter}){0,16}?)(${and}))`;
  // An app may have appended "?download" to a URL that has a query already.
  const after = `((?:${and}|${question})(?=[a-z]))?`;
  return new RegExp(`(${path})${before}${key}(?:${and}${key}){0,16}${after}`, "gi");
}

const PATTERNS = [0, 1, 2, 3].map(createPattern);

/** Returns the text, which may be JSON, Markdown or HTML, without the keys in the URLs of stored files. */
export function stripKeys(text: string): string {
  if (!text.includes("wkfile")) {
    return text;
  }
  const toPlainUrl = (_: string, path: string, question?: string, earlier = "", and = "", after = "") =>
    path + earlier + (after ? (question ?? and) : "");
  return PATTERNS.reduce((stripped, pattern) => stripped.replace(pattern, toPlainUrl), text);
}

export function toJsonWithoutKeys(content: unknown): string {
  const json = JSON.stringify(content, stripBytes) ?? "";
  const stripped = stripKeys(json);
  return stripped === json ? json : moveMentions(stripped, JSON.parse(json));
}

/** A replacer for JSON.stringify, which writes bytes as numbers. */
function stripBytes(this: Record<string, unknown>, name: string, value: unknown): unknown {
  const bytes = this[name];
  if (!(bytes instanceof Uint8Array)) {
    return value;
  }
  const text = stripKeys(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(""));
  const kept = Array.from(text, (sign) => sign.charCodeAt(0));
  // Node's Buffer has already become an object.
  return value === bytes ? Uint8Array.from(kept) : { ...(value as object), data: kept };
}

/** The ranges of mentions are places in the words, which have become shorter. */
function moveMentions(stripped: string, { content: words, mention }: RawContent): string {
  if (typeof words !== "string" || !Array.isArray(mention?.ranges)) {
    return stripped;
  }
  const content = JSON.parse(stripped);
  for (const range of content.mention.ranges.slice(0, MENTIONS_LIMIT_COUNT)) {
    if (range?.offset > 0) {
      range.offset = stripKeys(words.slice(0, range.offset)).length;
    }
  }
  return JSON.stringify(content);
}
