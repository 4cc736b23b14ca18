/** The rule for which failed messages offer "Retry". */
import { errorCode } from "../../client/error-code.js";
import type { Message, WukongClient } from "../../wukong-client.js";

/** The same message would fail again. */
const FINAL_CODES = ["too_large", "too_many_mentions", "file_lost", "disbanded"];

const firstShownMs = new WeakMap<Error, number>();

export function mayRetry(client: Pick<WukongClient, "canSendFiles">, { error }: Message): boolean {
  if (!error) {
    return false;
  }
  const code = errorCode(error);
  if (code === "files_off" || code === "not_granted") {
    return client.canSendFiles;
  }
  if (code === "daily_limit") {
    const sinceMs = firstShownMs.get(error) ?? Date.now();
    firstShownMs.set(error, sinceMs);
    // The storage does not keep the time, so after a reload the user can try once.
    return Date.now() - sinceMs >= ((error as { retryAfterMs?: number }).retryAfterMs ?? 0);
  }
  return !FINAL_CODES.includes(code);
}
