/** Carries out this tab's actions when their turn comes, and repeats them after a temporary failure. */
import type { Chat } from "../chats/chat.js";
import { decodeBase64 } from "../encodings.js";
import { errorCode, withCode } from "../error-code.js";
import { giveUp, Refused, toError } from "../errors.js";
import { toPayload } from "../files/key-stripping.js";
import { FAILING_LIMIT_MS } from "../offline-filter.js";
import { decode } from "../payload.js";
import { isNetworkError } from "../platform/failures.js";
import { isUnreadable } from "../platform/web-extras.js";
import { Cancellation, Limiter } from "../util.js";
import type { Uploaded } from "./action.js";
import type { ActionRegistry, OutboxContext } from "./action-registry.js";
import type { Attempt, ChangeItem, Item, MessageItem } from "./item.js";
import type { Queue } from "./queue.js";
import { callChange, isTemporary, transmit } from "./requests.js";
import { ServerUpload } from "./server-upload.js";
import type { TabCoordinator } from "./tab-coordinator.js";
import { measureImage, type Upload, uploadFile } from "./upload.js";

const TOO_LARGE = 9;
/** For a larger payload the server would close the connection, again after each login. */
const PAYLOAD_LIMIT_BYTES = 640 * 1024;
/** A message of this size may have been the reason why the last connection did not get anything else through. */
const LARGE_BYTES = 16 * 1024;
/** After a login, the other chats have this long before such a message is sent again. */
const HEAD_START_MS = 2_000;

/** Returns an error if the server would not take the payload. */
export function findSizeError(payload: string): Error | undefined {
  return decodeBase64(payload).length > PAYLOAD_LIMIT_BYTES ? new Refused(TOO_LARGE) : undefined;
}

/** The fields that an upload adds to the content, and what the action keeps beside them. */
interface UploadResult {
  fields: object;
  uploaded?: Uploaded;
}

export class Sender {
  #context: OutboxContext;
  #items: ActionRegistry;
  #coordinator: TabCoordinator;
  #uploads: Limiter;

  constructor(context: OutboxContext, items: ActionRegistry, coordinator: TabCoordinator) {
    this.#context = context;
    this.#items = items;
    this.#coordinator = coordinator;
    this.#uploads = new Limiter(context.host.uploadsLimitCount);
  }

  advance(queue: Queue): void {
    const { connection } = this.#context;
    const canSend = connection.isLoggedIn || (connection.state !== "stopped" && queue.changes.length > 0);
    if (!canSend || this.#coordinator.isRestoring) {
      return;
    }
    for (const item of queue.findDue()) {
      if (this.#mayBegin(item)) {
        void this.#attempt(item);
      }
    }
  }

  onLogin(): void {
    for (const item of this.#items.all) {
      item.onLogin();
      if (item.state === "waiting" && item.wasCutOff && item.isMessage() && item.action.payload.length > LARGE_BYTES) {
        item.delay(HEAD_START_MS, () => this.#items.advance(item));
      }
    }
    this.#items.advanceAll();
  }

  onClosed(): void {
    for (const item of this.#items.all) {
      item.onClosed();
      this.#items.findQueue(item.action).rewind();
    }
  }

  /** Returns an error if this tab is known to have no place for the item's file. */
  findFileRefusal(item: Item): Error | undefined {
    if (!this.#needsServerUpload(item)) {
      return undefined;
    }
    return item.action.isForServer
      ? this.#context.files.findRefusal(item.file?.size)
      : giveUp("upload_failed", "the file was meant for the option upload, which this client lacks");
  }

  #needsServerUpload(item: Item): item is MessageItem {
    return item.needsUpload && !this.#context.options.upload;
  }

  #mayBegin(item: Item): boolean {
    const { calls, connection, files, options } = this.#context;
    if (item.state !== "waiting" || !this.#items.isMine(item) || !this.#items.has(item)) {
      return false;
    }
    // Only a sync tells of a restore, which may have taken an uploaded file.
    if (!files.isCurrent && item.isMessage() && (item.action.uploaded || this.#needsServerUpload(item))) {
      return false;
    }
    // A back end may be reachable without the connection, so what this page's user does gets one attempt.
    const isFirstCall = item.isChange() && item.waiters.length > 0 && item.failingSinceMs === undefined;
    return connection.isLoggedIn || Boolean(isFirstCall && options.backend && calls.hasLogin);
  }

  /** For a message that has not waited, this runs without an `await`. */
  async #attempt(item: Item): Promise<void> {
    const attempt = item.begin();
    this.#coordinator.onAttempt(item);
    const { isLate } = item;
    const stored = isLate ? await this.#coordinator.read(item) : undefined;
    if (item.attempt !== attempt) {
      return;
    }
    const { connection, list } = this.#context;
    const obstacle = item.findObstacle(connection, list.entries.epoch) ?? this.findFileRefusal(item);
    if (stored === null || (stored && (stored.failure || stored.tab !== item.action.tab))) {
      this.#coordinator.onLost(item, stored);
    } else if (obstacle) {
      this.#items.fail(item, obstacle);
    } else if (item.isChange()) {
      await this.#call(item, attempt);
    } else if (attempt.kind === "upload") {
      await this.#upload(item as MessageItem, attempt);
    } else {
      attempt.cancel = transmit(this.#context, (item as MessageItem).action, (answer) =>
        answer instanceof Refused ? this.#items.fail(item, answer) : this.#items.end(item, answer),
      );
      if (isLate) {
        this.#items.advance(item);
      }
    }
  }

  async #call(item: ChangeItem, attempt: Attempt): Promise<void> {
    const { changes } = item.chat;
    changes.isCalling = !item.action.body.message_id && item.action.belowSeq === undefined;
    try {
      const isMade = await callChange(this.#context, item, () => item.attempt === attempt).finally(() => {
        changes.isCalling = false;
      });
      if (item.attempt === attempt) {
        this.#items.end(item, { isNeedless: !isMade });
      }
    } catch (thrown) {
      const error = toError(thrown);
      this.#onFailure(item, attempt, error, isTemporary(error));
    }
  }

  async #upload(item: MessageItem, attempt: Attempt): Promise<void> {
    const cancellation = new Cancellation();
    const showProgress = (progress: number) => {
      if (item.attempt === attempt) {
        item.progress = progress;
        this.#items.show(item);
      }
    };
    attempt.cancel = () => cancellation.cancel();
    try {
      await this.#coordinator.loadFile(item);
      const { file } = item;
      if (!file) {
        throw giveUp("file_lost", "the file was not kept");
      }
      // An upload reports such a file like a lost connection, so it would be repeated and hold up the chat.
      if (!("uri" in file) && (await isUnreadable(file))) {
        throw giveUp("file_lost", "the file cannot be read");
      }
      const size = await measureImage(file);
      if (item.attempt !== attempt) {
        return;
      }
      addFields(item, size);
      showProgress(0);
      const upload = { file, cancellation, onProgress: showProgress };
      const result = await this.#uploads.run(false, () => this.#transfer(item, upload));
      showProgress(1);
      await this.#onUploaded(item, attempt, result);
    } catch (thrown) {
      const error = toError(thrown);
      if (["unknown", "offline"].includes(errorCode(error))) {
        withCode(error, "upload_failed");
      }
      const isOffline = !this.#context.connection.isLoggedIn && !(error instanceof Refused);
      this.#onFailure(
        item,
        attempt,
        error,
        "status" in error ? isTemporary(error) : isNetworkError(error) || isOffline,
      );
    }
  }

  async #transfer(item: MessageItem, upload: Upload): Promise<UploadResult> {
    const { connection, host, list, options } = this.#context;
    const chat = item.chat as Chat;
    const askApp = options.upload?.bind(options, upload.file as File, chat);
    if (askApp) {
      return { fields: { url: await uploadFile(host, upload, askApp) } };
    }
    const before = { epoch: list.entries.epoch, installation: connection.installation.id };
    item.serverUpload ??= new ServerUpload();
    const { url, size, expires_at: expiresAt } = await item.serverUpload.run(this.#context, chat.fields, upload);
    return { fields: { size, url }, uploaded: { expiresAt, ...before } };
  }

  /** The first address in the storage counts, also if another tab has taken over and uploads the file too. */
  async #onUploaded(item: MessageItem, attempt: Attempt, { fields, uploaded }: UploadResult): Promise<void> {
    const stored = await this.#coordinator.read(item);
    if (item.attempt !== attempt) {
      return;
    }
    if (stored === null || (stored?.name === "send" && !stored.file)) {
      this.#coordinator.onLost(item, stored);
      return;
    }
    addFields(item, fields);
    item.action.uploaded = uploaded;
    item.action.file = undefined;
    this.#items.save(item);
    await item.saving;
    this.#items.saved?.removeFile(item.action.id);
    if (item.attempt === attempt) {
      item.onUploaded();
      this.#items.show(item);
      this.#items.advance(item);
    }
  }

  #onFailure(item: Item, attempt: Attempt, error: Error, isWorthRepeating: boolean): void {
    if (item.attempt !== attempt) {
      return;
    }
    const failingMs = Date.now() - (item.failingSinceMs ?? Date.now());
    const isHopeless = this.#context.connection.isLoggedIn && failingMs > FAILING_LIMIT_MS;
    if (!isWorthRepeating || isHopeless) {
      this.#items.fail(item, error);
      return;
    }
    item.backOff(() => this.#items.advance(item));
    this.#items.advance(item);
  }
}

function addFields({ action }: MessageItem, fields: object | undefined): void {
  action.payload = toPayload({ ...decode(action.payload), ...fields });
}
