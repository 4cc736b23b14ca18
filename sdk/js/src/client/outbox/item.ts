/** An action in the outbox, with what this tab knows about its progress. */
import { IMAGE } from "../../file-content.js";
import type { Chat } from "../chats/chat.js";
import type { Connection } from "../connection.js";
import type { ClientErrorCode } from "../error-code.js";
import { BackendError, giveUp } from "../errors.js";
import type { LocalCover } from "../files/local-covers.js";
import { isFileAddress } from "../files/server-files.js";
import { createMessage, type Message } from "../message.js";
import { computeCrc32, decode } from "../payload.js";
import type { PickedFile } from "../picked-file.js";
import { createLocalUrl, revokeLocalUrl } from "../platform/web-extras.js";
import { Backoff, Timer } from "../util.js";
import type { Action, Change, Origin, Sending } from "./action.js";
import type { Sent } from "./sending.js";
import type { ServerUpload } from "./server-upload.js";

/** After this time, an action has waited although the connection never closed. */
const PROMPT_MS = 2_000;
/** Nobody expects an older action to take effect. The server recognises a repeated message for 7 days. */
const AGE_LIMIT_H = 24;
/** The time that a message may need to reach the server, which must still have its file then. */
const EXPIRY_MARGIN_S = 600;

/** The preparation or upload of a file, the transmission of a message, or the call of a change. */
export interface Attempt {
  kind: "prepare" | "upload" | "transmit" | "call";
  /** Set once the request is on its way. It ends the request, or the wait for its answer. */
  cancel?: () => void;
}

/** Where an action stands in this tab. It has no state for its end, because the registry then removes it. */
export type ItemState =
  /** It waits for its turn, for a connection, or for the tab that sends it. */
  | { name: "waiting" }
  /** An answer counts only while its attempt is the one named here. */
  | { name: "running"; attempt: Attempt }
  /** No attempt begins until the timer ends. */
  | { name: "delayed"; timer: Timer }
  /** A message that stays on the screen until the user retries or discards it. */
  | { name: "failed"; error: Error }
  /** The chat has read the message from the server. With an error, this tab had already given it up. */
  | { name: "found"; sent: Sent; error: Error | undefined };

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
  readonly isOfOtherTab: boolean;
  /** Resolves to whether the storage has the action. Undefined before the first write. */
  saving: Promise<boolean> | undefined;
  /** This tab does not take the action over before this time. */
  notBeforeMs = 0;
  /** A file that is still to be prepared. It may have a position, so it is never uploaded. */
  original: File | undefined;
  file: File | PickedFile | undefined;
  cover: File | undefined;
  /** Only this tab has the bytes of the file. */
  hasUnsavedFile = false;
  localUrl: string | undefined;
  #coverUrl: string | undefined;
  progress: number | undefined;
  waitsFor: Message["waitsFor"];
  serverUpload: ServerUpload | undefined;
  #state: ItemState = { name: "waiting" };
  #hasWaited: boolean;
  /** A connection has ended while it carried the message. */
  #wasCutOff = false;
  #failingSinceMs: number | undefined;
  #backoff = new Backoff();

  constructor(action: Action, chat: Chat | undefined, { hasWaited = true, isOfOtherTab = false } = {}) {
    this.action = action;
    this.chat = chat;
    this.#hasWaited = hasWaited;
    this.isOfOtherTab = isOfOtherTab;
  }

  get state(): ItemState["name"] {
    return this.#state.name;
  }

  get attempt(): Attempt | undefined {
    return this.#state.name === "running" ? this.#state.attempt : undefined;
  }

  get error(): Error | undefined {
    return "error" in this.#state ? this.#state.error : undefined;
  }

  get found(): Sent | undefined {
    return this.#state.name === "found" ? this.#state.sent : undefined;
  }

  /** The connection was missing, or an attempt has failed, at some time since the user acted. */
  get hasWaited(): boolean {
    return this.#hasWaited;
  }

  get wasCutOff(): boolean {
    return this.#wasCutOff;
  }

  /** The time of the first temporary failure since the last login. */
  get failingSinceMs(): number | undefined {
    return this.#failingSinceMs;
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

  get needsPreparation(): boolean {
    return this.needsUpload && this.isMessage() && (this.action.preparation ?? "done") !== "done";
  }

  isMessage(): this is MessageItem {
    return this.action.name === "send";
  }

  isChange(): this is ChangeItem {
    return this.action.name !== "send";
  }

  setFile(file: File | PickedFile, cover?: File): void {
    this.#revokeUrls();
    this.original = undefined;
    this.file = file;
    this.cover = cover;
    this.localUrl = "uri" in file ? file.uri : createLocalUrl(file);
    this.#coverUrl = cover && createLocalUrl(cover);
  }

  /** What the bubble of a prepared picture or video shows. A picture without a cover is its own. */
  get #localCover(): LocalCover | undefined {
    const isPicture = this.isMessage() && this.action.preparation && decode(this.action.payload).type === IMAGE;
    const url = this.#coverUrl ?? (isPicture ? this.localUrl : undefined);
    return url ? { url, sizeBytes: (this.cover ?? this.file)?.size ?? 0 } : undefined;
  }

  /** Hands the cover to the caller, so that `release` leaves its URL alone. */
  takeCover(): LocalCover | undefined {
    const cover = this.#localCover;
    this.localUrl = this.localUrl === cover?.url ? undefined : this.localUrl;
    this.#coverUrl = undefined;
    return cover;
  }

  #revokeUrls(shown?: Promise<void>): void {
    for (const url of [this.localUrl, this.#coverUrl]) {
      if (url && this.file && !("uri" in this.file)) {
        void (shown ? shown.then(() => revokeLocalUrl(url)) : revokeLocalUrl(url));
      }
    }
    this.localUrl = this.#coverUrl = undefined;
  }

  // -- transitions

  /** From waiting to running. */
  begin(): Attempt {
    const step = this.needsPreparation ? "prepare" : this.needsUpload ? "upload" : "transmit";
    const attempt: Attempt = { kind: this.isMessage() ? step : "call" };
    this.#enter({ name: "running", attempt });
    return attempt;
  }

  /** To delayed, and after that time to waiting. Any other transition cancels `onDue`. */
  delay(delayMs: number, onDue: () => void): void {
    const timer = new Timer();
    this.#enter({ name: "delayed", timer });
    timer.start(delayMs, () => {
      this.#enter({ name: "waiting" });
      onDue();
    });
  }

  /** From running to delayed after a temporary failure. Each delay is longer than the one before, up to the limit. */
  backOff(onDue: () => void, limitMs = Infinity): void {
    this.#failingSinceMs ??= Date.now();
    this.#hasWaited = true;
    this.delay(Math.min(this.#backoff.nextDelayMs(), limitMs), onDue);
  }

  /** The next failure counts as the first. */
  forgetFailures(): void {
    this.#backoff.reset();
    this.#failingSinceMs = undefined;
  }

  /** From running to waiting: the file is ready for its upload. */
  onPrepared(): void {
    this.#enter({ name: "waiting" });
    this.forgetFailures();
  }

  /** From running to waiting: the file has its address, and the message is still to be sent. */
  onUploaded(): void {
    this.#enter({ name: "waiting" });
    this.#failingSinceMs = undefined;
    this.progress = undefined;
    this.hasUnsavedFile = false;
  }

  /** From delayed to waiting, because earlier failures say nothing about a new connection. */
  onLogin(): void {
    this.forgetFailures();
    if (this.state === "delayed") {
      this.#enter({ name: "waiting" });
    }
  }

  /** A message on the connection waits again. Calls and uploads notice the loss themselves, or need no connection. */
  onClosed(): void {
    this.#hasWaited = true;
    this.serverUpload?.onClosed();
    if (this.attempt?.kind === "transmit") {
      this.#wasCutOff = true;
      this.#enter({ name: "waiting" });
    }
  }

  fail(error: Error): void {
    this.#enter({ name: "failed", error });
    this.progress = undefined;
  }

  /** From failed to waiting, as if the user had acted now. */
  retry(origin: Origin & Pick<Sending, "consent">, hasWaited: boolean): void {
    this.#enter({ name: "waiting" });
    this.action = { ...this.action, ...origin, failure: undefined };
    this.forgetFailures();
    this.#hasWaited = hasWaited;
    this.serverUpload = undefined;
  }

  onFound(sent: Sent): void {
    this.#enter({ name: "found", sent, error: this.error });
  }

  /** To waiting, with the action as the storage or another tab has it. A message that was found stays so. */
  adopt(action: Action): void {
    this.#enter(this.found ? { name: "found", sent: this.found, error: undefined } : { name: "waiting" });
    this.action = action;
    this.progress = undefined;
    this.original = this.needsPreparation ? this.original : undefined;
  }

  /** Leaving a state ends its request or its timer. */
  #enter(state: ItemState): void {
    const previous = this.#state;
    this.#state = state;
    if (previous.name === "running") {
      previous.attempt.cancel?.();
    } else if (previous.name === "delayed") {
      previous.timer.stop();
    }
  }

  /** Frees all that the item holds, when it leaves the outbox. shown: the chat needs the local URL until then. */
  release(shown?: Promise<void>): void {
    if (this.state === "running" || this.state === "delayed") {
      this.#enter({ name: "waiting" });
    }
    this.#revokeUrls(shown);
  }

  /** Returns an error if the action must not be sent any more. epoch: the present content epoch, if that is certain. */
  findObstacle({ installation, now }: Connection, epoch?: string): Error | undefined {
    // The file isn't uploaded again: some tab may have sent the message with this URL.
    const uploaded = this.isMessage() ? this.action.uploaded : undefined;
    if (uploaded && now + EXPIRY_MARGIN_S > uploaded.expiresAt) {
      return giveUp("file_lost", "the server has deleted the file, because it was not sent in time; send it again");
    }
    const isRestored = epoch !== undefined && epoch !== (uploaded?.epoch ?? epoch);
    if (uploaded && (isRestored || installation.differsFrom(uploaded.installation))) {
      return giveUp("file_lost", "the server was restored or reinstalled after the upload; send the file again");
    }
    if (installation.differsFrom(this.action.installation)) {
      return this.#toError(
        "this action was cancelled, because the server was reinstalled while it was pending",
        "installation_changed",
      );
    }
    if (Date.now() - this.action.createdAtMs > AGE_LIMIT_H * 3_600_000) {
      return this.#toError(
        `this action expired after waiting to be sent for more than ${AGE_LIMIT_H} hours`,
        "too_old",
      );
    }
    return undefined;
  }

  #toError(text: string, code: ClientErrorCode): Error {
    return this.isMessage() ? giveUp(code, text) : new BackendError(text, 400, code);
  }

  /** Whether the server has stored the payload that this tab shows. Undefined if it has named no checksum. */
  isConfirmedBy(this: MessageItem, payloadCrc32: number | undefined): boolean | undefined {
    return payloadCrc32 === undefined ? undefined : payloadCrc32 === computeCrc32(this.action.payload);
  }

  /** sent: the server has stored the message. */
  toMessage(this: MessageItem, { uid, now }: Connection, sent?: Sent): Message {
    const { action, error, progress, waitsFor, isOfOtherTab } = this;
    const { clientMsgNo, channelId, channelType } = action;
    const content = decode(action.payload);
    // The server answers 404 until it has the message, and a page would not load the picture again.
    const localUrl = this.localUrl ?? (isFileAddress(content?.url) ? "" : undefined);
    const localCover = this.#localCover?.url;
    const waiting = {
      state: error ? "failed" : "sending",
      messageId: "",
      messageSeq: 0,
      timestamp: now - Math.round((Date.now() - action.createdAtMs) / 1000),
      error,
      progress,
      ...(waitsFor && { waitsFor }),
      localUrl,
      ...(localCover && { localCover }),
      seen: { seq: action.seenSeq, timestamp: action.seen?.timestamp },
    } as const;
    return createMessage({
      key: `own-${clientMsgNo}`,
      clientMsgNo,
      channelId: this.chat?.id ?? channelId,
      channelType,
      fromUid: uid,
      content,
      ...(sent ? { ...sent, timestamp: now } : waiting),
      ...(isOfOtherTab && { isOfOtherTab }),
      ...(action.quotedNo && { quotedNo: action.quotedNo }),
    });
  }
}
