/** The search field with its hits: in the inbox for all chats, and beside the open chat for that one. */
import type { Chat, Message } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { drawAvatar, drawIconButton, isForInputMethod, KEEPS_KEYS } from "../controls.js";
import { type Child, h, type Props, RowCache, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import { findDirection } from "../text-model/parts.js";
import { findExcerpt } from "./excerpt.js";
import { offersSearch } from "./features.js";
import { isVisible, ListView } from "./list-view.js";
import { Search, toHitKey } from "./search.js";
import { describeHits } from "./status.js";

/** The server refuses longer queries. */
const QUERY_LIMIT_CHARS = 256;

export class SearchBox {
  #context: Context;
  #chat: Chat | undefined;
  #area: string;
  #text = "";
  #search: Search | undefined;
  #field: HTMLInputElement | undefined;
  #view: ListView<Message>;
  #rows = new RowCache();

  /** chat: the one to search, instead of all. */
  constructor(context: Context, chat?: Chat) {
    this.#context = context;
    this.#chat = chat;
    this.#area = chat ? ".panel" : ".sidebar";
    this.#view = new ListView(context, {
      area: this.#area,
      substitute: ".search input",
      labels: { list: "hits", earlier: "newerHits", more: "moreHits" },
      toKey: toHitKey,
      drawRow: (hit, props) => this.#drawHit(hit, props),
    });
  }

  close(): void {
    this.#search?.close();
    this.#search = undefined;
  }

  /** beside: what stands beside the field. */
  draw(beside: Child): VNode {
    const isOffered = offersSearch(this.#context, this.#chat);
    if (!isOffered) {
      this.#text = "";
      this.close();
    }
    const search = this.#search;
    const hits = search?.hits ?? [];
    return h(
      "div.finder",
      { class: search && "found", onkeydown: this.#onEscape },
      h("div.bar", {}, isOffered && this.#drawField(), beside),
      isOffered &&
        h("p.summary", { "aria-live": "polite" }, search && describeHits(this.#context, search.list, hits.length)),
      search && this.#view.draw(search.list, hits),
    );
  }

  #drawField(): VNode {
    const { words } = this.#context;
    const field = h("input", {
      ref: this.#setField,
      type: "search",
      dir: "auto",
      maxlength: QUERY_LIMIT_CHARS,
      autocomplete: "off",
      enterkeyhint: "search",
      placeholder: words.get(this.#chat ? "searchChat" : "search"),
      "aria-label": words.get(this.#chat ? "searchChat" : "searchMessages"),
      oninput: this.#onInput,
      oncompositionend: this.#onInput,
      onkeydown: this.#onFieldKey,
    });
    const clear = this.#text !== "" && drawIconButton("close", words.get("clearSearch"), { onclick: this.#clear });
    return h("div.search", KEEPS_KEYS, drawIcon("search"), field, clear);
  }

  #drawHit(hit: Message, props: Props): VNode {
    const { client, host, words } = this.#context;
    const query = this.#search?.query ?? "";
    const chat = client.chat(hit.channelId, hit.channelType);
    const name = words.nameUser(hit.fromUid);
    const { avatar } = client.profile(hit.fromUid);
    const chatName = !this.#chat && chat.id !== hit.fromUid && words.nameChat(chat);
    return this.#rows.get(hit, [words, query, name, avatar, chatName, props.tabindex], () => {
      const parts = findExcerpt(this.#context, hit, query).map((part, index) =>
        index % 2 ? h("mark", {}, part) : part,
      );
      const names = [h("strong", {}, h("bdi", {}, name)), chatName && " · ", chatName && h("bdi", {}, chatName)];
      const row = h(
        "button.row",
        { ...props, onclick: () => host.showMessage(hit) },
        drawAvatar(name, avatar),
        h("span.line", {}, h("span.clipped", {}, ...names), h("small", {}, words.formatMoment(hit.timestamp))),
        h("span.excerpt", { dir: findDirection([hit.text]) ?? "auto" }, ...parts),
      );
      return h("li", { key: toHitKey(hit) }, row);
    });
  }

  #setField = (field: HTMLInputElement): void => {
    this.#field = field;
    field.value = this.#text;
  };

  #setText(text: string): void {
    const query = text.trim();
    this.#text = text;
    if (query !== (this.#search?.query ?? "")) {
      this.close();
      this.#search = query ? new Search(this.#context, query, this.#chat, () => isVisible(this.#field)) : undefined;
    }
    this.#context.redraw();
  }

  #onInput = (event: InputEvent): void => {
    const { value } = event.target as HTMLInputElement;
    // Chinese input first writes Latin letters, which are no query.
    if (!event.isComposing) {
      this.#setText(value);
    }
  };

  #clear = (): void => {
    if (this.#field) {
      this.#field.value = "";
    }
    this.#setText("");
    this.#context.focus(`${this.#area} .search input`);
  };

  #onEscape = (event: KeyboardEvent): void => {
    if (event.key === "Escape" && this.#text !== "" && !isForInputMethod(event)) {
      event.stopPropagation();
      this.#clear();
    }
  };

  #onFieldKey = (event: KeyboardEvent): void => {
    const key = !isForInputMethod(event) && event.key;
    if (key === "Enter") {
      this.#search?.refresh();
    } else if (key === "ArrowDown") {
      event.preventDefault();
      this.#field?.closest(".finder")?.querySelector<HTMLElement>(".results .row")?.focus();
    }
  };
}
