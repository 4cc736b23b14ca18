/** Requests to the app's own back end. Everything about messages uses the client's connection instead. */

const TIMEOUT_MS = 20_000;

export class RequestError extends Error {
  readonly status: number;

  constructor(status: number, text: string) {
    super(text);
    this.status = status;
  }
}

/** Rejects with a text for the user. */
export async function post<Answer>(route: string, body: object = {}): Promise<Answer> {
  const response = await fetch(`/api/${route}`, {
    method: "POST",
    headers: { "Content-Type": "application/json" },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(TIMEOUT_MS),
  }).catch(() => undefined);
  if (response?.ok) {
    return response.json();
  }
  const answer = await response?.json().catch(() => undefined);
  throw new RequestError(response?.status ?? 503, answer?.error ?? "The server does not answer. Try again.");
}
