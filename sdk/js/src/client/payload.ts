/** Conversion between JSON values and payloads in base64. */
import { checkContent } from "../json-content.js";
import { toJsonWithoutKeys } from "../key-stripping.js";
import { decodeBase64, decodeUtf8, encodeBase64, encodeUtf8 } from "./encodings.js";

/** JSON.stringify and the frameworks of pages overflow the stack on values that are nested much deeper. */
const DEPTH_LIMIT_COUNT = 100;
/** Limits in bytes count only payloads from this size on, so that ordinary messages cost no bookkeeping. */
const LARGE_BYTES = 16 * 1024;

const largeSizes = new WeakMap<object, number>();

/** Returns a JSON value as a payload in base64. */
export function encode(content: unknown): string {
  return encodeText(JSON.stringify(content) ?? "");
}

/** Returns the payload in base64 for any JSON value that the user sends. @internal */
export function toPayload(content: unknown): string {
  checkContent("content", content);
  return encodeText(toJsonWithoutKeys(content));
}

/** @internal */
export function encodeText(text: string): string {
  return encodeBase64(encodeUtf8(text));
}

/** Returns the JSON value of a payload in base64, or its text if it is not JSON. Values below 100 levels become null. */
// biome-ignore lint/suspicious/noExplicitAny: the caller knows the type, as with JSON.parse
export function decode(payload: string): any {
  const text = decodeText(payload);
  try {
    const content = parseJson(text);
    if (text.length >= LARGE_BYTES && typeof content === "object" && content !== null) {
      largeSizes.set(content, text.length);
    }
    return content;
  } catch {
    return text;
  }
}

/** @internal Returns about the size of the large ones among the contents that `decode` has returned for these messages. */
export function countLargeBytes(messages: readonly { content: object | string }[]): number {
  const sizes = messages.map(({ content }) => (typeof content === "string" ? content.length : largeSizes.get(content)));
  return sizes.reduce((sum: number, size = 0) => sum + (size < LARGE_BYTES ? 0 : size), 0);
}

export function decodeText(payload: string): string {
  return decodeUtf8(decodeBase64(payload));
}

/** Parses JSON that another user may have written. */
export function parseJson(text: string): unknown {
  const value: unknown = JSON.parse(text);
  limitDepth(value, DEPTH_LIMIT_COUNT);
  return value;
}

function limitDepth(value: unknown, levelsCount: number): void {
  if (typeof value !== "object" || value === null) {
    return;
  }
  for (const [key, child] of Object.entries(value)) {
    if (levelsCount > 1) {
      limitDepth(child, levelsCount - 1);
    } else if (typeof child === "object") {
      (value as Record<string, unknown>)[key] = null;
    }
  }
}

const CRC_TABLE = Array.from({ length: 256 }, (_, byte) => {
  let crc = byte;
  for (let bit = 0; bit < 8; bit++) {
    crc = crc & 1 ? (crc >>> 1) ^ 0xedb88320 : crc >>> 1;
  }
  return crc;
});

/** @internal Returns the CRC-32 of a payload's bytes, as zlib computes it. */
export function computeCrc32(payload: string): number {
  const bytes = decodeBase64(payload);
  let crc = -1;
  for (let index = 0; index < bytes.length; index++) {
    crc = (crc >>> 8) ^ (CRC_TABLE[(crc ^ (bytes[index] as number)) & 0xff] as number);
  }
  return ~crc >>> 0;
}
