/** The upload of a message's file and cover to the server's own file store, over all its attempts in this tab. */
import type { UploadTarget } from "../answers.js";
import type { ChannelFields } from "../channel.js";
import type { Context } from "../context.js";
import { withCode } from "../error-code.js";
import { BackendError, giveUp, hasStatus } from "../errors.js";
import type { Host } from "../platform/host.js";
import { ignore } from "../util.js";
import type { Uploaded } from "./action.js";
import { runStep, transfer, type Upload, type UploadResult } from "./upload.js";

/** Each URL counts against the user's daily limit with the file's whole size. */
const URLS_LIMIT_COUNT = 5;
/** The URL is unknown, was used by an upload that has broken off or ended, or has expired. */
const SPENT_STATUSES = [404, 408, 409, 410];
/** An upload that only seems broken is begun again this often, and only while that costs little. */
const RESTARTS_LIMIT_COUNT = 2;
const RESTART_LIMIT_MS = 60_000;

type Store = Omit<Uploaded, "expiresAt">;

export class ServerUpload {
  #file: FileUpload;
  #cover: FileUpload;
  /** A later attempt keeps a cover that has arrived, unless a restore or a new installation has taken it. */
  #storedCover: (Uploaded & { url: string }) | undefined;
  #transfer: { beganAtMs: number; progress: number; isSilent: boolean } | undefined;
  #restartsCount = 0;

  constructor(context: Context, chat: ChannelFields) {
    this.#file = new FileUpload(context, chat);
    this.#cover = new FileUpload(context, chat);
  }

  /** The file's URLs that failed attempts have used up. */
  get spentCount(): number {
    return this.#file.spentCount;
  }

  /** store: the server's epoch and installation before the upload. A cover that fails is left out. */
  async run(upload: Upload, cover: File | undefined, store: Store): Promise<UploadResult> {
    const state = { beganAtMs: Date.now(), progress: 0, isSilent: false };
    this.#transfer = state;
    const onProgress = (progress: number) => {
      Object.assign(state, { progress, isSilent: false });
      upload.onProgress(progress);
    };
    const sendCover = () =>
      cover && this.#sendCover({ ...upload, file: cover, onProgress: ignore }, store).catch(ignore);
    // The file gets its URL first, because the daily limit may have room for only one of the two.
    await this.#file.reserve(upload);
    const firstTry = sendCover();
    const { url, size, expires_at: expiresAt } = await this.#file.send({ ...upload, onProgress });
    state.progress = 1;
    const stored = (await firstTry) ?? (await sendCover());
    return {
      fields: { size, url, cover: stored?.url },
      uploaded: { expiresAt: Math.min(expiresAt, stored?.expiresAt ?? Infinity), ...store },
    };
  }

  async #sendCover(upload: Upload, store: Store): Promise<Uploaded & { url: string }> {
    const known = this.#storedCover;
    if (known && known.epoch === store.epoch && known.installation === store.installation) {
      return known;
    }
    const { url, expires_at: expiresAt } = await this.#cover.send(upload);
    this.#storedCover = { url, expiresAt, ...store };
    return this.#storedCover;
  }

  onClosed(): void {
    if (this.#transfer) {
      this.#transfer.isSilent = true;
    }
  }

  /**
   * Returns true if the running upload should begin again, because it has not moved since the connection closed.
   *
   * The request itself reports a break late: it waits for a timeout, or the browser silently repeats it with its spent URL.
   */
  claimRestart(): boolean {
    const { beganAtMs = 0, progress = 0, isSilent = false } = this.#transfer ?? {};
    const isStalled = isSilent && progress > 0 && progress < 1;
    return isStalled && Date.now() - beganAtMs < RESTART_LIMIT_MS && this.#restartsCount++ < RESTARTS_LIMIT_COUNT;
  }
}

/** The URLs and transfers of one file. */
class FileUpload {
  spentCount = 0;
  #context: Context;
  #chat: ChannelFields;
  /** A URL that may still be unused. It is a secret, so it never enters the storage. */
  #target: (UploadTarget & { size: number }) | undefined;

  constructor(context: Context, chat: ChannelFields) {
    this.#context = context;
    this.#chat = chat;
  }

  async reserve(upload: Upload): Promise<UploadTarget & { size: number }> {
    upload.cancellation.throwIfCancelled();
    this.#target ??= await this.#requestTarget(upload);
    return this.#target;
  }

  /** Rejects with the status 0 if the transfer has broken off. */
  async send(given: Upload): Promise<UploadTarget & { size: number }> {
    const { host } = this.#context;
    const target = await this.reserve(given);
    const file = "uri" in given.file ? { ...given.file, size: target.size } : given.file;
    let hasBegun = false;
    const onProgress = (progress: number) => {
      hasBegun ||= progress > 0;
      given.onProgress(progress);
    };
    try {
      await transfer(host, { ...given, file, onProgress }, { ...target, fields: host.prefersForms ? {} : undefined });
      this.#target = undefined;
      return target;
    } catch (error) {
      // A browser may send the whole file again before it reads that the URL is used.
      const hasBrokenOff = hasBegun && error instanceof BackendError && error.status === 0;
      if (hasBrokenOff || hasStatus(error, ...SPENT_STATUSES)) {
        this.#target = undefined;
        throw ++this.spentCount < URLS_LIMIT_COUNT
          ? new BackendError((error as Error).message, 0, "upload_failed")
          : giveUp("upload_failed", `the upload was interrupted ${URLS_LIMIT_COUNT} times`);
      }
      throw hasStatus(error, 507)
        ? new BackendError(
            "the server's file storage is full; try again later, or ask its operator to free up space",
            507,
            "store_full",
          )
        : error;
    }
  }

  async #requestTarget(upload: Upload): Promise<UploadTarget & { size: number }> {
    const { calls, host } = this.#context;
    const { name, type } = upload.file;
    const size = await findSize(host, upload);
    upload.cancellation.throwIfCancelled();
    const target = await calls.call("upload", { ...this.#chat, name, type, size }).catch((error: Error) => {
      // The backend does not forward the call.
      throw hasStatus(error, 404, 501) ? withCode(error, "files_off") : error;
    });
    return { ...target, size };
  }
}

/** The server takes only the exact size, and some pickers name that from before they compressed the picture. */
async function findSize(host: Host, upload: Upload): Promise<number> {
  const { file } = upload;
  const measured =
    "uri" in file
      ? await runStep("reading the size", upload, (cancellation) => host.readSize(file, cancellation)).catch(ignore)
      : undefined;
  const size = measured ?? file.size;
  if (size === undefined || !Number.isSafeInteger(size)) {
    throw giveUp("file_lost", "the file's size cannot be read: if the file exists, set its size field, in bytes");
  }
  return size;
}
