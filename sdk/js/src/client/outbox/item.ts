/** An action in the outbox, with what this tab knows about its progress. */
import type { Chat } from "../chats/chat.js";
import type { Connection } from "../connection.js";
import { BackendError, Refused } from "../errors.js";
import { createMessage, type Message } from "../message.js";
import { decode } from "../payload.js";
import type { PickedFile } from "../picked-file.js";
import { Backoff, Timer } from "../util.js";
import type { Action, Change, Sending } from "./action.js";
import type { Sent } from "./sending.js";

/** After this time, an action has waited although the connection never closed. */
const PROMPT_MS = 2_000;
/** Nobody expects an older action to take effect. The server recognises a repeated message for 7 days. */
const AGE_LIMIT_H = 24;

/** An upload, the transmission of a message, or the call of a change. */
export interface Attempt {
  kind: "upload" | "transmit" | "call";
  /** Set once the request is on its way. It ends the request, or the wait for its answer. */
  cancel?: () => void;
}

export interface Waiter {
  resolve(sent: Sent | undefined): void;
  reject(error: Error): void;
}

export type MessageItem = Item & { action: Sending };
export type ChangeItem = Item & { action: Change; chat: Chat };

export class Item {
  action: Action;
  /** The chat that shows the action. Commands and messages that are not stored have none, and skip the storage. */
  readonly chat: Chat | undefined;
  /** The promises of this tab's program. */
  waiters: Waiter[] = [];
  /** Another tab has announced the action, so the event "message" reports its message. */
  isOfOtherTab = false;
  /** The connection was missing at some time since the user acted. */
  hasWaited = true;
  /** Resolves to whether the storage has the action. Undefined before the first write. */
  saving: Promise<boolean> | undefined;
  /** A connection has ended while it carried the message. */
  wasCutOff = false;
  /** This tab does not take the action over before this time. */
  notBeforeMs = 0;
  attempt: Attempt | undefined;
  error: Error | undefined;
  /** The chat has found the message on the server. */
  found: Sent | undefined;
  file: File | PickedFile | undefined;
  /** Only this tab has the bytes of the file. */
  hasUnsavedFile = false;
  localUrl: string | undefined;
  progress: number | undefined;
  /** The time of the first failure since the login after which the action is repeated. */
  failingSinceMs: number | undefined;
  readonly retryTimer = new Timer();
  readonly backoff = new Backoff();

  constructor(action: Action, chat: Chat | undefined) {
    this.action = action;
    this.chat = chat;
  }

  /** Whether others may have written since the user acted, without the user seeing it. */
  get isLate(): boolean {
    return this.hasWaited || Date.now() - this.action.createdAtMs > PROMPT_MS;
  }

  /** The message is on the connection, and waits for its acknowledgement. */
  get isTransmitted(): boolean {
    return this.attempt?.kind === "transmit" && this.attempt.cancel !== undefined;
  }

  get needsUpload(): boolean {
    return this.isMessage() && this.action.file !== undefined;
  }

  isMessage(): this is MessageItem {
    return this.action.name === "send";
  }

  isChange(): this is ChangeItem {
    return this.action.name !== "send";
  }

  setFile(file: File | PickedFile): void {
    this.file = file;
    this.localUrl = "uri" in file ? file.uri : URL.createObjectURL(file);
  }

  /** Ends the attempt that runs, or the wait for the next one. */
  interrupt(): void {
    this.attempt?.cancel?.();
    this.attempt = undefined;
    this.retryTimer.stop();
  }

  /** Frees all that the item holds. */
  release(): void {
    this.interrupt();
    if (this.localUrl && this.file && !("uri" in this.file)) {
      URL.revokeObjectURL(this.localUrl);
    }
    this.localUrl = undefined;
  }

  /** Returns an error if the action is too old to be sent. */
  findAgeError(): Error | undefined {
    if (Date.now() - this.action.createdAtMs <= AGE_LIMIT_H * 3_600_000) {
      return undefined;
    }
    const text = `it has waited for more than ${AGE_LIMIT_H} hours`;
    return this.isMessage() ? new Refused(0, text) : new BackendError(text, 400, "too_old");
  }

  /** sent: the server has stored the message. */
  toMessage(this: MessageItem, { uid, now }: Connection, sent?: Sent): Message {
    const { action, error, progress, localUrl, isOfOtherTab } = this;
    const { clientMsgNo, channelId, channelType } = action;
    const waiting = {
      state: error ? "failed" : "sending",
      messageId: "",
      messageSeq: 0,
      timestamp: now - Math.round((Date.now() - action.createdAtMs) / 1000),
      error,
      progress,
      localUrl,
    } as const;
    return createMessage({
      key: `own-${clientMsgNo}`,
      clientMsgNo,
      channelId,
      channelType,
      fromUid: uid,
      content: decode(action.payload),
      ...(sent ? { ...sent, timestamp: now } : waiting),
      ...(isOfOtherTab && { isOfOtherTab }),
      ...(action.quotedNo && { quotedNo: action.quotedNo }),
    });
  }
}
