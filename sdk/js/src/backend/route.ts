/** One route of the HTTP API: how its path is filled, and how its answer is recognized. */
import type { BatchShape } from "../routes.js";
import { ApiError } from "./errors.js";
import { type Kinds, parseAnswer } from "./json.js";
import type { HttpAnswer } from "./transport.js";

export const BANNED = 19;
const SOFT_REFUSALS: Record<number, string> = {
  [BANNED]: "the user or channel is banned",
  24: "the channel was disbanded",
};

/** An entry of the table that scripts/generate-js-client writes. */
export interface Route {
  method: string;
  /** The endpoint's path, with `{name}` for parameters. */
  path: string;
  hasBody?: boolean;
  canRepeat?: boolean;
  /** The server refuses with HTTP 200 and another `status` in the body. */
  hasSoftStatus?: boolean;
  /** The answer is the text of metrics. */
  isText?: boolean;
  /** The answer is a list, but the server sends `{"status": 200}` for an empty one. */
  hasOkForEmpty?: boolean;
  /** The forms of the answer: "ok" for `status` 200, which is the default, a JSON type, ".FIELD", or "any". */
  answers?: string[];
  /** The parameters of the URL that the server reads. */
  parameters?: string[];
  /** The fields of the body that the server reads, with names such as `channels.channel_id` inside lists. */
  fields?: string[];
  request?: Kinds;
  response?: Kinds;
}

/** Puts parameters into the path, and the others into its query. */
export function fillPath(template: string, parameters: object): string {
  const rest = new Map(Object.entries(parameters).filter(([, value]) => value !== undefined));
  const path = template.replace(/\{(\w+)\}/g, (_, name: string) => {
    const value = `${rest.get(name) ?? ""}`;
    const parts = name === "path" ? value.split("/") : [value];
    // Empty parts and dots would lead to another route.
    if (parts.some((part) => /^\.{0,2}$/.test(part))) {
      throw new TypeError(
        `missing or invalid parameter ${name} for ${template}: a path segment must not be empty, "." or ".."`,
      );
    }
    rest.delete(name);
    return parts.map(encodeURIComponent).join("/");
  });
  const query = `${new URLSearchParams([...rest])}`;
  return query ? `${path}?${query}` : path;
}

/** Returns the value of an answer with HTTP 200. Throws ApiError for a refusal, and for another server's answer. */
export function readAnswer(route: Route, { response, text }: HttpAnswer): unknown {
  const { answers = ["ok"] } = route;
  if (route.isText ? text.startsWith("#") : !text && answers[0] === "any") {
    return text;
  }
  let answer: unknown;
  try {
    answer = parseAnswer(text);
  } catch {
    throw foreignAnswerError(response);
  }
  checkSoftStatus(route, answer);
  if (route.isText || !answers.some((form) => hasForm(answer, form))) {
    throw foreignAnswerError(response);
  }
  if (route.path === "/message/sendbatch") {
    checkBatch(answer as Partial<BatchShape>);
  }
  return route.hasOkForEmpty && !Array.isArray(answer) ? [] : answer;
}

function checkSoftStatus({ path, hasSoftStatus }: Route, answer: unknown): void {
  const fields = answer as { status?: unknown; data?: { reason?: unknown } } | null;
  const status = path === "/message/send" ? fields?.data?.reason : hasSoftStatus && fields?.status;
  if (typeof status !== "number" || status === 0 || status === 200) {
    return;
  }
  if (status === 404) {
    throw new ApiError(`${path}: not found`, { status });
  }
  const text = `${path}: ${SOFT_REFUSALS[status] ?? "refused"} (reason ${status})`;
  throw new ApiError(text, { status: 403, reason: status });
}

function checkBatch({ fail_uids, reason }: Partial<BatchShape>): void {
  const failures = (fail_uids ?? []).map((uid, index) => ({ uid, reason: reason?.[index] ?? "" }));
  const [first] = failures;
  if (first) {
    const text = `${failures.length} of the recipients didn't get the message, such as ${first.uid}: ${first.reason}`;
    throw new ApiError(`/message/sendbatch: ${text}`, { status: 403, code: "batch_refused", failures });
  }
}

function hasForm(answer: unknown, form: string): boolean {
  if (form === "any") {
    return true;
  }
  if (answer === null) {
    return form === "null";
  }
  if (Array.isArray(answer)) {
    return form === "array";
  }
  if (typeof answer === "object" && form === "ok") {
    return "status" in answer && answer.status === 200;
  }
  if (typeof answer === "object" && form.startsWith(".")) {
    return form.slice(1) in answer;
  }
  return form === typeof answer;
}

export function foreignAnswerError({ url = "" }: Response): ApiError {
  const advice =
    "check that the url option points to Wukong's HTTP API, and not to a proxy's login page or another server";
  return new ApiError(`${url.split("?")[0]} did not return a Wukong response: ${advice}`, {
    status: 502,
    isOutcomeUnknown: true,
  });
}
