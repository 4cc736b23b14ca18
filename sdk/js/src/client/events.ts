/** The events of the client. */

import type { ErrorCode } from "./error-code.js";
import { dispatch, Target } from "./event-target.js";
import type { Message } from "./message.js";
import { runSoon } from "./util.js";

/**
 * The state of the connection.
 *
 * "waiting": the connection is lost or the login failed, and the client tries again. "stopped": only `start` connects.
 */
export type State = "connecting" | "connected" | "waiting" | "stopped";

export interface Events {
  state: {
    state: State;
    /** The reason for the state, as a text for developers. */
    reason: string;
    /** The reason why the client has stopped by itself: "logged_out", "user_changed", or the code of `error`. */
    code?: ErrorCode;
    /** With the code "logged_out": the `reason_code` of the logout, by default 12. Its text is in `reason`. */
    reasonCode?: number;
    /** The error of a rejected login that has stopped the client. Its `status` is 401 if the login has expired. */
    error?: Error & { status?: number | undefined };
  };
  /** A message that this client did not send. With chats: each once, and in the order of its channel. */
  message: Message;
  /** A message of a chat's `messages` was edited, recalled, erased or rewritten by a hook, or its stream has ended. */
  update: Message;
  /** A command message that this client did not send. With chats: each since the program's start, once and in order. */
  command: Message;
  /** Work in the background has failed, and not for lack of a network. A read is repeated, except after 400 or 403. */
  error: Error;
  /** An event of a message stream as the server sends it. Chats apply these themselves. */
  stream: {
    type: string;
    client_msg_no: string;
    message_id: string;
    event_key: string;
    // biome-ignore lint/suspicious/noExplicitAny: any JSON of the bot, which programs read without a check
    payload?: any;
    [field: string]: unknown;
  };
  /** After each login: whether the server sends the event "change". */
  hints: { enabled: boolean };
  /** A hint of the server. Chats follow these themselves. */
  change: {
    channelId: string;
    channelType: number;
    type: "message_updated" | "message_reacted" | "message_pinned" | "message_read";
  };
}

export type Emit = <Name extends keyof Events>(name: Name, detail: Events[Name]) => void;

/** Logs the failure of an async listener. As an unhandled rejection, it would end a Node.js process. */
function notify<Value>(listener: (value: Value) => unknown, value: Value): void {
  const result = listener(value);
  if (result instanceof Promise) {
    result.catch((error) => console.error("a listener of WukongClient has failed:", error));
  }
}

/** Returns a function that removes the listener. */
export function listen<Detail>(target: EventTarget, name: string, listener: (detail: Detail) => void): () => void {
  const handle = (event: Event) => {
    notify(listener, (event as CustomEvent<Detail>).detail);
  };
  target.addEventListener(name, handle);
  return () => target.removeEventListener(name, handle);
}

/** Notifies subscribers of changes. All changes of one turn of the event loop cause one notification. */
export class Renderer {
  #target = new Target();
  #isScheduled = false;

  schedule(): void {
    if (this.#isScheduled) {
      return;
    }
    this.#isScheduled = true;
    runSoon(() => {
      this.#isScheduled = false;
      dispatch(this.#target, "render");
    });
  }

  /** Calls the listener now, and whenever `read` returns another value. Returns a function that ends this. */
  watch<Value>(read: () => Value, listener: (value: Value) => void): () => void {
    let shown = read();
    notify(listener, shown);
    return listen(this.#target, "render", () => {
      if (shown !== read()) {
        shown = read();
        notify(listener, shown);
      }
    });
  }
}
