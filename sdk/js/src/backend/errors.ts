/** Errors of the back-end part. */

export interface ApiErrorDetails {
  status?: number | undefined;
  code?: string | undefined;
  reason?: number | undefined;
  isOutcomeUnknown?: boolean | undefined;
  retryAfterMs?: number | undefined;
  incomplete?: boolean | undefined;
  failures?: { uid: string; reason: string }[] | undefined;
  cause?: unknown;
}

/** A request to the HTTP API, or a user's call, was refused or got no answer. */
export class ApiError extends Error {
  /** The HTTP status; 0 without an answer. Refusals that the server sends with HTTP 200 have 403 or 404. */
  readonly status: number;
  /** The error code, such as "version_conflict", or empty. */
  readonly code: string;
  /** The reason code of a refused message, edit or reaction, or of a banned user; otherwise 0. */
  readonly reason: number;
  /** Whether the server may have made the change despite the error. */
  readonly isOutcomeUnknown: boolean;
  /** With the code "daily_limit": the time after which the call is accepted again. */
  readonly retryAfterMs?: number | undefined;
  /** With status 503: a search has found nothing so far, and some messages aren't searchable yet. */
  readonly incomplete?: boolean | undefined;
  /** With the code "batch_refused": the recipients who didn't get the message. All others did. */
  readonly failures?: { uid: string; reason: string }[] | undefined;

  constructor(text?: string, details: ApiErrorDetails = {}) {
    super(text, details.cause ? { cause: details.cause } : undefined);
    this.name = "ApiError";
    this.status = details.status ?? 0;
    this.code = details.code ?? "";
    this.reason = details.reason ?? 0;
    this.isOutcomeUnknown = details.isOutcomeUnknown ?? false;
    this.retryAfterMs = details.retryAfterMs;
    this.incomplete = details.incomplete;
    this.failures = details.failures;
  }
}

/** Whether a search has failed because some messages aren't searchable yet. */
export function isIncomplete(error: unknown): error is ApiError {
  return error instanceof ApiError && error.incomplete === true;
}

/** A refusal whose text is meant for the user's page. */
export class CallRefused extends ApiError {
  constructor(status: number, code: string, text: string, reason = 0) {
    super(text, { status, code, reason });
  }
}

export function invalidRequest(text: string, status = 400): CallRefused {
  return new CallRefused(status, "invalid_request", text);
}
