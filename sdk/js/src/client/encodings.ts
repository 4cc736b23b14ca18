/** Base64 and UTF-8, which ECMAScript lacks. */

const DIGITS = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
const CODES = Uint8Array.from(DIGITS, (digit) => digit.charCodeAt(0));
const VALUES = Int8Array.from({ length: 128 }, (_, code) => DIGITS.indexOf(String.fromCharCode(code)));
/** Engines limit the number of a call's arguments. */
const CHUNK_COUNT = 8_192;
const REPLACEMENT = 0xfffd;

export function encodeBase64(bytes: Uint8Array): string {
  const codes = new Array<number>(Math.ceil(bytes.length / 3) * 4);
  for (let from = 0, to = 0; from < bytes.length; from += 3, to += 4) {
    const group = ((bytes[from] ?? 0) << 16) | ((bytes[from + 1] ?? 0) << 8) | (bytes[from + 2] ?? 0);
    codes[to] = CODES[group >> 18] ?? 0;
    codes[to + 1] = CODES[(group >> 12) & 0x3f] ?? 0;
    codes[to + 2] = CODES[(group >> 6) & 0x3f] ?? 0;
    codes[to + 3] = CODES[group & 0x3f] ?? 0;
  }
  return joinCodes(codes.fill("=".charCodeAt(0), Math.ceil((bytes.length * 4) / 3)), 0, codes.length);
}

/** Throws if the text is not base64. Padding is optional. */
export function decodeBase64(base64: string): Uint8Array<ArrayBuffer> {
  const digits = base64.replace(/\s/g, "").replace(/==?$/, "");
  if (digits.length % 4 === 1 || /[^A-Za-z0-9+/]/.test(digits)) {
    throw new SyntaxError("cannot decode a string that is not base64: it has an invalid character or length");
  }
  const bytes = new Uint8Array(Math.floor((digits.length * 3) / 4));
  for (let from = 0, to = 0, bits = 0; from < digits.length; from++) {
    bits = (bits << 6) | (VALUES[digits.charCodeAt(from)] ?? 0);
    // Each digit but the first of four completes a byte.
    if (from & 3) {
      bytes[to++] = bits >> (6 - 2 * (from & 3));
    }
  }
  return bytes;
}

/** The text must have no half of a surrogate pair, which holds for the result of JSON.stringify. */
export function encodeUtf8(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length * 3);
  let length = 0;
  for (let index = 0; index < text.length; index++) {
    const point = text.codePointAt(index) ?? 0;
    const followingCount = point < 0x80 ? 0 : point < 0x800 ? 1 : point < 0x10000 ? 2 : 3;
    const marker = followingCount > 0 ? 0xff80 >> followingCount : 0;
    bytes[length++] = marker | (point >> (6 * followingCount));
    for (let shift = 6 * (followingCount - 1); shift >= 0; shift -= 6) {
      bytes[length++] = 0x80 | ((point >> shift) & 0x3f);
    }
    index += point > 0xffff ? 1 : 0;
  }
  return bytes.subarray(0, length);
}

/** Like TextDecoder, it replaces invalid bytes and drops a byte order mark. */
export function decodeUtf8(bytes: Uint8Array): string {
  const codes = new Array<number>(bytes.length);
  let length = 0;
  for (let index = 0; index < bytes.length;) {
    const first = bytes[index++] ?? 0;
    if (first < 0xc2 || first > 0xf4) {
      codes[length++] = first < 0x80 ? first : REPLACEMENT;
      continue;
    }
    let missingCount = first < 0xe0 ? 1 : first < 0xf0 ? 2 : 3;
    let point = first & (0x3f >> missingCount);
    const isValid = maySecondByteFollow(first, bytes[index] ?? 0);
    while (isValid && missingCount > 0 && ((bytes[index] ?? 0) & 0xc0) === 0x80) {
      point = (point << 6) | ((bytes[index++] ?? 0) & 0x3f);
      missingCount--;
    }
    if (missingCount > 0) {
      codes[length++] = REPLACEMENT;
    } else if (point > 0xffff) {
      codes[length++] = 0xd800 + ((point - 0x10000) >> 10);
      codes[length++] = 0xdc00 + (point & 0x3ff);
    } else {
      codes[length++] = point;
    }
  }
  return joinCodes(codes, codes[0] === 0xfeff ? 1 : 0, length);
}

/** Excludes forms that are too long, surrogates, and code points beyond Unicode. */
function maySecondByteFollow(first: number, second: number): boolean {
  const lowest = first === 0xe0 ? 0xa0 : first === 0xf0 ? 0x90 : 0x80;
  const highest = first === 0xed ? 0x9f : first === 0xf4 ? 0x8f : 0xbf;
  return second >= lowest && second <= highest;
}

/** A plain array becomes the arguments of a call much faster than a typed one. */
function joinCodes(codes: number[], first: number, end: number): string {
  let text = "";
  for (let start = first; start < end; start += CHUNK_COUNT) {
    text += Reflect.apply(String.fromCharCode, undefined, codes.slice(start, Math.min(start + CHUNK_COUNT, end)));
  }
  return text;
}
