/** JSON of the HTTP API: 64-bit integers are strings in JavaScript, and payloads are decoded. */
import { stripKeys, toJsonWithoutKeys } from "../key-stripping.js";

/** How a value is converted. For an object or a list of objects: the conversions of its fields. */
export type Kinds = "id" | "payload" | "text" | { readonly [field: string]: Kinds };

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;
const SAFE_DIGITS_COUNT = 15;
const TEXT_CONTENT_TYPE = 1;

/** Writes the JSON of a request. With `isRaw`, payloads are base64 already. `name` names the value in errors. */
export function stringifyRequest(value: unknown, kinds: Kinds | undefined, isRaw: boolean, name = "the body"): string {
  if (!kinds || value === null || (isRaw && kinds === "payload")) {
    return JSON.stringify(value);
  }
  if (kinds === "payload" || kinds === "text") {
    return `"${encodePayload(value)}"`;
  }
  if (Array.isArray(value)) {
    return `[${value.map((each) => stringifyRequest(each, kinds, isRaw, name))}]`;
  }
  if (kinds === "id") {
    return stringifyId(value, name);
  }
  if (typeof value !== "object") {
    throw new TypeError(`${name} must be an object`);
  }
  const fields = Object.entries(value)
    .filter(([, each]) => each !== undefined)
    .map(([key, each]) => {
      const fieldKinds = Object.hasOwn(kinds, key) ? kinds[key] : undefined;
      return `${JSON.stringify(key)}:${stringifyRequest(each, fieldKinds, isRaw, key)}`;
    });
  return `{${fields}}`;
}

function stringifyId(value: unknown, name: string): string {
  const isExact = typeof value !== "number" || Number.isSafeInteger(value);
  if (!isExact || !/^(0|[1-9]\d*)$/.test(`${value}`)) {
    throw new TypeError(`${name} must be a string of digits; JavaScript rounds numbers of this size`);
  }
  return `${value}`;
}

/** JSON.parse that keeps the digits of large integers, as strings. */
export function parseAnswer(text: string): unknown {
  return JSON.parse(text.replace(JSON_TOKEN, (token) => (isLargeInteger(token) ? `"${token}"` : token)));
}

function isLargeInteger(token: string): boolean {
  return token.length > SAFE_DIGITS_COUNT && /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));
}

/** Makes the ids of an answer strings and, unless `isRaw`, decodes its payloads. Changes objects in place. */
export function convertAnswer(value: unknown, kinds: Kinds | undefined, isRaw: boolean): unknown {
  if (!kinds || value === null) {
    return value;
  }
  if (Array.isArray(value)) {
    return value.map((each) => convertAnswer(each, kinds, isRaw));
  }
  if (kinds === "id") {
    return `${value}`;
  }
  if (typeof kinds === "string") {
    return isRaw ? value : decodePayload(`${value}`, kinds);
  }
  const fields = value as Record<string, unknown>;
  for (const [key, fieldKinds] of Object.entries(kinds)) {
    if (fields[key] !== undefined) {
      fields[key] = convertAnswer(fields[key], fieldKinds, isRaw);
    }
  }
  return fields;
}

function encodePayload(payload: unknown): string {
  if (payload instanceof Uint8Array) {
    return Buffer.from(stripKeys(Buffer.from(payload).toString("latin1")), "latin1").toString("base64");
  }
  const content = typeof payload === "string" ? { type: TEXT_CONTENT_TYPE, content: payload } : payload;
  return Buffer.from(toJsonWithoutKeys(content)).toString("base64");
}

function decodePayload(base64: string, kind: "payload" | "text"): unknown {
  const text = Buffer.from(base64, "base64").toString();
  try {
    return kind === "text" ? text : JSON.parse(text);
  } catch {
    return text;
  }
}
