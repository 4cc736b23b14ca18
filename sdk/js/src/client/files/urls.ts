/** The URLs of the files that the server stores. Only the id counts: the server may have moved, and a sender may name any host. */

const FILE_URL = /^[^?#]*\/wukong-files\/(wkfile[0-9a-f]{36})(?:\/([^?#]*)|[?#]|$)/;
const FILE_ID = /wkfile[0-9a-f]{36}/g;
/** A sender chooses the name. With dots or slashes, also encoded ones, it could lead to another path of our host. */
const SAFE_NAME = /^(?!(\.|%2e)*$)(?!.*%(2f|5c))[\w.~%!*'()-]+$/i;
/** The server lets a message have this many files. */
const FILES_LIMIT_COUNT = 64;

export function findFileId(url: unknown): string | undefined {
  return typeof url === "string" ? FILE_URL.exec(url)?.[1] : undefined;
}

/** Returns the first different ids of files in a text. */
export function listFileIds(text: string): string[] {
  return [...new Set(text.match(FILE_ID))].slice(0, FILES_LIMIT_COUNT);
}

/** Returns a stored file's URL below this base, without a query. Returns nothing for other URLs. */
export function toPresentUrl(url: string, base: string): string | undefined {
  const [, id, name = ""] = FILE_URL.exec(url) ?? [];
  return id && `${base}${id}/${SAFE_NAME.test(name) ? name : "file"}`;
}

/** Returns the key of a URL that the server or the client has made; "" if it has none. */
export function readKey(url: string): string {
  return /[?&]key=([\w-]+)/.exec(url)?.[1] ?? "";
}

/** plainUrl: without a query. original: a URL whose `download` and fragment are kept. */
export function addKey(plainUrl: string, key: string, original = ""): string {
  const [, query = "", fragment = ""] = /^[^?#]*([^#]*)(.*)/.exec(original) ?? [];
  const parameters = [key && `key=${key}`, /[?&]download(?:$|[=&])/.test(query) && "download"].filter(Boolean);
  return plainUrl + (parameters.length > 0 ? "?" : "") + parameters.join("&") + fragment;
}
