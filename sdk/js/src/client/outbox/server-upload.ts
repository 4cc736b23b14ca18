/** The upload of one file to the server's own store, over all its attempts in this tab. */
import type { Bodies, UploadTarget } from "../answers.js";
import type { ChannelFields } from "../channel.js";
import type { Context } from "../context.js";
import { withCode } from "../error-code.js";
import { BackendError, giveUp, hasStatus } from "../errors.js";
import type { Host } from "../platform/host.js";
import { ignore } from "../util.js";
import { runStep, transfer, type Upload } from "./upload.js";

/** Each address counts against the user's daily limit with the file's whole size. */
const ADDRESSES_LIMIT_COUNT = 5;
/** The address is unknown, was used by an upload that has broken off or ended, or has expired. */
const SPENT_STATUSES = [404, 408, 409, 410];

export class ServerUpload {
  /** An address that may still be unused. It is a secret, so it never enters the storage. */
  #target: UploadTarget | undefined;
  #addressesCount = 0;

  /** Resolves to the addresses that the file was uploaded with, and to its size. */
  async run(context: Context, chat: ChannelFields, given: Upload): Promise<UploadTarget & { size: number }> {
    const { host } = context;
    const size = await findSize(host, given);
    const file = "uri" in given.file ? { ...given.file, size } : given.file;
    for (;;) {
      given.cancellation.throwIfCancelled();
      const target =
        this.#target ?? (await this.#askForAddress(context, { ...chat, name: file.name, type: file.type, size }));
      this.#target = target;
      let hasBegun = false;
      const onProgress = (progress: number) => {
        hasBegun ||= progress > 0;
        given.onProgress(progress);
      };
      try {
        await transfer(host, { ...given, file, onProgress }, { ...target, fields: host.prefersForms ? {} : undefined });
        this.#target = undefined;
        return { ...target, size };
      } catch (error) {
        const isSpent = hasStatus(error, ...SPENT_STATUSES);
        // A browser may send the whole file again before it reads that the address is used.
        if (isSpent || (hasBegun && hasStatus(error, 0))) {
          this.#target = undefined;
        }
        if (!isSpent) {
          throw hasStatus(error, 507) ? new BackendError("the server has no room for files", 507, "store_full") : error;
        }
        given.onProgress(0);
      }
    }
  }

  async #askForAddress({ calls }: Context, body: Bodies["upload"]): Promise<UploadTarget> {
    if (this.#addressesCount >= ADDRESSES_LIMIT_COUNT) {
      throw giveUp("upload_failed", `the upload has failed at ${ADDRESSES_LIMIT_COUNT} addresses`);
    }
    const target = await calls.call("upload", body).catch((error: Error) => {
      // The server or the back end is older than the call.
      throw hasStatus(error, 404, 501) ? withCode(error, "files_off") : error;
    });
    this.#addressesCount++;
    return target;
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
    throw giveUp("file_lost", "the file's size cannot be read: if the file exists, give it the field size, in bytes");
  }
  return size;
}
