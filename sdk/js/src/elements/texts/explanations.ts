/** Tells the developer why the server has rejected a call, if the text for the user doesn't. */
import { errorCode } from "../../client/error-code.js";
import type { WukongClient } from "../../wukong-client.js";
import { ENGLISH } from "./en.js";

/** These have a text for the user, but only the server's explanation names the setting. */
const SETTING_CODES = ["not_granted", "search_off", "files_off"];
const CODES_LIMIT_COUNT = 100;
const loggedCodes = new WeakMap<WukongClient, Set<string>>();

/** Writes the server's explanation to the browser's console, once per client and error code. */
export function logExplanation(client: WukongClient, error: unknown): void {
  const { status, message } = Object(error);
  const code = errorCode(error);
  const isUnexplained = !(`error.${code}` in ENGLISH) || SETTING_CODES.includes(code);
  const logged = loggedCodes.get(client) ?? new Set();
  if (status && isUnexplained && !logged.has(code) && logged.size < CODES_LIMIT_COUNT) {
    loggedCodes.set(client, logged.add(code));
    console.warn(`Wukong: ${message} (${code})`);
  }
}
