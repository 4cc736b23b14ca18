/** All that the user does waits here until the server has it: messages, files, and changes of chats and messages. */

import { countUtf8Bytes, ID_LIMIT_BYTES } from "../../uid.js";
import { findLast, lastOf } from "../arrays.js";
import { checkChannel } from "../channel.js";
import type { Chat } from "../chats/chat.js";
import { BackendError, giveUp } from "../errors.js";
import type { Message } from "../message.js";
import { computeCrc32, encode, toPayload } from "../payload.js";
import { createRandomId, ignore } from "../util.js";
import { type Change, findSubject, type Sending } from "./action.js";
import { ActionRegistry, type OutboxContext, settle } from "./action-registry.js";
import type { ChangeItem, Item, MessageItem } from "./item.js";
import { callChange } from "./requests.js";
import { findSizeError, Sender } from "./sender.js";
import type { Prerequisites, SendOptions, Sent } from "./sending.js";
import { TabCoordinator } from "./tab-coordinator.js";
import { Uploader } from "./uploader.js";

const MESSAGES_LIMIT_COUNT = 1_000;
/** An app can mark the longest list of chats as read. */
const CHANGES_LIMIT_COUNT = 20_000;

/** @internal */
export class Outbox {
  #context: OutboxContext;
  #items: ActionRegistry;
  #coordinator: TabCoordinator;
  #uploader: Uploader;
  #sender: Sender;

  constructor(context: OutboxContext) {
    this.#context = context;
    this.#items = new ActionRegistry(context, (queue) => this.#sender.advance(queue));
    this.#coordinator = new TabCoordinator(context, this.#items);
    this.#uploader = new Uploader(context, this.#items, this.#coordinator);
    this.#sender = new Sender(context, this.#items, this.#coordinator, this.#uploader);
  }

  // -- messages

  send(
    channelId: string,
    channelType: number,
    content: unknown,
    options: SendOptions = {},
    { file, media, hasConsent, quotedNo }: Prerequisites = {},
  ): Promise<Sent> {
    const { noPersist, syncOnce } = options;
    const clientMsgNo = options.clientMsgNo || createRandomId();
    return this.#allowUnhandled(() => {
      checkIds(channelId, channelType, clientMsgNo);
      if (this.#items.messagesCount >= MESSAGES_LIMIT_COUNT) {
        throw giveUp("limit_reached", "too many messages are waiting to be sent; try again later");
      }
      const canPrepare = file && !("uri" in file) && this.#context.host.prepareFile;
      const sending: Sending = {
        name: "send",
        clientMsgNo,
        payload: toPayload(content),
        file: file && ("uri" in file ? { ...file } : { name: file.name, type: file.type }),
        ...(canPrepare && media && media !== "original" && { preparation: media }),
        ...(file && { consent: hasConsent || media === "original" ? "given" : "missing" }),
        quotedNo,
        ...(noPersist && { noPersist: true }),
        ...(syncOnce && { syncOnce: true }),
      };
      const item = this.#items.create(channelId, channelType, sending) as MessageItem;
      for (const earlier of this.#find(item.chat, options.clientMsgNo).filter((each) => each.error)) {
        this.#items.end(earlier, {});
      }
      if (sending.preparation) {
        item.original = file as File;
      } else if (file) {
        item.setFile(file);
      }
      return item;
    });
  }

  /** The message counts as new, so it follows those that wait. hasConsent: its file may keep its position. */
  retry(chat: Chat, clientMsgNo: string, hasConsent: boolean): Promise<Sent> {
    return this.#allowUnhandled(() => {
      const item = this.#find(chat, clientMsgNo).find((each) => each.error);
      if (!item) {
        throw new TypeError("only a message that failed to send can be retried");
      }
      const origin = this.#items.createOrigin(this.#items.findQueue(item.action), chat);
      item.retry({ ...origin, ...(hasConsent && { consent: "given" }) }, !this.#context.connection.isLoggedIn);
      chat.store.hideOutgoing(clientMsgNo);
      return item;
    });
  }

  discard(chat: Chat, clientMsgNo: string): void {
    for (const item of this.#find(chat, clientMsgNo)) {
      this.#items.end(item, { error: giveUp("discarded") });
    }
  }

  /** Completes a message that the chat has found on the server before its acknowledgement came. */
  onFound(chat: Chat, { clientMsgNo, messageId, messageSeq, content }: Message): void {
    const sent = { messageId, messageSeq };
    for (const item of this.#find(chat, clientMsgNo)) {
      item.onFound(sent);
      if (item.error || this.#items.isMine(item)) {
        this.#items.end(item, { sent, payloadCrc32: computeCrc32(encode(content)) });
      } else {
        // Its tab may still have to mark the chat as unread, or to complete a quote.
        settle(item, { sent });
        this.#items.advance(item);
      }
    }
  }

  #find(chat: Chat | undefined, clientMsgNo: string | undefined): MessageItem[] {
    if (!chat || clientMsgNo === undefined) {
      return [];
    }
    const queue = this.#items.findQueue({ channelId: chat.id, channelType: chat.type });
    return queue.findMessages(clientMsgNo).filter((item) => item.chat);
  }

  /** With `keepFailed` the chat shows the failure, so the program need not catch it. */
  #allowUnhandled(prepare: () => MessageItem): Promise<Sent> {
    let isShown = false;
    const sent = new Promise<Sent>((resolve, reject) => {
      const item = prepare();
      item.waiters.push({ resolve: (each) => resolve(each as Sent), reject });
      this.#start(item);
      isShown = Boolean(this.#context.options.keepFailed);
    });
    if (isShown) {
      sent.catch(ignore);
    }
    return sent;
  }

  #start(item: MessageItem): void {
    const { connection, options } = this.#context;
    item.action.isForServer = (item.needsUpload && !options.upload) || undefined;
    const stopped = connection.state === "stopped" && giveUp("stopped");
    const error = stopped || this.#uploader.findRefusal(item) || findSizeError(item.action.payload);
    item.progress = item.needsUpload ? 0 : undefined;
    if (error) {
      this.#items.fail(item, error);
    } else {
      this.#add(item);
    }
    if (item.needsUpload && this.#items.has(item)) {
      void this.#coordinator.saveFile(item);
    }
  }

  #add(item: Item): void {
    this.#items.put(item);
    this.#items.save(item);
    this.#items.advance(item);
  }

  // -- changes

  /** Resolves when the server has made the change. It replaces a waiting one with the same subject. */
  change(chat: Chat, change: Change): Promise<void> {
    try {
      // A change that can't be written would hold up its chat's later actions.
      JSON.stringify(change);
    } catch (error) {
      return Promise.reject(error);
    }
    const items = this.#items;
    const item = items.create(chat.id, chat.type, change) as ChangeItem;
    if (this.#context.connection.state === "stopped") {
      return this.#changeWhileStopped(item);
    }
    if (items.changesCount >= CHANGES_LIMIT_COUNT) {
      return Promise.reject(
        new BackendError(
          `${CHANGES_LIMIT_COUNT} changes are already waiting to be sent; try again later`,
          400,
          "limit_reached",
        ),
      );
    }
    const queue = items.findQueue(item.action);
    const earlier = findLast(queue.changes, (each) => this.#isReplaced(each, change));
    // Pages mark a chat whenever they draw it.
    const isRepeated = earlier && earlier === lastOf(queue.items) && isSameBody(earlier.action, change);
    return new Promise((resolve, reject) => {
      (isRepeated ? earlier : item).waiters.push({ resolve: () => resolve(), reject });
      if (isRepeated) {
        return;
      }
      this.#add(item);
      if (earlier) {
        item.waiters.push(...earlier.waiters.splice(0));
        items.end(earlier, { isNeedless: true });
      }
    });
  }

  /** Whether the new change makes a waiting one needless. Never for edits: each builds on the version of the one before. */
  #isReplaced(item: ChangeItem, change: Change): boolean {
    const isIdle = this.#items.isMine(item) && !item.attempt && item.action.belowSeq === undefined;
    return isIdle && change.name !== "edit" && findSubject(item.action) === findSubject(change);
  }

  /** Nothing waits in a stopped client, but a back end takes calls without a connection. */
  async #changeWhileStopped(item: ChangeItem): Promise<void> {
    await callChange(this.#context, item, () => true);
    item.chat.showChanges([], item.action);
  }

  // -- the client

  /** Call it when the user is known, and at each later start. */
  async restore(): Promise<void> {
    for (const item of this.#items.all) {
      this.#items.show(item);
    }
    await this.#coordinator.restore();
  }

  /** Fails the actions that were meant for the previous installation. Those that load later fail before their attempt. */
  onNewInstallation(previousId: string): void {
    for (const item of this.#items.all) {
      item.action.installation ??= previousId;
    }
    for (const item of this.#items.all) {
      const error = item.findObstacle(this.#context.connection);
      if (item.found) {
        this.#items.end(item, {});
      } else if (error && !item.error && this.#items.has(item)) {
        this.#items.fail(item, error);
      }
    }
  }

  onLogin(): void {
    this.#coordinator.onLogin();
    this.#sender.onLogin();
  }

  advanceAll(): void {
    this.#items.advanceAll();
  }

  onClosed(): void {
    this.#sender.onClosed();
  }

  /** Rejects the actions that wait. The storage keeps them for the next start, and for other tabs. */
  stop(): void {
    this.#coordinator.stop();
    for (const item of this.#items.all.filter((each) => !each.error)) {
      if (item.isChange()) {
        this.#items.endHere(item, {
          error: new BackendError("the client stopped before the server confirmed this change", undefined, "stopped"),
        });
      } else if (item.found) {
        this.#items.endHere(item, { sent: item.found });
      } else {
        this.#items.failHere(item, giveUp("stopped"));
      }
    }
    this.#context.covers.clear();
  }

  /** After `stop`: removes all actions of the user, also those of other tabs from the storage. */
  async clear(): Promise<void> {
    for (const item of this.#items.all) {
      this.#items.endHere(item, {});
    }
    await this.#items.saved?.removeAll();
  }
}

function isSameBody(first: Change, second: Change): boolean {
  return first.name === second.name && JSON.stringify(first.body) === JSON.stringify(second.body);
}

/** A message that can't be written, or whose frame is too large for the server, would break every later connection. */
function checkIds(channelId: string, channelType: number, clientMsgNo: string): void {
  checkChannel(channelId, channelType);
  if (typeof clientMsgNo !== "string") {
    throw new TypeError("clientMsgNo must be a string");
  }
  if ([channelId, clientMsgNo].some((each) => countUtf8Bytes(each) > ID_LIMIT_BYTES)) {
    throw new TypeError(`the channel id and clientMsgNo must each be at most ${ID_LIMIT_BYTES} bytes`);
  }
}
