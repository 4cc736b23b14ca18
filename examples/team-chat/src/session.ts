/** The user's login. The browser remembers whose it is, so that the page starts without a network. */
import { post, RequestError } from "./backend";

const KEY = "team-chat-account";
const RETRY_LIMIT_MS = 10_000;

export interface Account {
  uid: string;
  /** Wukong's WebSocket address. */
  url: string;
}

export interface Session extends Account {
  token: string;
}

/** Resolves to null if the user is not logged in, and rejects if the back end cannot tell. */
export async function fetchSession(): Promise<Session | null> {
  try {
    const session = await post<Session>("session");
    storeAccount({ uid: session.uid, url: session.url });
    return session;
  } catch (error) {
    if (error instanceof RequestError && error.status === 401) {
      storeAccount(null);
      return null;
    }
    throw error;
  }
}

/** Repeats the request until the back end answers, because a failure says nothing about the login. */
export async function waitForSession(): Promise<Session | null> {
  for (let delayMs = 500; ; delayMs = Math.min(2 * delayMs, RETRY_LIMIT_MS)) {
    try {
      return await fetchSession();
    } catch {
      await new Promise((resolve) => setTimeout(resolve, delayMs));
    }
  }
}

export function readAccount(): Account | null {
  try {
    return JSON.parse(localStorage.getItem(KEY) ?? "null");
  } catch {
    return null;
  }
}

export function storeAccount(account: Account | null): void {
  try {
    localStorage.setItem(KEY, JSON.stringify(account));
  } catch {
    // With a full or forbidden storage, the page only needs a network to start.
  }
}
