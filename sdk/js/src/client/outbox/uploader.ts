/** The two steps of a message's file before its message is sent: its preparation and its upload. */
import { describeFile, toSeconds } from "../../file-content.js";
import type { PreparedMedia } from "../../media/types.js";
import type { Chat } from "../chats/chat.js";
import { withCode } from "../error-code.js";
import { giveUp } from "../errors.js";
import { decode, toPayload } from "../payload.js";
import type { PickedFile } from "../picked-file.js";
import { createFile, isUnreadable } from "../platform/web-extras.js";
import { Cancellation, Limiter } from "../util.js";
import { COVER } from "./action.js";
import type { ActionRegistry, OutboxContext } from "./action-registry.js";
import type { Attempt, Item, MessageItem } from "./item.js";
import { findOriginalPart } from "./outbox-storage.js";
import { inspectFile, prepareFile } from "./preparation.js";
import { ServerUpload } from "./server-upload.js";
import type { TabCoordinator } from "./tab-coordinator.js";
import { type Upload, type UploadResult, uploadFile } from "./upload.js";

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
    const original = (await checkFile(await this.#coordinator.loadOriginal(item))) as File;
    const { preparation, consent } = item.action;
    const options = {
      mode: preparation === "full" ? "full" : "small",
      wantsCover: this.isForServer(item),
      consent,
    } as const;
    const prepared = await prepareFile(this.#context.host, original, options, cancellation);
    if (item.attempt !== attempt) {
      return;
    }
    const { file, kind, cover, width, height, second, failure } = prepared;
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
    const given = { file: await checkFile(item.file), cancellation, onProgress: showProgress };
    const { file, fields } = item.action.preparation
      ? { file: given.file, fields: undefined }
      : await inspectFile(this.#context.host, item.action, given);
    if (item.attempt !== attempt) {
      return;
    }
    addFields(item, fields);
    showProgress(0);
    const upload = { ...given, file };
    const result = await this.#transfers.run(false, () => this.#transfer(item, upload));
    showProgress(1);
    await this.#onUploaded(item, attempt, result);
  }

  async #transfer(item: MessageItem, upload: Upload): Promise<UploadResult> {
    const { connection, host, list, options } = this.#context;
    // A chat shares its files with its threads, so the app's rules for it cover them.
    const chat = (item.chat as Chat).home;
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

function addFields({ action }: MessageItem, fields: object | undefined): void {
  action.payload = toPayload({ ...decode(action.payload), ...fields });
}
