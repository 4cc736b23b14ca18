/** Requests to the app's back end, each with a time limit. */
import { READ_CALLS } from "./answers.js";
import type { Backend, HeaderSource } from "./calls.js";
import { BackendError, createCallError } from "./errors.js";
import { estimateTransferMs, Patience } from "./pace.js";
import type { Host } from "./platform/host.js";
import { APP_TIMEOUT_MS, type Cancellation, withTimeLimit } from "./util.js";

/** Enough for the largest answer at 32 kbit/s. */
const PATIENCE_LIMIT = 8;

/** target: the app's function, or the address below which each call is posted by its name. */
export function createTransport(
  host: Host,
  target: Backend | string | URL,
  headers: HeaderSource | undefined,
): Backend {
  const patience = new Patience(PATIENCE_LIMIT);
  return (name, body) => {
    const isRead = READ_CALLS.includes(name);
    const factor = isRead ? patience.factor : 1;
    const text = JSON.stringify(body);
    return withTimeLimit(
      `the call ${name}`,
      APP_TIMEOUT_MS * factor + estimateTransferMs(text.length),
      (cancellation) => {
        cancellation.listen(() => isRead && patience.onTimeout(factor));
        return typeof target === "function"
          ? target(name, body)
          : post(host, `${target}`.replace(/\/?$/, `/${name}`), headers, text, cancellation);
      },
    );
  };
}

async function post(
  host: Host,
  url: string,
  source: HeaderSource | undefined,
  body: string,
  cancellation: Cancellation,
) {
  const headers = { "Content-Type": "application/json", ...(typeof source === "function" ? await source() : source) };
  const response = await host.post(url, headers, body, cancellation).catch((error: Error) => {
    throw new BackendError(`no response from ${url}: ${error.message}`, undefined, "offline");
  });
  const answer = parseAnswer(response.text);
  if (response.status < 300 && answer) {
    return answer;
  }
  const text =
    answer?.msg ??
    `${url} returned ${response.status} without JSON: check that your backend serves the chat at this URL`;
  throw createCallError(text, response.status, answer ?? {});
}

function parseAnswer(text: string) {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}
