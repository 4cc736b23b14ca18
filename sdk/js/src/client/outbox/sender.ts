/** Carries out this tab's actions when their turn comes, and repeats them after a temporary failure. */
import { decodeBase64 } from "../encodings.js";
import { errorCode, withCode } from "../error-code.js";
import { hasStatus, Refused, toError } from "../errors.js";
import { FAILING_LIMIT_MS } from "../offline-filter.js";
import { isNetworkError } from "../platform/failures.js";
import type { ActionRegistry, OutboxContext } from "./action-registry.js";
import type { Attempt, ChangeItem, Item, MessageItem } from "./item.js";
import type { Queue } from "./queue.js";
import { callChange, isTemporary, transmit } from "./requests.js";
import type { TabCoordinator } from "./tab-coordinator.js";
import { UploadTurns } from "./upload-turns.js";
import type { Uploader } from "./uploader.js";

const TOO_LARGE = 9;
/** For a larger payload the server would close the connection, again after each login. */
const PAYLOAD_LIMIT_BYTES = 640 * 1024;
/** A message of this size may have been the reason why the last connection did not get anything else through. */
const LARGE_BYTES = 16 * 1024;
/** After a login, the other chats have this long before such a message is sent again. */
const HEAD_START_MS = 2_000;
/** An upload begins this soon after the link is back, because it may need most of the time until the next break. */
const BREAK_DELAY_MS = 1_000;

/** Returns an error if the server would not take the payload. */
export function findSizeError(payload: string): Error | undefined {
  return decodeBase64(payload).length > PAYLOAD_LIMIT_BYTES ? new Refused(TOO_LARGE) : undefined;
}

export class Sender {
  #context: OutboxContext;
  #items: ActionRegistry;
  #coordinator: TabCoordinator;
  #uploader: Uploader;
  #turns = new UploadTurns();

  constructor(context: OutboxContext, items: ActionRegistry, coordinator: TabCoordinator, uploader: Uploader) {
    this.#context = context;
    this.#items = items;
    this.#coordinator = coordinator;
    this.#uploader = uploader;
  }

  advance(queue: Queue): void {
    const { connection } = this.#context;
    this.#passTurn();
    if (connection.state === "stopped" || this.#coordinator.isRestoring) {
      return;
    }
    const unprepared = queue.nextPreparation;
    if (unprepared && this.#isReady(unprepared)) {
      void this.#attempt(unprepared);
    }
    for (const item of connection.isLoggedIn || queue.changes.length > 0 ? queue.findDue() : []) {
      if (this.#mayBegin(item) && (!item.needsUpload || this.#turns.request(item))) {
        void this.#attempt(item);
      }
    }
  }

  #passTurn(): void {
    const items = this.#items;
    const next = this.#turns.pass(
      (item) => items.has(item) && items.isMine(item) && items.findQueue(item.action).nextUpload === item,
    );
    if (next) {
      // The wait for its turn is no time of failures.
      next.forgetFailures();
      items.advance(next);
    }
  }

  onLogin(): void {
    for (const item of this.#items.all) {
      item.onLogin();
      if (item.state === "waiting" && item.wasCutOff && item.isMessage() && item.action.payload.length > LARGE_BYTES) {
        item.delay(HEAD_START_MS, () => this.#items.advance(item));
      } else if (item.attempt?.kind === "upload" && item.serverUpload?.claimRestart()) {
        this.#turns.onBroken(item);
        item.backOff(() => this.#items.advance(item));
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

  #isReady(item: Item): boolean {
    return item.state === "waiting" && this.#items.isMine(item) && this.#items.has(item);
  }

  #mayBegin(item: Item): boolean {
    const { calls, connection, files, options } = this.#context;
    if (!this.#isReady(item)) {
      return false;
    }
    // Only a sync tells of a restore, which may have taken an uploaded file.
    if (!files.isCurrent && item.isMessage() && (item.action.uploaded || this.#uploader.isForServer(item))) {
      return false;
    }
    // A back end may be reachable without the connection, so what this page's user does gets one attempt.
    const isFirstCall = item.isChange() && item.waiters.length > 0 && item.failingSinceMs === undefined;
    return connection.isLoggedIn || Boolean(isFirstCall && options.backend && calls.hasLogin);
  }

  /** For a message that has not waited, this runs without an `await`. */
  async #attempt(item: Item): Promise<void> {
    const attempt = item.begin();
    if (attempt.kind !== "prepare") {
      this.#coordinator.onAttempt(item);
    }
    const { isLate } = item;
    const stored = isLate ? await this.#coordinator.read(item) : undefined;
    if (item.attempt !== attempt) {
      return;
    }
    const { connection, list } = this.#context;
    const obstacle = item.findObstacle(connection, list.entries.epoch) ?? this.#uploader.findRefusal(item);
    if (stored === null || (stored && (stored.failure || stored.tab !== item.action.tab))) {
      this.#coordinator.onLost(item, stored);
    } else if (obstacle) {
      this.#items.fail(item, obstacle);
    } else if (item.isChange()) {
      await this.#call(item, attempt);
    } else if (attempt.kind !== "transmit") {
      await this.#advanceFile(item as MessageItem, attempt);
    } else {
      attempt.cancel = this.#transmit(item as MessageItem);
      if (isLate) {
        this.#items.advance(item);
      }
    }
  }

  #transmit(item: MessageItem): () => void {
    const { connection } = this.#context;
    return transmit(
      this.#context,
      item.action,
      (answer) => (answer instanceof Refused ? this.#items.fail(item, answer) : this.#items.end(item, answer)),
      // The server pushes no message to the connection that has sent it, so the chat would not learn of this one.
      ({ sent, payloadCrc32 }) =>
        item.chat?.onAcknowledged(item.toMessage(connection, sent), item.isConfirmedBy(payloadCrc32)),
    );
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

  async #advanceFile(item: MessageItem, attempt: Attempt): Promise<void> {
    const spentCount = item.serverUpload?.spentCount ?? 0;
    const isUpload = attempt.kind === "upload";
    try {
      await (isUpload ? this.#uploader.upload(item, attempt) : this.#uploader.prepare(item, attempt));
    } catch (thrown) {
      const error = toError(thrown);
      if (["unknown", "offline"].includes(errorCode(error))) {
        withCode(error, "upload_failed");
      }
      const isOffline = !this.#context.connection.isLoggedIn && !(error instanceof Refused);
      const isWorthRepeating = "status" in error ? isTemporary(error) : isNetworkError(error) || isOffline;
      const isBroken = isUpload && isWorthRepeating && hasStatus(error, 0);
      if (isBroken && item.attempt === attempt) {
        this.#turns.onBroken(item);
        // The limit of URLs ends such attempts, however far apart the breaks are.
        if ((item.serverUpload?.spentCount ?? 0) > spentCount) {
          item.forgetFailures();
        }
      }
      this.#onFailure(
        item,
        attempt,
        error,
        isWorthRepeating,
        isBroken && item.serverUpload ? BREAK_DELAY_MS : Infinity,
      );
    }
  }

  #onFailure(item: Item, attempt: Attempt, error: Error, isWorthRepeating: boolean, delayLimitMs?: number): void {
    if (item.attempt !== attempt) {
      return;
    }
    const failingMs = Date.now() - (item.failingSinceMs ?? Date.now());
    const isHopeless = this.#context.connection.isLoggedIn && failingMs > FAILING_LIMIT_MS;
    if (!isWorthRepeating || isHopeless) {
      this.#items.fail(item, error);
      return;
    }
    item.backOff(() => this.#items.advance(item), delayLimitMs);
    this.#items.advance(item);
  }
}
