/** What the client knows about the files that the server stores, and the URLs from which it loads them. */
import type { FilesShape, FileUrlsAnswer, FileUrlsFields, SyncAnswer } from "../answers.js";
import type { Background } from "../background.js";
import type { Calls } from "../calls.js";
import type { CheckedContent, FileContent } from "../content.js";
import { errorCode, withCode } from "../error-code.js";
import { BackendError, giveUp, hasStatus, toError } from "../errors.js";
import type { Message } from "../message.js";
import { findFileId, toPresentUrl } from "./urls.js";

const NOT_FORWARDED =
  "the server's files are private, but the backend does not forward the call file_urls: " +
  "forward file_urls like the history call";

export function isFileAddress(url: unknown): boolean {
  return findFileId(url) !== undefined;
}

export class ServerFiles {
  /** A sync has ended since the login, so the client knows what it can about the files and about a restore. */
  isCurrent = false;
  /** null: the server stores no files. undefined: neither a sync nor the stored copy has said. */
  #settings: FilesShape | null | undefined;
  /** A message stays the same object while the settings do, so that pages need not draw it again. */
  #shown = new WeakMap<Message, Message>();
  #hasReportedBackend = false;
  #onChange: (haveKeysEnded: boolean) => void;
  #onCurrent: () => void;

  constructor(onChange: (haveKeysEnded: boolean) => void, onCurrent: () => void) {
    this.#onChange = onChange;
    this.#onCurrent = onCurrent;
  }

  get settings(): FilesShape | undefined {
    return this.#settings ?? undefined;
  }

  /** Whether a download needs a key of the user. */
  get needsKeys(): boolean {
    return this.#settings?.access === "members";
  }

  /** Takes the settings of a sync or of the stored copy. */
  set(settings: FilesShape | null | undefined): void {
    const hasChanged = JSON.stringify(settings ?? null) !== JSON.stringify(this.#settings ?? null);
    const haveKeysEnded = settings?.key_version !== this.#settings?.key_version;
    this.#settings = settings;
    if (hasChanged) {
      this.#shown = new WeakMap();
      this.#onChange(haveKeysEnded);
    }
  }

  /** Also for a sync without an answer, or a file would hold up its chat for as long as syncs fail. */
  onSyncEnded(answer: SyncAnswer | undefined): void {
    if (answer) {
      this.set(answer.files ?? null);
    }
    if (!this.isCurrent) {
      this.isCurrent = true;
      this.#onCurrent();
    }
  }

  /** Returns an error if the server is known to refuse a file of this size. */
  findRefusal(sizeBytes = 0): Error | undefined {
    const settings = this.#settings;
    // These are mistakes of the app, and so of the class TypeError.
    if (settings === null) {
      const text = "the server has file storage disabled: set wukong.files.url, or pass the client's upload option";
      return withCode(new TypeError(text), "files_off");
    }
    if (settings && !settings.can_upload) {
      const text = "sendFile requires the upload grant, or the client's upload option";
      return withCode(new TypeError(text), "not_granted");
    }
    if (settings && sizeBytes > settings.max_bytes) {
      const sizes = { fileBytes: sizeBytes, limitBytes: settings.max_bytes };
      return Object.assign(giveUp("too_large", `the file exceeds the server's limit of ${settings.max_bytes} bytes`), {
        sizes,
      });
    }
    return undefined;
  }

  /** Returns the message with the present URLs of its file and of the one that it quotes, without keys. */
  readonly show = (message: Message): Message => {
    let shown = this.#shown.get(message);
    if (!shown) {
      const reply = message.reply && this.#withUrls(message.reply);
      shown = this.#withUrls(reply === message.reply ? message : { ...message, reply });
      if (shown !== message) {
        this.#shown.set(message, shown);
      }
    }
    return shown;
  };

  /** Returns the present URL of a stored file, without a key. Returns nothing for other URLs. */
  findUrl(url: string | undefined): string | undefined {
    return url && this.#settings ? toPresentUrl(url, this.#settings.url) : undefined;
  }

  #withUrls<Content extends CheckedContent>(content: Content): Content {
    const attachment = content.image ?? content.file;
    const [url, cover] = [this.findUrl(attachment?.url), this.findUrl(attachment?.cover)];
    if (!attachment || (!url && !cover)) {
      return content;
    }
    const stored: FileContent = {
      ...attachment,
      ...(url && { url, isStored: true }),
      ...(cover && { cover, isCoverStored: true }),
    };
    return { ...content, [content.image ? "image" : "file"]: stored };
  }

  /** Makes the call for keys. If the back end lacks it, that is reported once, and counts as a refusal. */
  async readUrls(
    { background, calls }: { background: Background; calls: Calls },
    body: FileUrlsFields,
  ): Promise<FileUrlsAnswer> {
    try {
      const answer = await background.read("file_urls", body, true);
      if (answer.urls?.length !== body.urls.length) {
        throw new BackendError(
          "the response to the file_urls call does not contain one URL for each requested file; if your backend forwards calls, it must return the response unchanged",
          501,
        );
      }
      return answer;
    } catch (error) {
      const isRefusedByName =
        hasStatus(error, 400, 403) && !calls.supports("file_urls") && errorCode(error) !== "channel_not_accessible";
      if (!hasStatus(error, 404, 405, 501) && !isRefusedByName) {
        throw error;
      }
      const explained = new BackendError(`${NOT_FORWARDED} (${toError(error).message})`, 400, "unknown_call");
      if (!this.#hasReportedBackend) {
        this.#hasReportedBackend = true;
        background.report(explained);
      }
      throw explained;
    }
  }
}
