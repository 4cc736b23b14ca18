/** Text edits of payloads with 64-bit integers, which JSON.parse has rounded in the client's messages. */
import { toEditedContent } from "../content.js";
import { decode, decodeText, encodeText, toPayload } from "../payload.js";
import { createRandomId } from "../util.js";

const JSON_TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

const isLargeInteger = (token: string) => /^-?\d+$/.test(token) && !Number.isSafeInteger(Number(token));

export function hasLargeIntegers(payload: string): boolean {
  return (decodeText(payload).match(JSON_TOKEN) ?? []).some(isLargeInteger);
}

/** Returns the server's payload with new words. Its large integers pass through as marked strings. */
export function replaceWords(payload: string, words: string): string {
  const mark = createRandomId();
  const marked = decodeText(payload).replace(JSON_TOKEN, (each) => (isLargeInteger(each) ? `"${mark}${each}"` : each));
  const edited = decodeText(toPayload(toEditedContent(decode(encodeText(marked)), words)));
  return encodeText(edited.replace(new RegExp(`"${mark}(-?\\d+)"`, "g"), "$1"));
}
