/** The local bytes that the bubbles of the user's last sent pictures and videos show, in place of a download. */
import type { Message } from "../message.js";
import { revokeLocalUrl } from "../platform/web-extras.js";

const COVERS_LIMIT_COUNT = 100;
const COVERS_LIMIT_BYTES = 32 * 1024 * 1024;

/** An object URL, which its holder has to revoke. */
export interface LocalCover {
  url: string;
  sizeBytes: number;
}

export class LocalCovers {
  /** By `clientMsgNo`, oldest first. An edit may give the message another file than `fileUrl`. */
  #covers = new Map<string, LocalCover & { fileUrl: unknown }>();
  /** A message stays the same object while its cover does, so that pages need not draw it again. */
  #shown = new WeakMap<Message, Message>();
  #onDropped: () => void;

  constructor(onDropped: () => void) {
    this.#onDropped = onDropped;
  }

  /** Takes over the cover of a message that the server has stored, and drops the oldest ones beyond the limits. */
  keep({ clientMsgNo, content }: Message, cover: LocalCover): void {
    this.#drop(clientMsgNo);
    this.#covers.set(clientMsgNo, { ...cover, fileUrl: content.url });
    let totalBytes = [...this.#covers.values()].reduce((sum, each) => sum + each.sizeBytes, 0);
    for (const [oldest, { sizeBytes }] of this.#covers) {
      if (totalBytes > COVERS_LIMIT_BYTES || this.#covers.size > COVERS_LIMIT_COUNT) {
        totalBytes -= sizeBytes;
        this.#drop(oldest);
        this.#onDropped();
      }
    }
  }

  clear(): void {
    for (const clientMsgNo of this.#covers.keys()) {
      this.#drop(clientMsgNo);
      this.#onDropped();
    }
  }

  /** Returns the message with its `localCover`. A recalled message loses that for good. */
  show(message: Message, uid: string): Message {
    const cover = this.#covers.get(message.clientMsgNo);
    if (!cover || message.fromUid !== uid) {
      return message;
    }
    if (message.isRemoved || message.content.url !== cover.fileUrl) {
      this.#drop(message.clientMsgNo);
      return message;
    }
    const shown = this.#shown.get(message) ?? { ...message, localCover: cover.url };
    this.#shown.set(message, shown);
    return shown;
  }

  #drop(clientMsgNo: string): void {
    const cover = this.#covers.get(clientMsgNo);
    if (cover) {
      this.#covers.delete(clientMsgNo);
      revokeLocalUrl(cover.url);
    }
  }
}
