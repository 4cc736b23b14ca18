/** The messages of this client that the server has not stored yet: their uploads, failures and copies in a storage. */
import type { Chat } from "../chats/chat.js";
import type { ChatList } from "../chats/chat-list.js";
import type { Commands } from "../commands.js";
import { type Frame, SUCCESS } from "../connection.js";
import type { Context } from "../context.js";
import { Refused, toError } from "../errors.js";
import { createMessage, type Message } from "../message.js";
import type { Options } from "../options.js";
import { decode, encode } from "../payload.js";
import type { SafeStorage } from "../storage/safe-storage.js";
import { createRandomId, ignore } from "../util.js";
import { loadMessages, type SavedMessage, storageKey } from "./outbox-storage.js";
import type { SendOptions, Sent } from "./sending.js";
import { measureImage, uploadFile } from "./upload.js";

const TOO_LARGE = 9;
const WAITING_LIMIT_COUNT = 1_000;
/** For a larger payload the server would close the connection, again after each login. */
const PAYLOAD_LIMIT_BYTES = 640 * 1024;

interface OutboxContext extends Context {
  options: Options<Chat>;
  list: ChatList;
  commands: Commands;
}

interface Item {
  saved: SavedMessage;
  header: { redDot: boolean; noPersist: boolean; syncOnce: boolean };
  /** The chat that shows the message. Commands and messages that are not stored have none. */
  chat?: Chat | undefined;
  /** Set until the file is uploaded. */
  file?: File | undefined;
  localUrl?: string | undefined;
  progress?: number | undefined;
  error?: Error | undefined;
  /** Ends the upload, or the wait for the server's answer. */
  cancel?: () => void;
  resolve?: (sent: Sent) => void;
  reject?: (error: Error) => void;
}

const STORED = { redDot: true, noPersist: false, syncOnce: false };

/** @internal */
export class Outbox {
  #context: OutboxContext;
  #items = new Set<Item>();
  #lastCreatedAtMs = 0;

  constructor(context: OutboxContext) {
    this.#context = context;
  }

  /** file: is uploaded first, and its address added to the content. */
  send(
    channelId: string,
    channelType: number,
    content: unknown,
    options: SendOptions = {},
    file?: File,
  ): Promise<Sent> {
    const { clientMsgNo = createRandomId(), noPersist = false, syncOnce = false } = options;
    const header = { redDot: !noPersist && !syncOnce, noPersist, syncOnce };
    return this.#allowUnhandled((resolve, reject) => {
      const chat = this.#findChat(channelId, channelType);
      if (this.#items.size >= WAITING_LIMIT_COUNT) {
        throw new Refused(0, "too many messages wait");
      }
      this.#lastCreatedAtMs = Math.max(Date.now(), this.#lastCreatedAtMs + 1);
      const saved = {
        clientMsgNo,
        channelId,
        channelType,
        payload: encode(content),
        createdAtMs: this.#lastCreatedAtMs,
      };
      const earlier = this.#find(chat, clientMsgNo);
      if (earlier?.error) {
        this.#remove(earlier);
      }
      const localUrl = file && URL.createObjectURL(file);
      this.#start({ saved, header, chat: header.redDot ? chat : undefined, file, localUrl, resolve, reject });
    });
  }

  retry(chat: Chat, clientMsgNo: string): Promise<Sent> {
    return this.#allowUnhandled((resolve, reject) => {
      const item = this.#find(chat, clientMsgNo);
      if (!item?.error) {
        throw new TypeError("retry needs a failed message");
      }
      this.#start(Object.assign(item, { resolve, reject }));
    });
  }

  discard(chat: Chat, clientMsgNo: string): void {
    const item = this.#find(chat, clientMsgNo);
    if (item) {
      this.#remove(item);
      item.reject?.(new Refused(0, "discarded"));
    }
  }

  /** Completes a message that the chat has found on the server before its acknowledgement came. */
  onFound(chat: Chat, { clientMsgNo, messageId, messageSeq }: Message): void {
    const item = this.#find(chat, clientMsgNo);
    if (item) {
      this.#remove(item);
      item.resolve?.({ messageId, messageSeq });
    }
  }

  /** Sends what the storage has for the user, and saves the messages that were written before the user was known. */
  async restore(): Promise<void> {
    await this.#useStorage(async (storage, uid) => {
      const messages = await loadMessages(storage, uid);
      for (const saved of this.#context.connection.state === "stopped" ? [] : messages.slice(0, WAITING_LIMIT_COUNT)) {
        this.#restoreMessage(saved);
      }
    });
    for (const item of this.#items) {
      this.#save(item);
      this.#show(item);
    }
  }

  /** Rejects the messages that wait. The storage keeps them for the next start. */
  stop(): void {
    for (const item of this.#items) {
      if (!item.error) {
        this.#fail(item, new Refused(0, "stopped"));
      }
    }
  }

  /** Removes all messages of the user, also those of other tabs from the storage. */
  async clear(): Promise<void> {
    for (const item of this.#items) {
      this.#remove(item);
    }
    await this.#useStorage(async (storage, uid) => {
      await Promise.all((await loadMessages(storage, uid)).map((saved) => storage.remove(storageKey(uid, saved))));
    });
  }

  /** With `keepFailed` the chat shows the failure, so the program need not catch it. */
  #allowUnhandled(executor: (resolve: (sent: Sent) => void, reject: (error: unknown) => void) => void): Promise<Sent> {
    let isShown = false;
    const sent = new Promise<Sent>((resolve, reject) => {
      executor(resolve, reject);
      isShown = Boolean(this.#context.options.keepFailed);
    });
    if (isShown) {
      sent.catch(ignore);
    }
    return sent;
  }

  #findChat(channelId: string, channelType: number): Chat | undefined {
    const { list } = this.#context;
    return list.isEnabled ? list.chat(channelId, channelType) : undefined;
  }

  #find(chat: Chat | undefined, clientMsgNo: string): Item | undefined {
    return chat && [...this.#items].find((item) => item.chat === chat && item.saved.clientMsgNo === clientMsgNo);
  }

  #restoreMessage(saved: SavedMessage): void {
    const chat = this.#findChat(saved.channelId, saved.channelType);
    const known = this.#find(chat, saved.clientMsgNo);
    const item = known ?? { saved, header: STORED, chat };
    if (saved.failure) {
      this.#fail(item, new Refused(saved.failure.code, saved.failure.text));
    } else if (!known || known.error) {
      this.#start(item);
    }
  }

  #start(item: Item): void {
    item.error = undefined;
    item.saved.failure = undefined;
    this.#items.add(item);
    if (this.#context.connection.state === "stopped") {
      this.#failForGood(item, new Refused(0, "stopped"));
    } else if (atob(item.saved.payload).length > PAYLOAD_LIMIT_BYTES) {
      this.#failForGood(item, new Refused(TOO_LARGE));
    } else if (item.file) {
      void this.#upload(item, item.file);
    } else {
      this.#transmit(item);
    }
  }

  async #upload(item: Item, file: File): Promise<void> {
    const controller = new AbortController();
    const { signal } = controller;
    const showProgress = (progress: number) => {
      signal.throwIfAborted();
      item.progress = progress;
      this.#show(item);
    };
    const addFields = (fields: object) => {
      item.saved.payload = encode({ ...decode(item.saved.payload), ...fields });
    };
    item.cancel = () => controller.abort();
    try {
      showProgress(0);
      addFields(await measureImage(file));
      showProgress(0);
      const target = await this.#context.options.upload?.(file, item.chat as Chat);
      if (!target) {
        throw new TypeError("sendFile needs the option upload");
      }
      await uploadFile(file, target, signal, showProgress);
      showProgress(1);
      addFields({ url: target.url });
      item.file = undefined;
      item.progress = undefined;
      this.#start(item);
    } catch (error) {
      if (!signal.aborted) {
        this.#failForGood(item, toError(error));
      }
    }
  }

  #transmit(item: Item): void {
    const { clientMsgNo, channelId, channelType, payload } = item.saved;
    this.#save(item);
    this.#show(item);
    item.cancel = this.#context.connection.request({
      method: "send",
      params: { header: item.header, channelId, channelType, clientMsgNo, payload },
      onAnswer: (frame) => this.#onAnswer(item, frame ?? {}),
    });
  }

  #onAnswer(item: Item, { result, error }: Frame): void {
    const { reasonCode, messageId, messageSeq } = (result ?? {}) as Sent & { reasonCode: number };
    if (reasonCode !== SUCCESS) {
      this.#failForGood(item, new Refused(error?.code ?? reasonCode, error?.message));
      return;
    }
    const sent = { messageId, messageSeq };
    this.#release(item);
    this.#unsave(item);
    if (item.header.syncOnce) {
      this.#context.commands.remember(sent);
    }
    const stored = { ...sent, state: "sent", timestamp: this.#context.connection.now, localUrl: undefined } as const;
    item.chat?.onAcknowledged(createMessage({ ...this.#toMessage(item), ...stored }));
    item.resolve?.(sent);
  }

  /** Fails a message so that no later start sends it. */
  #failForGood(item: Item, error: Error): void {
    item.saved.failure = { code: error instanceof Refused ? error.code : 0, text: error.message };
    this.#fail(item, error);
    if (this.#items.has(item)) {
      this.#save(item);
    } else {
      this.#unsave(item);
    }
  }

  #fail(item: Item, error: Error): void {
    item.cancel?.();
    item.error = error;
    item.progress = undefined;
    if (item.chat && this.#context.options.keepFailed) {
      this.#items.add(item);
      this.#show(item);
    } else {
      this.#release(item);
      item.chat?.store.hideOutgoing(item.saved.clientMsgNo);
    }
    item.reject?.(error);
  }

  #remove(item: Item): void {
    this.#release(item);
    this.#unsave(item);
    item.chat?.store.hideOutgoing(item.saved.clientMsgNo);
  }

  #release(item: Item): void {
    item.cancel?.();
    this.#items.delete(item);
    if (item.localUrl) {
      URL.revokeObjectURL(item.localUrl);
    }
  }

  #toMessage({ saved, error, progress, localUrl }: Item): Message {
    const { connection } = this.#context;
    return createMessage({
      key: `own-${saved.clientMsgNo}`,
      state: error ? "failed" : "sending",
      messageId: "",
      messageSeq: 0,
      clientMsgNo: saved.clientMsgNo,
      channelId: saved.channelId,
      channelType: saved.channelType,
      fromUid: connection.uid,
      timestamp: connection.now - Math.round((Date.now() - saved.createdAtMs) / 1000),
      content: decode(saved.payload),
      error,
      progress,
      localUrl,
    });
  }

  #show(item: Item): void {
    item.chat?.store.showOutgoing(this.#toMessage(item));
  }

  #save({ chat, file, saved }: Item): void {
    // A file does not fit into a storage.
    if (chat && !file) {
      void this.#useStorage((storage, uid) => storage.set(storageKey(uid, saved), JSON.stringify(saved)));
    }
  }

  #unsave({ chat, saved }: Item): void {
    if (chat) {
      void this.#useStorage((storage, uid) => storage.remove(storageKey(uid, saved)));
    }
  }

  #useStorage(action: (storage: SafeStorage, uid: string) => Promise<unknown>): Promise<unknown> | undefined {
    const { storage, connection } = this.#context;
    return storage.isEnabled && connection.uid ? action(storage, connection.uid) : undefined;
  }
}
