/** The rule for which failed messages offer "Retry". */
import { errorCode } from "../../client/error-code.js";
import type { Message, WukongClient } from "../../wukong-client.js";

/** The same message would fail again. */
const FINAL_CODES = ["too_large", "too_many_mentions", "file_lost", "disbanded"];

/** The time at which each error was first shown, and whether files could be sent then. */
const firstSights = new WeakMap<Error, { atMs: number; canSendFiles: boolean }>();

export function mayRetry({ canSendFiles }: WukongClient, { error }: Message): boolean {
  if (!error) {
    return false;
  }
  const first = firstSights.get(error) ?? { atMs: Date.now(), canSendFiles };
  firstSights.set(error, first);
  const code = errorCode(error);
  if (code === "files_off" || code === "not_granted") {
    return canSendFiles && !first.canSendFiles;
  }
  if (code === "daily_limit") {
    // The storage does not keep this time, so after a reload the user can try once.
    const { retryAfterMs = 0 } = error as { retryAfterMs?: number };
    return Date.now() - first.atMs >= retryAfterMs;
  }
  return !FINAL_CODES.includes(code);
}
