/** The pictures and players that have failed to load. A browser doesn't say why, so this asks the server. */
import type { Message } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { explainFailure, type LoadFailure } from "./attachment-model.js";

/** The pause before each check of a file. After the last, only the user or a reconnect tries again. */
const CHECK_DELAYS_MS = [0, 2_000, 5_000, 15_000, 60_000, 240_000];
const CHECK_TIMEOUT_MS = 10_000;

interface History {
  readonly url: string;
  /** Undefined while the file has another chance. */
  failure: LoadFailure | undefined;
  mayHavePassed: boolean;
  checksCount: number;
}

async function fetchStatus(url: string): Promise<number> {
  try {
    const signal = AbortSignal.timeout(CHECK_TIMEOUT_MS);
    return (await fetch(url, { method: "HEAD", cache: "no-store", credentials: "omit", signal })).status;
  } catch {
    return 0;
  }
}

export class LoadFailures {
  #context: Context;
  /** By payload. An edit brings a new one, and a reaction none. */
  #histories = new WeakMap<object, History>();
  #timers = new Set<ReturnType<typeof setTimeout>>();
  #wasConnected = true;

  constructor(context: Context) {
    this.#context = context;
  }

  find(message: Message): LoadFailure | undefined {
    return this.#findHistory(message)?.failure;
  }

  add(message: Message): void {
    const { url = "", isStored } = message.image ?? message.file ?? {};
    // A picture gets a second chance unnoticed. A player would need a second click, only to fail again.
    const first = { url, failure: undefined, mayHavePassed: Boolean(message.image), checksCount: 0 };
    const history: History = this.#findHistory(message) ?? first;
    this.#histories.set(message.content, history);
    if (isStored && !history.failure) {
      this.#checkLater(message, history);
    }
    history.failure ??= "fileUnavailable";
    this.#context.redraw();
  }

  retry({ content }: Message): void {
    this.#histories.delete(content);
    this.#context.redraw();
  }

  /** Tries all files again after a reconnect, because the network or a restore may have been the reason. */
  followConnection(): void {
    const isConnected = this.#context.client.state === "connected";
    if (isConnected && !this.#wasConnected) {
      this.clear();
    }
    this.#wasConnected = isConnected;
  }

  clear(): void {
    this.#histories = new WeakMap();
    this.#timers.forEach(clearTimeout);
    this.#timers.clear();
  }

  /** The address can change without the payload, as at the end of an upload. */
  #findHistory({ content, image, file }: Message): History | undefined {
    const history = this.#histories.get(content);
    return history?.url === (image ?? file)?.url ? history : undefined;
  }

  #checkLater(message: Message, history: History): void {
    const delayMs = CHECK_DELAYS_MS[history.checksCount++];
    if (delayMs !== undefined) {
      const timer = setTimeout(() => {
        this.#timers.delete(timer);
        void this.#check(message, history);
      }, delayMs);
      this.#timers.add(timer);
    }
  }

  async #check(message: Message, history: History): Promise<void> {
    const isCurrent = () => this.#findHistory(message) === history;
    const status = isCurrent() ? await fetchStatus(history.url) : 0;
    if (!isCurrent()) {
      return;
    }
    history.failure = explainFailure(status, history.mayHavePassed);
    history.mayHavePassed = history.failure === "fileUnavailable";
    if (history.mayHavePassed) {
      this.#checkLater(message, history);
    }
    this.#context.redraw();
  }
}
