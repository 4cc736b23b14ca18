// Reads a message's payload: everything that an app may show of it. Users write payloads, so any field can have any type.

const IMAGE = 2;
const FILE = 8;
/** Quotes inside of quotes that are read as such. The texts of deeper ones are among the other texts. */
const QUOTE_DEPTH = 3;
const STRING = /("[^"\\]*(?:\\.[^"\\]*)*")(\s*:)?/g;
/** Fields whose values apps don't show as long as they look like ids. */
const IDS = new Map([["message_id", /^\d+$/], ["root_mid", /^\d+$/], ["uids", /^\S+$/]]);

/** The id of one of the server's own files, as in wukong/channel/messages/files/ids.py. */
const FILE_ID = /wkfile[0-9a-f]{36}/g;
/** The server binds no further ones to a message. */
const FILE_IDS_PER_MESSAGE = 64;

const toText = (value) => (typeof value === "string" ? value : "");

function decodeBase64(base64) {
  const units = atob(base64);
  const raw = new Uint8Array(units.length);
  // Uint8Array.from takes seconds for large payloads.
  for (let at = 0; at < units.length; at += 1) raw[at] = units.charCodeAt(at);
  return raw;
}

/** The text, the file and the quote of a decoded payload, in the fields of WuKongIM's SDKs. */
function readParts(value, depth = 0) {
  const { type, name, url, size, reply } = value ?? {};
  const isImage = type === IMAGE || type === String(IMAGE);
  const hasFile = isImage || type === FILE || type === String(FILE);
  const hasQuote = typeof reply === "object" && reply !== null && depth < QUOTE_DEPTH;
  const quote = hasQuote && { names: [...new Set([reply.from_name, reply.from_uid].map(toText))].filter(Boolean), ...readParts(reply.payload, depth + 1) };
  return {
    text: toText(value?.content ?? value),
    file: hasFile ? { isImage, name: toText(name), url: toText(url), size: Number.isSafeInteger(size) && size > 0 ? size : 0 } : null,
    // Most replies only name their original.
    quote: quote && textsOf(quote).length ? quote : null,
  };
}

const textsOf = ({ text, file, quote }) => [text, file?.name, file?.url, ...(quote ? [...quote.names, ...textsOf(quote)] : [])].filter(Boolean);

/** The texts of a JSON source that are not among `shown`, each after its key. JSON.parse would drop those of equal keys. */
function findOtherTexts(source, shown) {
  const seen = new Set(["", ...shown]);
  const others = [];
  let key = "";
  for (const [, literal, colon] of source.matchAll(STRING)) {
    const text = JSON.parse(literal);
    if (colon) {
      key = text;
    } else if (!seen.has(text) && !IDS.get(key)?.test(text)) {
      seen.add(text);
      others.push(`${key.slice(0, 32)}: ${text}`);
    }
  }
  return others;
}

const withoutEscapes = (source) => source.replace(/(?:\\u[0-9a-f]{4})+|\\\\/gi, (found) => (found.length > 2 ? JSON.parse(`"${found}"`) : found));

/** Read a payload: {text, file, quote, other}. `other` has the texts of all further fields. If there is no text, file or quote,
 * `text` is the whole payload. binaryBytes: its size if it is neither JSON nor UTF-8. */
export function readContent(base64) {
  const raw = decodeBase64(base64 || "");
  // Apps replace invalid bytes, so one of them must not hide the text.
  const source = new TextDecoder().decode(raw);
  let value;
  try {
    value = JSON.parse(source);
  } catch {
    if (!source.includes("\ufffd")) return { text: source.trimStart().startsWith("{") ? withoutEscapes(source) : source };
    return { text: withoutEscapes(source.replaceAll("\0", "").replace(/[\x01-\x1f\ufffd]+/g, " ").trim()), binaryBytes: raw.length };
  }
  const parts = readParts(value);
  const shown = textsOf(parts);
  return shown.length ? { ...parts, other: findOtherTexts(source, shown).join("\n") } : { text: withoutEscapes(source) };
}

/** The server's own files that a payload names in any field: [{id, isImage}]. isImage: apps show it as the message's picture. */
export function findOwnFiles(base64, { file }) {
  const ids = new Set(atob(base64 || "").match(FILE_ID));
  return [...ids].slice(0, FILE_IDS_PER_MESSAGE).map((id) => ({ id, isImage: Boolean(file?.isImage && file.url.includes(id)) }));
}

/** Whether an address is that of one of the server's own files. As in apps, its host doesn't count. */
export const isOwnFileUrl = (address) => new RegExp(`^[^?#]*/wukong-files/${FILE_ID.source}`).test(address);

/** The address as a URL if the console may open it: an absolute one of the web, and none of the console's own. */
export function toOpenableUrl(address) {
  try {
    const url = new URL(address);
    return /^https?:$/.test(url.protocol) && url.origin !== location.origin ? url : null;
  } catch {
    return null;
  }
}
