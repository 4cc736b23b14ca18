/** The two steps of a message's file before its message is sent: its preparation and its upload. */
import { describeFile, findMediaType, IMAGE, isVague, toSeconds } from "../../file-content.js";
import type { PreparedMedia } from "../../media/types.js";
import type { Chat } from "../chats/chat.js";
import { withCode } from "../error-code.js";
import { BackendError, giveUp, toError } from "../errors.js";
import { decode, toPayload } from "../payload.js";
import type { PickedFile } from "../picked-file.js";
import { createFile, isUnreadable, readPictureType } from "../platform/web-extras.js";
import { Cancellation, Limiter } from "../util.js";
import { COVER } from "./action.js";
import type { ActionRegistry, OutboxContext } from "./action-registry.js";
import type { Attempt, Item, MessageItem } from "./item.js";
import { findOriginalPart } from "./outbox-storage.js";
import { ServerUpload } from "./server-upload.js";
import type { TabCoordinator } from "./tab-coordinator.js";
import { measureImage, type Upload, type UploadResult, uploadFile } from "./upload.js";

export class Uploader {
  #context: OutboxContext;
  #items: ActionRegistry;
  #coordinator: TabCoordinator;
  #transfers: Limiter;

  constructor(context: OutboxContext, items: ActionRegistry, coordinator: TabCoordinator) {
    this.#context = context;
    this.#items = items;
    this.#coordinator = coordinator;
    this.#transfers = new Limiter(context.host.uploadsLimitCount);
  }

  isForServer(item: Item): item is MessageItem {
    return item.needsUpload && !this.#context.options.upload;
  }

  /** Returns an error if this tab is known to have no place for the item's file. */
  findRefusal(item: Item): Error | undefined {
    if (!this.isForServer(item)) {
      return undefined;
    }
    if (!item.action.isForServer) {
      return giveUp(
        "upload_failed",
        "the file was queued by a client with the upload option, but this client does not have that option",
      );
    }
    // A photo may still shrink below the limit.
    const video = item.original?.type.startsWith("video/") ? item.original : undefined;
    return this.#context.files.findRefusal((item.file ?? video)?.size);
  }

  /** Replaces the original by the prepared file and its cover, here and in the storage. */
  async prepare(item: MessageItem, attempt: Attempt): Promise<void> {
    const cancellation = new Cancellation();
    attempt.cancel = () => cancellation.cancel();
    const prepared = await this.#prepareOriginal(item, cancellation);
    if (item.attempt !== attempt) {
      return;
    }
    const { file, kind, cover, width, height, second, failure } = prepared;
    if (prepared.mayHavePosition && item.action.consent === "missing") {
      throw giveUp(
        "may_have_position",
        "the file was not sent, because it may contain a GPS location that cannot be removed; call retry() to send it anyway",
      );
    }
    if (failure) {
      this.#context.emit("error", describeFailure(item, file, failure));
    }
    item.setFile(file, cover && createFile(cover, COVER.name, COVER.type));
    await this.#coordinator.saveFile(item);
    if (item.attempt !== attempt) {
      return;
    }
    const { action } = item;
    const described = { media_type: undefined, ...describeFile(file, kind === "picture"), width, height };
    addFields(item, { ...described, second: decode(action.payload).second ?? toSeconds(second) });
    action.file = { name: file.name, type: file.type };
    action.preparation = "done";
    this.#items.save(item);
    await item.saving;
    this.#items.saved?.removeFiles(action.id, [findOriginalPart(action)]);
    if (item.attempt !== attempt) {
      return;
    }
    // The storage may have had no room for the result beside the original.
    if (item.hasUnsavedFile) {
      void this.#coordinator.saveFile(item);
    }
    const refusal = this.findRefusal(item);
    if (refusal) {
      throw refusal;
    }
    item.onPrepared();
    this.#items.show(item);
    this.#items.advance(item);
  }

  async #prepareOriginal(item: MessageItem, cancellation: Cancellation): Promise<PreparedMedia> {
    const check = await item.check;
    const original = (await checkFile(await this.#coordinator.loadOriginal(item))) as File;
    if (check?.skipsPreparation) {
      return { file: original, kind: "file", mayHavePosition: false };
    }
    cancellation.throwIfCancelled();
    const mode = item.action.preparation === "full" ? "full" : "small";
    const prepared = await this.#context.host
      .prepareFile?.(original, mode, this.isForServer(item), cancellation)
      .catch((error) => {
        // Browsers don't tell a missing network from a missing file.
        throw new BackendError(toError(error).message, 0, "upload_failed");
      });
    if (!prepared) {
      throw giveUp("upload_failed", "this platform cannot process the photo or video before the upload");
    }
    return prepared;
  }

  /** Uploads the file and its cover, and stores the message with their URLs. */
  async upload(item: MessageItem, attempt: Attempt): Promise<void> {
    const cancellation = new Cancellation();
    const showProgress = (progress: number) => {
      if (item.attempt === attempt) {
        item.progress = progress;
        this.#items.show(item);
      }
    };
    attempt.cancel = () => cancellation.cancel();
    await this.#coordinator.loadFile(item);
    const { file, fields } = await inspectFile(item, await checkFile(item.file));
    if (item.attempt !== attempt) {
      return;
    }
    addFields(item, fields);
    showProgress(0);
    const upload = { file, cancellation, onProgress: showProgress };
    const result = await this.#transfers.run(false, () => this.#transfer(item, upload));
    showProgress(1);
    await this.#onUploaded(item, attempt, result);
  }

  async #transfer(item: MessageItem, upload: Upload): Promise<UploadResult> {
    const { connection, host, list, options } = this.#context;
    const chat = item.chat as Chat;
    const askApp = options.upload?.bind(options, upload.file as File, chat);
    if (askApp) {
      return { fields: { url: await uploadFile(host, upload, askApp) } };
    }
    const store = { epoch: list.entries.epoch, installation: connection.installation.id };
    item.serverUpload ??= new ServerUpload(this.#context, chat.fields);
    return item.serverUpload.run(upload, item.cover, store);
  }

  /** The first URL in the storage counts, also if another tab has taken over and uploads the file too. */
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
    this.#items.saved?.removeFilesOf(item.action);
    if (item.attempt === attempt) {
      item.onUploaded();
      this.#items.show(item);
      this.#items.advance(item);
    }
  }
}

/** Returns the error that tells the program of a picture that is sent without being shrunk, or without a cover. */
function describeFailure({ action }: MessageItem, file: File, failure: NonNullable<PreparedMedia["failure"]>): Error {
  const { channelId, channelType, clientMsgNo } = action;
  const consequence = failure.code === "shrink_failed" ? "in full size" : "without a thumbnail";
  const error = new Error(`${file.name} is sent ${consequence}, because the browser cannot draw it: ${failure.reason}`);
  return withCode(Object.assign(error, { channelId, channelType, clientMsgNo }), failure.code);
}

async function checkFile(file: File | PickedFile | undefined): Promise<File | PickedFile> {
  if (!file) {
    throw giveUp("file_lost", "the file was not kept");
  }
  // An upload reports such a file like a lost connection, so it would be repeated and hold up the chat.
  if (!("uri" in file) && (await isUnreadable(file))) {
    throw giveUp("file_lost", "the file cannot be read; attach it again");
  }
  return file;
}

/** Returns the file with its media type, and the fields of the content that only its bytes give. */
async function inspectFile({ action }: MessageItem, given: File | PickedFile) {
  if (action.preparation) {
    return { file: given, fields: undefined };
  }
  const type = !("uri" in given) && isVague(findMediaType(given)) ? await readPictureType(given) : undefined;
  const file = (type && createFile(given as File, given.name, type)) || given;
  return { file, fields: { ...(type && { type: IMAGE, media_type: undefined }), ...(await measureImage(file)) } };
}

function addFields({ action }: MessageItem, fields: object | undefined): void {
  action.payload = toPayload({ ...decode(action.payload), ...fields });
}
