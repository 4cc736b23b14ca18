/** The rule for which failed messages offer "Retry". */
import { errorCode } from "../../client/error-code.js";
import type { Message, WukongClient } from "../../wukong-client.js";

/** The same message would fail again. */
const FINAL_CODES = ["too_large", "too_many_mentions", "file_lost", "disbanded"];

/** Whether files could be sent when each error was first shown. */
const couldSendFiles = new WeakMap<Error, boolean>();

export function mayRetry({ canSendFiles }: WukongClient, { error }: Message): boolean {
  if (!error) {
    return false;
  }
  couldSendFiles.set(error, couldSendFiles.get(error) ?? canSendFiles);
  const code = errorCode(error);
  if (code === "files_off" || code === "not_granted") {
    return canSendFiles && !couldSendFiles.get(error);
  }
  return !FINAL_CODES.includes(code);
}
