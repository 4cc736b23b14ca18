/** HTTP requests to the nodes of a cluster, with time limits, failover and retries. */
import { ApiError } from "./errors.js";
import { SilenceDetector, UNCACHED } from "./silence.js";

const STORE_FULL = 507;
/** A timer with a longer delay fires immediately. */
const TIMER_LIMIT_MS = 2 ** 31 - 1;
const RETRY_DELAYS_MS = [250, 500, 1_000, 2_000];
const UPLOAD_DELAYS_MS = [250, 1_000];
/** After these responses and errors, an upload with a new URL may succeed. */
const PASSING_STATUSES = [408, 409, 410, 502, 503, 504];
const BROKEN_CODES = ["ECONNRESET", "EPIPE", "UND_ERR_SOCKET"];
const SLOWEST_UPLOAD_BYTES_PER_MS = 16;
/** With these errors the request was never sent, so another node may get it. */
const NOT_SENT_CODES = ["ECONNREFUSED", "ENOTFOUND", "EAI_AGAIN", "UND_ERR_CONNECT_TIMEOUT"];
/** Without this header, a node takes a health check for that of a load balancer, and delays its next stop. */
const OWN_CHECK = { "User-Agent": "wukong" };

export interface HttpRequest {
  method: string;
  /** The path of the URL, with its query. */
  path: string;
  body: string | null;
  /** The server applies the request only once, or it changes nothing. */
  canRepeat: boolean;
  /** With several nodes, the first round of attempts skips those whose health check fails. */
  prefersHealthyNode?: boolean | undefined;
  signal: AbortSignal | undefined;
  headers?: Record<string, string> | undefined;
  /** The caller reads the body of a successful response, without a time limit. */
  isStreamed?: boolean | undefined;
}

export interface HttpAnswer {
  response: Response;
  text: string;
}

interface Failure {
  error: ApiError;
  /** The request may have reached the server. */
  isSent: boolean;
}

interface UploadFailure {
  error: ApiError;
  mayPass: boolean;
}

/** The reason that Node attaches to an error of fetch. It has `errors` if a host has several addresses. */
interface NetworkError extends Error {
  code?: string;
  syscall?: string;
  errors?: NetworkError[];
}

export class Transport {
  readonly #urls: readonly string[];
  readonly #token: string;
  readonly #timeoutMs: number;
  /** One for each node, if there are several. */
  readonly #detectors: readonly SilenceDetector[];
  /** Index of the node that gets the next request. */
  #current = 0;
  /** See `#noteResponse`. */
  #mayReturn = false;
  #hasReturned = false;

  constructor(urls: readonly string[], token: string, timeoutMs: number) {
    this.#urls = urls;
    this.#token = token;
    this.#timeoutMs = timeoutMs;
    this.#detectors =
      urls.length > 1 ? urls.map((url, index) => new SilenceDetector(url, () => this.#leaveSilentNode(index))) : [];
  }

  /**
   * Resolves to an answer with a status of 2xx, or rejects with ApiError. Tries each node once while the request is
   * not sent, and repeats a request with an unknown outcome if that is safe.
   */
  async send(request: HttpRequest): Promise<HttpAnswer> {
    let isOutcomeUnknown = false;
    for (let attempt = 1; ; attempt++) {
      request.signal?.throwIfAborted();
      const index = this.#current;
      const checksHealth = request.prefersHealthyNode && this.#urls.length > 1 && attempt <= this.#urls.length;
      const result = await this.#attempt(index, request, checksHealth);
      if ("response" in result) {
        this.#noteResponse(index);
        return result;
      }
      const { status } = result.error;
      const isRefused = (status > 0 && status < 500) || status === STORE_FULL;
      isOutcomeUnknown ||= result.isSent && !isRefused;
      const error = Object.assign(result.error, { isOutcomeUnknown });
      if (isRefused) {
        this.#noteResponse(index);
        throw error;
      }
      this.#leaveNode(index);
      // The signal may be the caller's own timeout, so the next request avoids this node too.
      request.signal?.throwIfAborted();
      if (result.isSent && !request.canRepeat) {
        throw error;
      }
      if (attempt < this.#urls.length) {
        continue;
      }
      const delayMs = RETRY_DELAYS_MS[attempt - this.#urls.length];
      // Another node may have a complete search index, but building one takes longer than these delays.
      if (!isOutcomeUnknown || !delayMs || error.incomplete) {
        throw error;
      }
      await new Promise((resolve) => setTimeout(resolve, delayMs));
    }
  }

  /**
   * Sends a file to the URL that `reserve` returns. After a failure that may pass, it repeats both steps, because each
   * URL works once. Rejects with ApiError.
   */
  async upload<Target extends { uploadUrl: string }>(
    file: Blob,
    reserve: () => Promise<Target>,
    signal: AbortSignal | undefined,
  ): Promise<Target> {
    for (let attempt = 0; ; attempt++) {
      const target = await reserve();
      const failure = await this.#put(target.uploadUrl, file, signal);
      if (!failure) {
        return target;
      }
      const delayMs = UPLOAD_DELAYS_MS[attempt];
      if (!failure.mayPass || !delayMs) {
        throw failure.error;
      }
      await new Promise((resolve) => setTimeout(resolve, delayMs));
    }
  }

  /** Sends further requests to the next node, unless a concurrent request has already left this one. */
  #leaveNode(index: number): void {
    if (index === this.#current) {
      this.#current = (index + 1) % this.#urls.length;
    }
  }

  #leaveSilentNode(index: number): void {
    if (index === this.#current) {
      this.#mayReturn = !this.#hasReturned;
      this.#leaveNode(index);
    }
  }

  /**
   * Returns to a node that seemed silent if it responds before any other node, but not twice in a row. A slow DNS lookup
   * looks like silence, and would delay a connection to the next node just as much.
   */
  #noteResponse(index: number): void {
    this.#hasReturned = this.#mayReturn && index !== this.#current;
    this.#mayReturn = false;
    if (this.#hasReturned) {
      this.#current = index;
    }
  }

  /** The URL of an upload needs no token. */
  async #put(uploadUrl: string, file: Blob, signal: AbortSignal | undefined): Promise<UploadFailure | undefined> {
    const limitMs = this.#timeoutMs + Math.ceil(file.size / SLOWEST_UPLOAD_BYTES_PER_MS);
    // The rest of the URL is a secret, and errors get into logs.
    const place = `the upload to ${new URL(uploadUrl).origin}`;
    let answer: HttpAnswer;
    try {
      answer = await this.#fetch(uploadUrl, { method: "PUT", body: file }, limitMs, signal);
    } catch (thrown) {
      signal?.throwIfAborted();
      const cause = thrown as Error;
      const reason = (cause.cause ?? cause) as NetworkError;
      const text = `no response to ${place}: ${reason.message}; can this program reach wukong.files.url?`;
      const mayPass = BROKEN_CODES.includes(reason.code ?? "");
      return { error: new ApiError(text, { code: "upload_failed", cause }), mayPass };
    }
    const { ok, status } = answer.response;
    if (ok) {
      return undefined;
    }
    const { msg = `HTTP ${status}`, code = "upload_failed" } = parseRefusal(answer.text);
    const error = new ApiError(`${place} has failed: ${msg}`, { status, code });
    return { error, mayPass: PASSING_STATUSES.includes(status) };
  }

  async #attempt(index: number, request: HttpRequest, checksHealth = false): Promise<HttpAnswer | Failure> {
    const nodeUrl = this.#urls[index];
    const detector = this.#detectors[index];
    const url = `${nodeUrl}${request.path}`;
    try {
      const { method, body, signal } = request;
      const headers = {
        "Content-Type": "application/json",
        ...request.headers,
        ...(this.#token && { token: this.#token }),
      };
      if (checksHealth) {
        const init = { headers: { ...headers, ...OWN_CHECK } };
        const health = await this.#fetch(`${nodeUrl}/health`, init, this.#timeoutMs, signal, detector);
        // A proxy that doesn't forward this path says nothing about the node.
        if (health.response.status >= 500) {
          return { error: this.#explainStatus("/health", health), isSent: true };
        }
      }
      const init = { method, body, headers };
      const answer = await this.#fetch(url, init, this.#timeoutMs, signal, detector, request.isStreamed);
      return answer.response.ok ? answer : { error: this.#explainStatus(request.path, answer), isSent: true };
    } catch (error) {
      return explainNoAnswer(url, error as Error);
    }
  }

  async #fetch(
    url: string,
    init: RequestInit,
    limitMs: number,
    signal: AbortSignal | undefined,
    detector?: SilenceDetector,
    isStreamed = false,
  ): Promise<HttpAnswer> {
    signal?.throwIfAborted();
    const controller = new AbortController();
    const abort = () => controller.abort();
    const timeOut = () => controller.abort(new Error(`request timeout after ${limitMs} ms`));
    const timer = setTimeout(timeOut, Math.min(limitMs, TIMER_LIMIT_MS));
    signal?.addEventListener("abort", abort);
    detector?.beginRequest();
    try {
      // A redirect would take the token to another address.
      const response = await fetch(url, { ...init, ...UNCACHED, redirect: "manual", signal: controller.signal });
      detector?.reset();
      if (isStreamed && response.ok) {
        return { response, text: "" };
      }
      return { response, text: await (detector ? detector.readText(response) : response.text()) };
    } finally {
      detector?.endRequest();
      clearTimeout(timer);
      signal?.removeEventListener("abort", abort);
    }
  }

  #explainStatus(path: string, { response, text }: HttpAnswer): ApiError {
    const { status } = response;
    const refusal = parseRefusal(text);
    const location = response.headers.get("Location");
    let hint = refusal.hint;
    if (status === 401) {
      hint = this.#token
        ? "token is not the server's backendToken or managerToken"
        : "pass the server's backendToken or managerToken: new WukongApi({ token })";
    } else if (location) {
      hint = `the API has moved to ${location}: use that URL`;
    }
    const reason = refusal.msg ?? refusal.message ?? `HTTP ${status}`;
    const details = {
      status,
      code: refusal.code,
      reason: typeof refusal.reason === "number" ? refusal.reason : 0,
      retryAfterMs: refusal.retry_after_ms,
      incomplete: refusal.incomplete,
    };
    return new ApiError(`${path.split("?")[0]}: ${reason}${hint ? ` (${hint})` : ""}`, details);
  }
}

interface RefusalBody {
  msg?: string;
  message?: string;
  hint?: string;
  code?: string;
  /** Proxies may send a text. */
  reason?: unknown;
  retry_after_ms?: number;
  incomplete?: boolean;
}

function parseRefusal(text: string): RefusalBody {
  try {
    return JSON.parse(text) ?? {};
  } catch {
    // A proxy has answered.
    return {};
  }
}

function explainNoAnswer(url: string, error: Error): Failure {
  const outer = (error.cause ?? error) as NetworkError;
  const cause = outer.errors?.[0] ?? outer;
  const isSent = !NOT_SENT_CODES.includes(cause.code ?? "") && cause.syscall !== "connect";
  const advice = isSent ? "" : "; is the server running, and is this its httpAddr?";
  return {
    error: new ApiError(`no response from ${url.split("?")[0]}: ${cause.message}${advice}`, { cause: error }),
    isSent,
  };
}
