/** The inbox's list of chats. It grows as the user scrolls, and only the rows near the screen are in the page. */
import type { Chat } from "../wukong-client.js";
import { describeLastMessage, selectRows, type Viewport } from "./chat-rows.js";
import type { Context } from "./context.js";
import { drawBadge, drawChatAvatar, drawSpinner } from "./controls.js";
import { type Child, h, RowCache, type VNode } from "./dom.js";
import { drawIcon } from "./icons.js";
import { handleListKey } from "./list-keys.js";
import { SearchBox } from "./panels/search-box.js";
import { drawUnreadThreads } from "./threads/unread-threads.js";

const PAGE_COUNT = 50;
const NEAR_END_PX = 400;

export class ChatList {
  readonly search: SearchBox;
  #context: Context;
  #rows = new RowCache();
  #shownCount = PAGE_COUNT;
  #lastOpened: Chat | undefined;
  #list: HTMLElement | undefined;
  #viewport: Viewport = { topIndex: 0, count: 0 };
  /** All rows are equally high. */
  #rowPx = 0;
  /** The position for which other rows are about to be drawn. */
  #scrollTop: number | undefined;

  constructor(context: Context) {
    this.search = new SearchBox(context);
    this.#context = context;
  }

  draw(): VNode {
    return h(
      "div.sidebar",
      {},
      h("slot", { name: "list-header" }),
      this.search.draw(h("slot", { name: "list-actions" })),
      h("slot", { name: "list" }, drawUnreadThreads(this.#context), this.#drawChats()),
    );
  }

  onDrawn(): void {
    // The list is shorter for a moment while its rows are replaced, and the browser may then scroll it.
    if (this.#list && this.#scrollTop !== undefined && this.#list.scrollTop !== this.#scrollTop) {
      this.#list.scrollTop = this.#scrollTop;
    }
    this.#scrollTop = undefined;
    this.#measure();
  }

  /** Follows the part of the list that is on the screen. A hidden list keeps its rows. */
  #measure(): void {
    const row = this.#list?.querySelector(".row")?.parentElement;
    if (!this.#list || !row?.offsetHeight) {
      return;
    }
    const { scrollTop, clientHeight } = this.#list;
    const before = this.#selectRows().join();
    this.#rowPx = row.offsetHeight;
    this.#viewport = { topIndex: Math.floor(scrollTop / this.#rowPx), count: Math.ceil(clientHeight / this.#rowPx) };
    if (this.#selectRows().join() !== before) {
      this.#scrollTop = scrollTop;
      this.#context.redraw();
    }
  }

  get #count(): number {
    return Math.min(this.#shownCount, this.#context.client.chats.length);
  }

  #selectRows(): [start: number, end: number] {
    return selectRows(this.#viewport, this.#count);
  }

  #drawChats(): Child {
    const { client, host, words, notices } = this.#context;
    const [start, end] = this.#selectRows();
    const chats = client.chats.slice(start, end);
    if (chats.length === 0) {
      if (notices.isBanned) {
        return undefined;
      }
      const isLoading = !client.isLoaded && client.state !== "stopped";
      return isLoading ? drawSpinner(words.get("loading")) : h("p.hint", {}, words.get("noChats"));
    }
    const open = host.chat;
    this.#lastOpened = open ?? this.#lastOpened;
    // The Tab key stops at one row, and the arrow keys reach the others.
    const tabStop =
      chats.find((each) => each === this.#lastOpened) ??
      (start > 0 ? client.chats[this.#viewport.topIndex] : undefined) ??
      chats[0];
    const hasMore = client.chats.length > this.#count || client.hasMoreChats;
    const onkeydown = (event: KeyboardEvent) => handleListKey(event, ".row");
    return h(
      "ul.chats",
      { ref: this.#setList, "aria-label": words.get("chats"), onscroll: this.#onScroll, onkeydown },
      this.#drawGap(start, "above"),
      ...chats.map((chat) => this.#drawRow(chat, chat === open, chat === tabStop)),
      this.#drawGap(this.#count - end, "below"),
      hasMore && h("li", { key: "more" }, h("button.pager", { onclick: this.#showMore }, words.get("moreChats"))),
    );
  }

  /** Keeps the room of rows that are not in the page. */
  #drawGap(rowsCount: number, key: string): Child {
    return (
      rowsCount > 0 && h("li.gap", { key, "aria-hidden": true, style: { height: `${rowsCount * this.#rowPx}px` } })
    );
  }

  #drawRow(chat: Chat, isOpen: boolean, isTabStop: boolean): VNode {
    const { words, choose } = this.#context;
    const { unread, isMuted, isPinned, isMentioned, isMarkedUnread, timestamp } = chat;
    const { avatar } = chat.profile;
    const name = words.nameChat(chat);
    const preview = describeLastMessage(this.#context, chat);
    const flags = [isOpen, isTabStop, isMuted, isPinned, isMentioned, isMarkedUnread];
    return this.#rows.get(chat, [words, name, avatar, preview, timestamp, unread, ...flags], () => {
      const title = h(
        "span.line",
        {},
        h("strong.clipped", {}, name),
        isMuted && drawIcon("muted", words.get("muted")),
        isPinned && drawIcon("pin", words.get("pinned")),
        timestamp > 0 && h("small", {}, words.formatMoment(timestamp)),
      );
      const details = h(
        "span.line",
        {},
        h("span.clipped.muted", { dir: "auto" }, preview),
        isMentioned && drawBadge("@", words.get("mentionsYou")),
        unread > 0 && drawBadge(unread, words.get("unreadCount", { count: unread }), isMuted),
        unread === 0 && isMarkedUnread && drawBadge("", words.get("markedUnread")),
      );
      const props = { "aria-current": isOpen, tabindex: isTabStop ? 0 : -1, onclick: () => choose?.(chat) };
      const row = h("button.row", props, drawChatAvatar(name, chat), title, details);
      return h("li", { key: `${chat.type}:${chat.id}` }, row);
    });
  }

  #setList = (list: HTMLElement): void => {
    this.#list = list;
  };

  #onScroll = (event: Event): void => {
    const { scrollHeight, scrollTop, clientHeight } = event.target as Element;
    this.#measure();
    if (
      scrollHeight - scrollTop - clientHeight < NEAR_END_PX &&
      this.#shownCount <= this.#context.client.chats.length
    ) {
      this.#showMore();
    }
  };

  #showMore = (): void => {
    const { client, notices } = this.#context;
    this.#shownCount += PAGE_COUNT;
    void notices.attempt(() => this.#shownCount > client.chats.length && client.hasMoreChats && client.loadMoreChats());
  };
}
