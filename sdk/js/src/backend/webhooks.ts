/** Checks that a request to a back end comes from the server, which signs it with `wukong.webhookSecret`. */
import { ApiError } from "./errors.js";
import { parseAnswer } from "./json.js";
import { HMAC } from "./tokens.js";

const SECRET_MIN_CHARS = 16;

/** The `Headers` of fetch, or the `headers` of a request of node:http, Express, Fastify or Koa. */
type RequestHeaders = Headers | Readonly<Record<string, string | readonly string[] | undefined>>;

export interface WebhookOptions {
  /** How far the time of the request may be from this machine's clock. Default: 300 */
  toleranceS?: number | undefined;
}

/**
 * Checks the signature of a request to a webhook, a pre-send hook or a bot, and resolves to the JSON of its body.
 * Integers that JavaScript would round, such as `message_id`, are strings in it. Payloads stay in base64.
 *
 * Rejects with an `ApiError` of status 401 and the code "invalid_signature" if the server has not signed the request,
 * or not recently. The signature does not cover the URL with its `event`. A copy of a request passes too while it is
 * recent, so ignore repeats, which the server also sends itself.
 *
 * `secret` is the server's `wukong.webhookSecret`. While you change it, pass a list of the new and the old one. `body`
 * is what arrived, as from `express.raw({ type: "application/json", limit: "64mb" })` or `await request.text()`. JSON
 * that was parsed and written again has another signature.
 */
export async function verifyWebhook<Body = unknown>(
  secret: string | readonly string[],
  headers: RequestHeaders,
  body: Uint8Array | string,
  options: WebhookOptions = {},
): Promise<Body> {
  const { toleranceS = 300 } = options;
  const secrets = [secret].flat();
  if (secrets.length === 0 || secrets.some((each) => typeof each !== "string" || each.length < SECRET_MIN_CHARS)) {
    throw new TypeError(
      `the secret must be a string of at least ${SECRET_MIN_CHARS} characters; pass the value of the server's wukong.webhookSecret setting`,
    );
  }
  if (typeof body !== "string" && !ArrayBuffer.isView(body)) {
    throw new TypeError("the webhook body must be bytes or a string; pass the raw request body, before it is parsed");
  }

  const timestamp = readHeader(headers, "X-Wukong-Timestamp", /^\d{1,12}$/);
  // An id has no dot, so a forger cannot move the beginning of a signed body into it.
  const id = readHeader(headers, "X-Wukong-Id", /^[\w-]+$/);
  const signature = Buffer.from(readHeader(headers, "X-Wukong-Signature", /^v1=[\da-f]{64}$/).slice(3), "hex");
  const bytes = Buffer.from(body);
  const signed = Buffer.concat([Buffer.from(`${timestamp}.${id}.`), bytes]);
  const matches = await Promise.all(
    secrets.map(async (each) => {
      const key = await crypto.subtle.importKey("raw", Buffer.from(each), HMAC, false, ["verify"]);
      // Unlike ===, this compares in constant time.
      return crypto.subtle.verify(HMAC, key, signature, signed);
    }),
  );
  if (!matches.includes(true)) {
    throw invalidSignature("wrong signature; pass the server's wukong.webhookSecret and the unmodified request body");
  }
  const isRecent = Math.abs(Date.now() / 1000 - Number(timestamp)) <= toleranceS;
  if (!isRecent) {
    throw invalidSignature(
      `the request's timestamp differs from the current time by more than ${toleranceS} s; check both machines' clocks`,
    );
  }
  return parseAnswer(bytes.toString()) as Body;
}

function readHeader(headers: RequestHeaders, name: string, format: RegExp): string {
  const entries = Symbol.iterator in headers ? [...headers] : Object.entries(headers);
  const value = entries.find(([each]) => each.toLowerCase() === name.toLowerCase())?.[1];
  if (typeof value !== "string" || !format.test(value)) {
    throw invalidSignature(
      `the header ${name} is missing or malformed; the server signs requests only if wukong.webhookSecret is set`,
    );
  }
  return value;
}

function invalidSignature(text: string): ApiError {
  return new ApiError(text, { status: 401, code: "invalid_signature" });
}
