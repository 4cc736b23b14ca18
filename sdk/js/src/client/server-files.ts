/** What the client knows about the files that the server stores, and the addresses from which it loads them. */
import type { FilesShape, SyncAnswer } from "./answers.js";
import type { CheckedContent, FileContent } from "./content.js";
import { withCode } from "./error-code.js";
import { giveUp } from "./errors.js";
import type { Message } from "./message.js";

const ADDRESS = /^[^?#]*\/wukong-files\/(wkfile[0-9a-f]{36})(?:\/([^?#]*)|[?#]|$)/;
/** A sender chooses the name. With dots or slashes, also encoded ones, it could lead to another path of our host. */
const SAFE_NAME = /^(?!(\.|%2e)*$)(?!.*%(2f|5c))[\w.~%!*'()-]+$/i;

export function isFileAddress(url: unknown): boolean {
  return typeof url === "string" && ADDRESS.test(url);
}

export class ServerFiles {
  /** A sync has ended since the login, so the client knows what it can about the files and about a restore. */
  isCurrent = false;
  /** null: the server stores no files. undefined: neither a sync nor the stored copy has said. */
  #settings: FilesShape | null | undefined;
  /** A message stays the same object while the settings do, so that pages need not draw it again. */
  #shown = new WeakMap<Message, Message>();
  #onChange: () => void;
  #onCurrent: () => void;

  constructor(onChange: () => void, onCurrent: () => void) {
    this.#onChange = onChange;
    this.#onCurrent = onCurrent;
  }

  get settings(): FilesShape | undefined {
    return this.#settings ?? undefined;
  }

  /** Takes the settings of a sync or of the stored copy. */
  set(settings: FilesShape | null | undefined): void {
    const hasChanged = JSON.stringify(settings ?? null) !== JSON.stringify(this.#settings ?? null);
    this.#settings = settings;
    if (hasChanged) {
      this.#shown = new WeakMap();
      this.#onChange();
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
    // Programs for earlier versions expect a TypeError if they lack the option.
    if (settings === null) {
      const text = "the server stores no files: set its wukong.files.url, or give the client the option upload";
      return withCode(new TypeError(text), "files_off");
    }
    if (settings && !settings.can_upload) {
      const text = "sendFile needs the grant upload and a cluster that has finished its upgrade, or the option upload";
      return withCode(new TypeError(text), "not_granted");
    }
    if (settings && sizeBytes > settings.max_bytes) {
      const sizes = { fileBytes: sizeBytes, limitBytes: settings.max_bytes };
      return Object.assign(giveUp("too_large", `a file can have up to ${settings.max_bytes} bytes`), { sizes });
    }
    return undefined;
  }

  /** Returns the message with the present addresses of its file and of the one that it quotes. */
  readonly show = (message: Message): Message => {
    let shown = this.#shown.get(message);
    if (!shown) {
      const reply = message.reply && this.#withAddress(message.reply);
      shown = this.#withAddress(reply === message.reply ? message : { ...message, reply });
      if (shown !== message) {
        this.#shown.set(message, shown);
      }
    }
    return shown;
  };

  /** Only the id counts: the server's address may have changed, and a sender may name any host. */
  #withAddress<Content extends CheckedContent>(content: Content): Content {
    const attachment = content.image ?? content.file;
    const [, id, name = ""] = (attachment && ADDRESS.exec(attachment.url)) ?? [];
    if (!attachment || !id || !this.#settings) {
      return content;
    }
    const url = `${this.#settings.url}${id}/${SAFE_NAME.test(name) ? name : "file"}`;
    const stored: FileContent = { ...attachment, url, isStored: true };
    return { ...content, [content.image ? "image" : "file"]: stored };
  }
}
