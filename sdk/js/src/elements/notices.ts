/** The banners of an element: the state of the connection, and the outcome of the user's last action. */
import { errorCode } from "../client/error-code.js";
import { NO_LOGOUT_REASON } from "../client/errors.js";
import type { ActionFailed, Events } from "../wukong-client.js";
import type { BaseContext } from "./base-context.js";
import { restoreFailedText } from "./composer/draft.js";
import { drawIconButton } from "./controls.js";
import { type Child, h } from "./dom.js";
import type { TextName } from "./options.js";
import { logExplanation } from "./texts/explanations.js";

const CONFIRMATION_MS = 4_000;

interface ChatName {
  channelId: string;
  channelType: number;
}

export class Notices {
  #context: BaseContext;
  #problem: unknown;
  #confirmation: TextName | undefined;
  #timer: ReturnType<typeof setTimeout> | undefined;
  /** It ignores the state "connecting", so that the banner does not flicker with each attempt. */
  #connection: TextName | undefined;
  #logoutReason = "";
  #cleanups: (() => void)[];

  constructor(context: BaseContext) {
    const { client } = context;
    this.#context = context;
    this.#cleanups = [
      client.on("state", (event) => this.#onState(event)),
      client.on("error", (error) => this.#onError(error)),
    ];
    this.#onState({ state: client.state, reason: "" });
    logExplanation(client, client.lastRefusal);
  }

  /** The client keeps trying to log in, but nothing loads or is sent until the ban ends. */
  get isBanned(): boolean {
    return this.#connection === "error.banned";
  }

  /** It stays true during the attempts to reconnect, and is false during the first attempt to connect. */
  get isOffline(): boolean {
    return this.#connection === "offline";
  }

  close(): void {
    this.clear();
    for (const cleanUp of this.#cleanups) {
      cleanUp();
    }
  }

  /** Runs an action of the user, and shows its error. Resolves to whether it has succeeded. */
  async attempt(action: () => unknown): Promise<boolean> {
    this.clear();
    this.#context.redraw();
    try {
      await action();
      return true;
    } catch (error) {
      this.showError(error);
      return false;
    }
  }

  showError(error: unknown): void {
    this.#problem = error;
    this.#context.redraw();
  }

  /** Confirms an action whose effect the user cannot see. */
  confirm(text: TextName): void {
    this.clear();
    this.#confirmation = text;
    this.#timer = setTimeout(this.#dismiss, CONFIRMATION_MS);
    this.#context.redraw();
  }

  clear(): void {
    clearTimeout(this.#timer);
    this.#problem = undefined;
    this.#confirmation = undefined;
  }

  draw(): Child[] {
    const { words } = this.#context;
    return [
      h(
        "div",
        { "aria-live": "polite" },
        this.#connection && h("p.connection", {}, words.get(this.#connection, { reason: this.#logoutReason })),
        this.#confirmation && h("p.confirmation", {}, words.get(this.#confirmation)),
      ),
      this.#problem !== undefined &&
        h(
          "div.problem",
          {},
          h("p", { role: "alert" }, words.describeError(this.#problem)),
          drawIconButton("close", words.get("close"), { onclick: this.#dismiss }),
        ),
    ];
  }

  #dismiss = (): void => {
    this.clear();
    this.#context.redraw();
  };

  #onState({ state, reason, code, error }: Events["state"]): void {
    if (code === "logged_out") {
      this.#logoutReason = reason;
      this.#connection = reason === NO_LOGOUT_REASON ? "loggedOut" : "loggedOutBecause";
    } else if (state === "stopped") {
      this.#connection = error?.status === 401 ? "error.not_logged_in" : "error.stopped";
    } else if (state === "waiting") {
      this.#connection = reason === "banned" ? "error.banned" : "offline";
    } else if (state === "connected" || !(this.#connection === "offline" || this.#connection === "error.banned")) {
      this.#connection = undefined;
    }
  }

  /** Shows a photo that was not shrunk, and the failure of an action from before a reload. The client repeats other work. */
  #onError(error: Error & Partial<ChatName> & { action?: ActionFailed["action"] }): void {
    const { action, channelId = "", channelType = 0 } = error;
    logExplanation(this.#context.client, error);
    // After "lost", another tab may have sent the message, or logged the user out.
    if (action && errorCode(error) !== "lost") {
      restoreFailedText(this.#context.client, action);
    }
    if (errorCode(error) === "shrink_failed" && this.#showsChat({ channelId, channelType })) {
      this.showError(error);
    } else if (action && action.name !== "read" && this.#showsChat(action)) {
      this.showError(error.cause);
    }
  }

  #showsChat({ channelId, channelType }: ChatName): boolean {
    const { client, host, choose } = this.#context;
    return Boolean(choose) || client.chat(channelId, channelType).home === host.chat;
  }
}
