/** The errors of the client. */
import { type ClientErrorCode, errorCode, findReasonCode, withCode } from "./error-code.js";

/** @internal The `reason` of the state after a logout without a text. */
export const NO_LOGOUT_REASON = "logged out, or logged in elsewhere";

/** Texts of the reason codes with which the server refuses a message. Add those of your own pre-send hook. */
export const REASONS: Record<number, string> = {
  2: "the login was refused",
  3: "not a member of this group",
  4: "on the deny list",
  5: "the group, or the root of the thread, does not exist",
  9: "the message is too large",
  11: "not allowed",
  13: "not on the allow list",
  15: "the server failed; try again",
  19: "banned",
  23: "clients may not send to this channel type",
  24: "the group was disbanded",
  25: "you are muted",
  28: "another sender's stream has this clientMsgNo",
  90: "slow mode: wait before you send again",
};

/** A message or a login that was refused. */
export class Refused extends Error {
  /** The reason code, which is a key of REASONS; 0 if the client has given the message up, for example because it has stopped. */
  readonly code: number;
  /** The size of a file that is too large for the server, after any preparation, and the server's limit. */
  declare readonly sizes?: { readonly fileBytes: number; readonly limitBytes: number } | undefined;

  constructor(code: number, text?: string) {
    super(text || REASONS[code] || `reason ${code}`);
    this.code = code;
    withCode(this, findReasonCode(code));
  }
}

/** @internal Returns the error of a message that the client gives up. */
export function giveUp(code: ClientErrorCode, text: string = code): Refused {
  return withCode(new Refused(0, text), code);
}

/** A failed call or upload. Without a status or with 5xx, a change may still have been made. */
export class BackendError extends Error {
  override name = "BackendError";
  readonly status: number | undefined;
  /** The error code, such as "version_conflict" or "not_author". */
  readonly code: string | undefined;
  /** With status 503: a search has found nothing so far, and older messages aren't searchable yet. */
  declare readonly incomplete?: boolean | undefined;
  /** With the code "message_refused": the reason code with which a pre-send hook has rejected an edit or a reaction. */
  declare readonly reason?: number | undefined;
  /** @internal */
  readonly retryAfterMs: number | undefined;

  constructor(text: string, status?: number, code?: string, retryAfterMs?: number) {
    super(text);
    this.status = status;
    this.code = code;
    this.retryAfterMs = retryAfterMs;
  }
}

/** @internal The fields of a failed call's body, or of `data` in JSON-RPC. */
export interface ErrorDetails {
  code?: string;
  retry_after_ms?: number;
  incomplete?: boolean;
  reason?: number;
}

/** @internal */
export function createCallError(text: string, status: number, details: ErrorDetails): BackendError {
  const { code, retry_after_ms: retryAfterMs, incomplete, reason } = details;
  const error = new BackendError(text, status, code, retryAfterMs);
  return Object.assign(error, incomplete && { incomplete: true }, typeof reason === "number" && { reason });
}

/** For the event "error": an action has failed for which no promise waits, such as one from before a reload. */
export class ActionFailed extends Error {
  override name = "ActionFailed";
  readonly action: {
    /** The name of the action: "send", or that of the call, such as "react". */
    readonly name: string;
    readonly channelId: string;
    readonly channelType: number;
    readonly messageId: string | undefined;
    /** What the user wrote in a message or an edit. */
    readonly content: unknown;
  };

  /** `cause` is the error with which the action has failed: a Refused or a BackendError. */
  constructor(action: ActionFailed["action"], cause: Error) {
    super(`${action.name} has failed: ${cause.message}`);
    this.action = action;
    // Older engines ignore the constructor's option.
    Object.defineProperty(this, "cause", { value: cause, writable: true, configurable: true });
    withCode(this, errorCode(cause));
  }
}

/** Whether the error has one of these HTTP statuses. The app's functions may throw errors of any class. */
export function hasStatus(error: unknown, ...statuses: number[]): error is BackendError {
  return statuses.includes((error as BackendError | undefined)?.status ?? 0);
}

/** Whether repeating the call would fail again. */
export function isRefusal(error: unknown): boolean {
  return hasStatus(error, 400, 403);
}

/** @internal Whether a search has failed because older messages aren't searchable yet. */
export function isIncomplete(error: unknown): boolean {
  return hasStatus(error, 503) && error.incomplete === true;
}

export function toError(thrown: unknown): Error {
  if (typeof thrown !== "object" || thrown === null) {
    return new Error(String(thrown));
  }
  // The functions of mini programs fail with plain objects.
  const isPlain = "errMsg" in thrown && !("message" in thrown);
  return isPlain ? Object.assign(new Error(String(thrown.errMsg)), thrown) : (thrown as Error);
}

/** @internal Whether the server refuses something until its operator completes an upgrade, so that no repeat helps. */
export function needsUpgrade(error: Error): boolean {
  return error.message.includes("cluster upgrade");
}

/** @internal Whether a read was refused because the user is no member of the chat, or a thread doesn't exist for them. */
export function isNotAccessible(error: unknown): boolean {
  return hasStatus(error, 403, 404) && ["channel_not_accessible", "message_not_found"].includes(error.code ?? "");
}

/** @internal Whether a call was refused for a reason that concerns all chats, and that the operator can lift. */
export function isLockout(error: unknown): boolean {
  return (
    hasStatus(error, 403) && ["not_granted", "calls_off", "token_not_checked", "banned"].includes(error.code ?? "")
  );
}
