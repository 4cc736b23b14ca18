/** The stable codes of errors, which apps translate. */
import { isUnanswered } from "./platform/failures.js";

/** Refused messages share the codes of calls, so that one text serves for sending and for editing. */
const CODES_BY_REASON = {
  2: "not_logged_in",
  3: "channel_not_accessible",
  4: "blocked",
  5: "channel_not_accessible",
  9: "too_large",
  11: "not_allowed",
  13: "not_on_allowlist",
  15: "unavailable",
  16: "channel_not_accessible",
  19: "banned",
  22: "rate_limited",
  23: "not_allowed",
  24: "disbanded",
  25: "muted",
  28: "not_allowed",
  90: "slow_mode",
  91: "too_many_mentions",
} as const;

/** For answers that name no code, such as those of a proxy. */
const CODES_BY_STATUS: Record<number, ErrorCode> = {
  400: "invalid_request",
  401: "not_logged_in",
  403: "not_allowed",
  413: "too_large",
  429: "rate_limited",
};

/** The codes that the client gives. */
export type ClientErrorCode =
  | (typeof CODES_BY_REASON)[keyof typeof CODES_BY_REASON]
  | "chat_changed"
  | "cover_failed"
  | "discarded"
  | "file_lost"
  | "files_off"
  | "installation_changed"
  | "limit_reached"
  | "logged_out"
  | "lost"
  | "may_have_position"
  | "not_granted"
  | "offline"
  | "refused"
  | "shrink_failed"
  | "stopped"
  | "storage_failed"
  | "store_full"
  | "too_old"
  | "unknown"
  | "upload_failed"
  | "user_changed";

/** The code of any error. The server's calls and your backend have further codes, and later versions may add some. */
export type ErrorCode = ClientErrorCode | (string & {});

/** Returns the code of any error that the client shows, emits or rejects with. Unlike its text, a code never changes. */
export function errorCode(error: unknown): ErrorCode {
  const { wukongCode, code, status } = Object(error);
  if (wukongCode) {
    return wukongCode;
  }
  // Systems and libraries have codes too, such as "ECONNRESET".
  if (typeof code === "string" && /^[a-z]/.test(code)) {
    return code;
  }
  if (status) {
    return CODES_BY_STATUS[status] ?? "unavailable";
  }
  return isUnanswered(Object(error)) ? "offline" : "unknown";
}

/** @internal Sets what `errorCode` returns. The error keeps its class and its own `code`, on which programs rely. */
export function withCode<Failure extends Error>(error: Failure, code: ErrorCode): Failure {
  Reflect.defineProperty(error, "wukongCode", { value: code, configurable: true });
  return error;
}

/** @internal */
export function findReasonCode(reason: number): ErrorCode {
  return CODES_BY_REASON[reason as keyof typeof CODES_BY_REASON] ?? (reason ? "refused" : "unknown");
}
