/** The inbox's list of chats. It draws more rows as the user scrolls. */
import type { Chat } from "../wukong-client.js";
import type { Context } from "./context.js";
import { drawBadge, drawChatAvatar, drawSpinner, moveFocus } from "./controls.js";
import { type Child, h, RowCache, type VNode } from "./dom.js";
import { drawIcon } from "./icons.js";
import { SearchBox } from "./panels/search-box.js";

const PAGE_COUNT = 50;
const NEAR_END_PX = 400;

export class ChatList {
  readonly search: SearchBox;
  #context: Context;
  #rows = new RowCache();
  #shownCount = PAGE_COUNT;
  #lastOpened: Chat | undefined;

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
      h("slot", { name: "list" }, this.#drawChats()),
    );
  }

  #drawChats(): Child {
    const { client, host, words, notices } = this.#context;
    const chats = client.chats.slice(0, this.#shownCount);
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
    const tabStop = chats.find((each) => each === this.#lastOpened) ?? chats[0];
    const hasMore = client.chats.length > chats.length || client.hasMoreChats;
    const onkeydown = (event: KeyboardEvent) => moveFocus(event, ".row");
    return h(
      "ul.chats",
      { "aria-label": words.get("chats"), onscroll: this.#onScroll, onkeydown },
      ...chats.map((chat) => this.#drawRow(chat, chat === open, chat === tabStop)),
      hasMore && h("li", { key: "more" }, h("button.pager", { onclick: this.#showMore }, words.get("moreChats"))),
    );
  }

  #drawRow(chat: Chat, isOpen: boolean, isTabStop: boolean): VNode {
    const { words, choose } = this.#context;
    const { unread, isMuted, isPinned, isMentioned, isMarkedUnread, timestamp } = chat;
    const { avatar } = chat.profile;
    const name = words.nameChat(chat);
    const preview = this.#describeLastMessage(chat);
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
        h("span.clipped.muted", {}, preview),
        isMentioned && drawBadge("@", words.get("mentionsYou")),
        unread > 0 && drawBadge(unread, words.get("unreadCount", { count: unread }), isMuted),
        unread === 0 && isMarkedUnread && drawBadge("", words.get("markedUnread")),
      );
      const props = { "aria-current": isOpen, tabindex: isTabStop ? 0 : -1, onclick: () => choose?.(chat) };
      const row = h("button.row", props, drawChatAvatar(name, chat), title, details);
      return h("li", { key: `${chat.type}:${chat.id}` }, row);
    });
  }

  #describeLastMessage({ lastMessage: message, id, typing, isLoaded, isOpen, error }: Chat): string {
    const { client, words, notices } = this.#context;
    if (typing.length > 0) {
      return words.get("typing");
    }
    if (!message) {
      const isKnown = !error && (isOpen ? isLoaded : client.isLoaded);
      return isKnown ? words.get("noMessages") : "";
    }
    const text = words.summarize(message);
    if (message.state === "failed" || (message.isSending && notices.isBanned)) {
      return words.get("preview", { name: words.get("notSent"), text });
    }
    if (message.fromUid === client.uid) {
      return words.get("ownPreview", { text });
    }
    const hasName = message.fromUid && message.fromUid !== id;
    return hasName ? words.get("preview", { name: words.nameUser(message.fromUid), text }) : text;
  }

  #onScroll = (event: Event): void => {
    const { scrollHeight, scrollTop, clientHeight } = event.target as Element;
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
