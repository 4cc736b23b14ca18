/** The HTTP handler through which pages make their calls. */
import type { WukongApi } from "./api.js";
import { type BackendOptions, checkOptions, createBackend } from "./backend/calls.js";
import { ApiError, CallRefused, invalidRequest, isIncomplete } from "./backend/errors.js";
import {
  type Answer,
  type AnyRequest,
  type FastifyReply,
  type NodeResponse,
  readContentType,
  readJson,
  writeAnswer,
} from "./backend/frameworks.js";
import { CLIENT_SOURCE } from "./client-source.js";
import { MEDIA_SOURCE } from "./media-source.js";

const SCRIPTS = new Map([
  ["wukong-client.js", CLIENT_SOURCE],
  ["wukong-media.js", MEDIA_SOURCE],
]);

/** With these statuses the server refuses the user's call; with 507 a file. The others are faults of the back end or the server. */
const REFUSAL_STATUSES = [400, 403, 404, 409, 413, 422, 429, 507];
const UNAVAILABLE = "the chat is not available now; see the backend's log for the cause";

export interface HandlerOptions<R> extends BackendOptions {
  /** Returns the uid of the request's user, from your own login, or nothing to refuse the request with 401. */
  authenticate(request: R): string | null | undefined | Promise<string | null | undefined>;
  /** Gets the errors that are not shown to the page. Default: console.error */
  onError?(error: unknown): void;
}

export interface Handler<R> {
  /** Handles a request of node:http or Express. */
  (request: R, response: NodeResponse): Promise<void>;
  /** Handles a request of Fastify. */
  (request: R, reply: FastifyReply): Promise<void>;
  /** Handles a Request of fetch, and resolves to its Response. With Koa's context, it sets the response there. */
  (request: R): Promise<Response>;
}

/** Serves the calls of WukongClient below any path, and the client itself as wukong-client.js and wukong-media.js. */
// biome-ignore lint/suspicious/noExplicitAny: an `authenticate` without a declared type works with every framework
export function createHandler<R = any>(api: WukongApi, options: HandlerOptions<R>): Handler<R> {
  if (typeof options?.authenticate !== "function") {
    throw new TypeError(
      "createHandler(api, { authenticate }) needs a function that returns the uid of a request's user",
    );
  }
  const { authenticate, onError = console.error, ...backendOptions } = options;
  checkOptions(backendOptions);

  async function serve(request: AnyRequest): Promise<Answer> {
    const name = request.url.replace(/\?.*/s, "").split("/").pop() ?? "";
    const script = request.method === "GET" && SCRIPTS.get(name);
    if (script) {
      return createAnswer(200, script, "text/javascript");
    }
    // Forms of other sites cannot send this type, and their scripts need permission by CORS.
    if (request.method !== "POST" || !/^application\/json\s*(;|$)/i.test(readContentType(request))) {
      throw invalidRequest("send a POST with Content-Type: application/json", 415);
    }
    const uid = await authenticate(request as R);
    if (!uid) {
      throw new CallRefused(401, "not_logged_in", "log in first");
    }
    const call = createBackend(api, uid, backendOptions);
    const body = (await readJson(request)) as Record<string, unknown>;
    return createAnswer(200, JSON.stringify(await call(name, body)));
  }

  function explainError(error: unknown): Answer {
    const isApiError = error instanceof ApiError;
    if (
      error instanceof CallRefused ||
      (isApiError && REFUSAL_STATUSES.includes(error.status)) ||
      isIncomplete(error)
    ) {
      const reason = (error.code === "message_refused" && error.reason) || undefined;
      const details = { retry_after_ms: error.retryAfterMs, incomplete: error.incomplete, reason };
      return createRefusal(error.status, error.code, error.message, details);
    }
    onError(error);
    // The texts of the other errors name internal addresses.
    return createRefusal(isApiError ? 503 : 500, "unavailable", UNAVAILABLE);
  }

  async function handle(request: AnyRequest, response?: unknown): Promise<Response | undefined> {
    return writeAnswer(request, response, await serve(request).catch(explainError));
  }

  return handle as Handler<R>;
}

function createRefusal(status: number, code: string, msg: string, details: object = {}): Answer {
  return createAnswer(status, JSON.stringify({ msg, code, ...details }));
}

function createAnswer(status: number, body: string, type = "application/json"): Answer {
  const headers = {
    "Content-Type": `${type}; charset=utf-8`,
    "Cache-Control": "no-store",
    "X-Content-Type-Options": "nosniff",
  };
  return { status, headers, body };
}
