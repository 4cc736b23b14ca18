/** The hits of one query. They follow recalls, edits and blocks while they are on the screen. */

import { isIncomplete, isRefusal } from "../../client/errors.js";
import type { Chat, Events, Message, WukongClient } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { findIndexFrom } from "../messages/positions.js";
import { type Page, PagedList } from "./paged-list.js";
import { Poller } from "./poller.js";

const TYPING_PAUSE_MS = 300;
const PAGES_LIMIT_COUNT = 5;
/** New messages, retention, leaving a chat and a growing index cause no hint about the hits. */
const POLL = { pauseMs: 5_000, limitMs: 30_000 };
/** After a hint, a chat's hits stay this long. Then they are hidden until a read has shown which of them remain. */
const HINT_GRACE_MS = 2_000;
/** A call cannot be cancelled, so on a slow network abandoned queries would queue up before the chat's own reads. */
const READS_LIMIT_COUNT = 3;

const readsCounts = new WeakMap<WukongClient, number>();

/** A hint that no read has followed yet. */
interface PendingHint {
  chat: Chat;
  /** It has come after the last read began. */
  isNew: boolean;
  isOverdue: boolean;
  timer: ReturnType<typeof setTimeout>;
}

/** The ids of messages from an import need not differ between chats. */
export function toHitKey({ channelType, channelId, messageSeq }: Message): string {
  return `${channelType} ${messageSeq} ${channelId}`;
}

/** Returns the chat's own copy of a message, if it has one. */
function findLoaded({ messages }: Chat, { messageSeq, messageId }: Message): Message | undefined {
  const found = messages[findIndexFrom(messages, messageSeq)];
  return found?.messageId === messageId ? found : undefined;
}

export class Search {
  readonly query: string;
  readonly list: PagedList<Message>;
  #context: Context;
  #poller: Poller;
  #hints: PendingHint[] = [];
  #readsCount = 0;
  #cleanups: (() => void)[];

  /** chat: the one to search, instead of all. */
  constructor(context: Context, query: string, chat: Chat | undefined, isVisible: () => boolean) {
    const { client } = context;
    this.query = query;
    this.#context = context;
    this.list = new PagedList({
      readPage: (cursor) => this.#readPage(chat, cursor),
      toKey: toHitKey,
      pagesLimitCount: PAGES_LIMIT_COUNT,
      onChange: () => this.#onAnswer(),
    });
    const canRead = () =>
      client.state === "connected" &&
      !isRefusal(this.list.error) &&
      (readsCounts.get(client) ?? 0) < READS_LIMIT_COUNT &&
      isVisible();
    this.#poller = new Poller({ ...POLL, read: () => this.#reload(), canRead });
    this.#poller.refresh(TYPING_PAUSE_MS);
    // The event "hints" follows each login, and hints were lost while the client was away.
    this.#cleanups = [client.on("change", this.#onChange), client.on("hints", () => this.refresh())];
  }

  /** The hits that may be shown, newest first. */
  get hits(): Message[] {
    const { client } = this.#context;
    const blocked = new Set(client.blocked);
    const doubted = new Set(this.#hints.filter((hint) => hint.isOverdue).map((hint) => hint.chat));
    return this.list.items.flatMap((found) => {
      const chat = this.#findChat(found);
      const loaded = findLoaded(chat, found);
      // The chat has the user's own recall or edit at once, also without a network.
      const hit = loaded && (loaded.isChanging || loaded.version > found.version) ? loaded : found;
      const isGone = hit.isRemoved || chat.expiries.hasExpired(hit);
      return isGone || blocked.has(hit.fromUid) || doubted.has(chat) || chat.error ? [] : hit;
    });
  }

  /** Searches again without waiting for a pause in the typing, also after a refusal. */
  refresh(): void {
    this.list.error = undefined;
    this.#poller.refresh();
  }

  close(): void {
    for (const cleanUp of this.#cleanups) {
      cleanUp();
    }
    this.#poller.close();
    this.list.close();
    this.#keepHints(() => false);
  }

  #findChat({ channelId, channelType }: Pick<Message, "channelId" | "channelType">): Chat {
    return this.#context.client.chat(channelId, channelType);
  }

  #hasHitsIn(chat: Chat): boolean {
    return this.list.items.some((each) => this.#findChat(each) === chat);
  }

  async #readPage(chat: Chat | undefined, cursor: string): Promise<Page<Message>> {
    const { client } = this.#context;
    const count = (step: number) => {
      this.#readsCount += step;
      readsCounts.set(client, (readsCounts.get(client) ?? 0) + step);
    };
    count(1);
    try {
      const { messages, next, incomplete } = await client.search(this.query, { chat, cursor, skipsOriginals: true });
      // At the end of the index, "More results" would find nothing. The poller fills this page as the index grows.
      return incomplete ? { items: messages, next: "", isIncomplete: true } : { items: messages, next };
    } catch (error) {
      if (!isIncomplete(error)) {
        throw error;
      }
      return { items: [], next: "", isIncomplete: true };
    } finally {
      count(-1);
    }
  }

  async #reload(): Promise<void> {
    for (const hint of this.#hints) {
      hint.isNew = false;
    }
    // Of the hints of one chat, the first decides when its hits are hidden.
    this.#keepHints((hint) => hint === this.#hints.find((each) => each.chat === hint.chat));
    if (await this.list.reload()) {
      this.#keepHints((hint) => hint.isNew);
      this.#context.redraw();
    }
  }

  /** One hint can stand for several changes, so it concerns all hits of its chat, and those that are on their way. */
  #onChange = (event: Events["change"]): void => {
    const chat = event.type === "message_updated" && this.#findChat(event);
    if (!chat || this.#hints.some((hint) => hint.chat === chat && hint.isNew)) {
      return;
    }
    if (this.#readsCount > 0 || this.#hasHitsIn(chat)) {
      const onOverdue = () => {
        hint.isOverdue = true;
        this.#context.redraw();
      };
      const hint: PendingHint = { chat, isNew: true, isOverdue: false, timer: setTimeout(onOverdue, HINT_GRACE_MS) };
      this.#hints.push(hint);
      this.#followHints();
    }
  };

  #onAnswer(): void {
    this.#followHints();
    this.#context.redraw();
  }

  #followHints(): void {
    if (this.#readsCount === 0) {
      this.#keepHints((hint) => this.#hasHitsIn(hint.chat));
      if (this.#hints.some((hint) => hint.isNew)) {
        this.#poller.refresh();
      }
    }
  }

  #keepHints(isKept: (hint: PendingHint) => boolean): void {
    for (const hint of this.#hints.filter((each) => !isKept(each))) {
      clearTimeout(hint.timer);
    }
    this.#hints = this.#hints.filter(isKept);
  }
}
