/** The messages of a chat with the keys of their files. */
import type { CheckedContent, FileContent } from "../content.js";
import type { Message } from "../message.js";
import type { ChatKeys } from "./chat-keys.js";
import type { ServerFiles } from "./server-files.js";
import { addKey, findFileId, listFileIds } from "./urls.js";

/** The files that a message names. */
interface NamedFiles {
  /** Those of its attachment and of its quote's. */
  attachedIds: string[];
  /** Also those anywhere in its payload and in the text of its stream. */
  ids: string[];
  /** The message stays the same object while these keys do, so that pages draw it again exactly then. */
  keyed?: { states: string; message: Message };
}

/** By a message without keys, and by each one that was made from it. */
const namedFiles = new WeakMap<Message, NamedFiles>();
/** A reaction or a stream's delta replaces a message, but not its content. */
const idsByContent = new WeakMap<object, string[]>();

export class KeyedMessages {
  #keys: ChatKeys;
  #files: ServerFiles;

  constructor(keys: ChatKeys, files: ServerFiles) {
    this.#keys = keys;
    this.#files = files;
  }

  /** Returns the message with the present URLs of its files, and the keys that the chat has. It asks for none. */
  readonly show = (stored: Message): Message => {
    const message = this.#files.show(stored);
    const named = this.#files.needsKeys ? findNamedFiles(message) : undefined;
    if (!named?.ids.length) {
      return message;
    }
    const states = this.#listStates(named.ids).join();
    if (named.keyed?.states !== states) {
      const reply = message.reply && this.#addKeys(message.reply);
      named.keyed = { states, message: this.#addKeys({ ...message, reply }) };
      namedFiles.set(named.keyed.message, named);
    }
    return named.keyed.message;
  };

  /** As `show`, for messages that the program gets only once. So it waits for their keys. */
  async load(messages: readonly Message[]): Promise<Message[]> {
    await this.#keys.load(this.#listAttachedIds(messages.map(this.show)));
    return messages.map(this.show);
  }

  /** Keeps the keys of these messages' attachments current. */
  follow(shown: readonly Message[]): void {
    this.#keys.follow(this.#listAttachedIds(shown));
  }

  /** Returns a URL with the key of its file, and asks for that if it is missing. */
  resolve(url: string): string {
    const id = findFileId(url);
    const plainUrl = id && this.#files.findUrl(url);
    if (!id || !plainUrl) {
      return url;
    }
    if (!this.#files.needsKeys) {
      return addKey(plainUrl, "", url);
    }
    this.#keys.request([id]);
    const key = this.#keys.find(id);
    return typeof key === "string" ? addKey(plainUrl, key, url) : "";
  }

  /** Returns the target of a link in a message's text. Without a key it stays, because it may be another server's. */
  toLink(message: Message, url: string): string {
    return (this.#listIds(message).includes(findFileId(url) ?? "") && this.resolve(url)) || url;
  }

  /** The server refuses a key until a stored message has published the file. */
  onStored(message: Message): void {
    this.#keys.recheckMissing(this.#listIds(message));
  }

  /** Returns a shown message with the URL that its file has for everybody. */
  toPlain(message: Message): Message {
    const attachment = message.image ?? message.file;
    const url = attachment && this.#files.findUrl(message.content?.url);
    return url ? { ...message, [message.image ? "image" : "file"]: { ...attachment, url } } : message;
  }

  /** Shows a message that was just stored with its local URL until its key arrives. Returns nothing if it needs none. */
  bridge(message: Message, localUrl: string): Promise<void> | undefined {
    const [id, ...others] = this.#listAttachedIds([message]);
    this.#keys.request(others);
    return id === undefined ? undefined : this.#keys.bridge(id, localUrl);
  }

  #listAttachedIds(messages: readonly Message[]): string[] {
    return this.#files.needsKeys ? messages.flatMap((each) => findNamedFiles(each).attachedIds) : [];
  }

  /** Returns all files that need a key in a message. */
  #listIds(message: Message): string[] {
    return this.#files.needsKeys ? findNamedFiles(message).ids : [];
  }

  /** Returns two texts that change with the keys of a message's files: `all` with each key, `firsts` with no renewal. */
  describeKeys(message: Message): { all: string; firsts: string } {
    const all = this.#listStates(this.#listIds(message)).join();
    return { all, firsts: all.replace(/key=[\w-]*/g, "key") };
  }

  #listStates(ids: readonly string[]): string[] {
    return ids.map((id) => {
      const key = this.#keys.find(id);
      return typeof key === "string" ? `key=${key}` : (this.#keys.findLocalUrl(id) ?? `${key}`);
    });
  }

  #addKeys<Content extends CheckedContent>(content: Content): Content {
    const attachment = content.image ?? content.file;
    if (!attachment) {
      return content;
    }
    return { ...content, [content.image ? "image" : "file"]: this.#addKeysTo(attachment, Boolean(content.image)) };
  }

  #addKeysTo({ cover: plainCover, isCoverStored, ...attachment }: FileContent, isPicture: boolean): FileContent {
    const url = this.#addKey(attachment.url);
    const cover = plainCover && this.#addKey(plainCover);
    const localUrl = this.#keys.findLocalUrl(findFileId(attachment.url) ?? "");
    if (localUrl && url === undefined) {
      // Apps link to a stored file, and at a local URL an HTML file would run as the app.
      const { isStored, ...local } = attachment;
      return { ...local, url: localUrl, ...(isPicture && { isStored: true }) };
    }
    // Without its cover, a page would load the whole picture.
    if (!url || (attachment.isStored && plainCover && cover === undefined)) {
      return {
        ...attachment,
        url: "",
        ...(plainCover && { cover: "" }),
        keyState: url === null ? "refused" : "loading",
      };
    }
    return { ...attachment, url, ...(cover && { cover, ...(isCoverStored && { isCoverStored }) }) };
  }

  /** Returns null or undefined if the file's key is so. */
  #addKey(url: string): string | null | undefined {
    const id = findFileId(url);
    const key = id ? this.#keys.find(id) : "";
    return key ? addKey(url, key) : key === "" ? url : key;
  }
}

function findNamedFiles(message: Message): NamedFiles {
  let named = namedFiles.get(message);
  if (!named) {
    const attachments = [message, message.reply].map((each) => each?.image ?? each?.file);
    const attachedIds = attachments.flatMap((each) => [each?.url, each?.cover].flatMap((url) => findFileId(url) ?? []));
    const ids = [...attachedIds, ...listFileIds(message.streamed ?? ""), ...listIdsOfContent(message.content)];
    named = { attachedIds, ids: [...new Set(ids)] };
    namedFiles.set(message, named);
  }
  return named;
}

function listIdsOfContent(content: object | string): string[] {
  if (typeof content !== "object") {
    return listFileIds(`${content}`);
  }
  const ids = idsByContent.get(content) ?? listFileIds(JSON.stringify(content));
  idsByContent.set(content, ids);
  return ids;
}
