/** The search field with its hits: in the inbox for names and all messages, and beside the open chat for its messages. */
import type { Chat, Message } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { drawAvatar, drawIconButton, isForInputMethod, KEEPS_KEYS } from "../controls.js";
import { type Child, h, type Props, RowCache, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import { handleListKey } from "../list-keys.js";
import { findDirection } from "../text-model/parts.js";
import { drawMatches, findExcerpt } from "./excerpt.js";
import { offersNameSearch, offersSearch } from "./features.js";
import { isVisible, ListView } from "./list-view.js";
import { NameList } from "./name-list.js";
import { Search, toHitKey } from "./search.js";
import { describeHits, describeNames } from "./status.js";

/** The server refuses longer queries. */
const QUERY_LIMIT_CHARS = 256;

export class SearchBox {
  #context: Context;
  #chat: Chat | undefined;
  #area: string;
  #text = "";
  #search: Search | undefined;
  /** Only the inbox searches names. */
  #names: NameList | undefined;
  #field: HTMLInputElement | undefined;
  #view: ListView<Message>;
  #rows = new RowCache();

  /** chat: the one to search, instead of all. */
  constructor(context: Context, chat?: Chat) {
    this.#context = context;
    this.#chat = chat;
    this.#area = chat ? ".panel" : ".sidebar";
    this.#names = chat ? undefined : new NameList(context, () => this.#empty());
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
    this.#names?.search.stop();
  }

  /** beside: what stands beside the field. */
  draw(beside: Child): VNode {
    const isOffered = this.#names ? offersNameSearch(this.#context) : offersSearch(this.#context, this.#chat);
    if (!isOffered) {
      this.#text = "";
    }
    const query = this.#text.trim();
    this.#follow(query);
    return h(
      "div.finder",
      { class: query && "found", onkeydown: this.#onEscape },
      h("div.bar", {}, isOffered && this.#drawField(), beside),
      isOffered && this.#drawFindings(query),
    );
  }

  /** Starts and ends the searches, as the query and the user's grant change. */
  #follow(query: string): void {
    const isShown = () => isVisible(this.#field);
    const ofMessages = offersSearch(this.#context, this.#chat) ? query : "";
    if (ofMessages !== (this.#search?.query ?? "")) {
      this.#search?.close();
      this.#search = ofMessages ? new Search(this.#context, ofMessages, this.#chat, isShown) : undefined;
    }
    if (query) {
      this.#names?.search.start(isShown);
    } else {
      this.#names?.search.stop();
    }
  }

  #drawFindings(query: string): VNode {
    const context = this.#context;
    const search = this.#search;
    const names = query ? this.#names : undefined;
    const hits = search?.hits ?? [];
    const matches = names?.search.find(query) ?? [];
    const ofNames = names && describeNames(context.words, matches.length, names.search.isLoading);
    const ofHits = search && describeHits(context, search.list, hits.length);
    return h(
      "div.findings",
      { onkeydown: (event: KeyboardEvent) => handleListKey(event, ".row") },
      // The rows show the same to users who see them.
      h("p.hidden", { "aria-live": "polite" }, matches.length > 0 && ofNames),
      names?.draw(query, matches),
      h("p.summary", { "aria-live": "polite" }, ofHits ?? (matches.length === 0 && ofNames)),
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
      "aria-label": words.get(this.#chat ? "searchChat" : offersSearch(this.#context) ? "searchMessages" : "search"),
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
    const chatName = !this.#chat && chat.home.id !== hit.fromUid && words.nameChat(chat.home);
    return this.#rows.get(hit, [words, query, name, avatar, chatName, props.tabindex], () => {
      const parts = drawMatches(findExcerpt(this.#context, hit, query));
      const names = [h("strong", {}, h("bdi", {}, name)), chatName && " · ", chatName && h("bdi", {}, chatName)];
      const row = h(
        "button.row",
        { ...props, onclick: () => host.showMessage(hit) },
        drawAvatar(name, avatar),
        h(
          "span.line",
          {},
          h("span.clipped", {}, ...names),
          chat.parent && drawIcon("thread", words.get("inThread")),
          h("small", {}, words.formatMoment(hit.timestamp)),
        ),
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
    this.#text = text;
    this.#context.redraw();
  }

  #onInput = (event: InputEvent): void => {
    const { value } = event.target as HTMLInputElement;
    // Chinese input first writes Latin letters, which are no query.
    if (!event.isComposing) {
      this.#setText(value);
    }
  };

  #empty(): void {
    if (this.#field) {
      this.#field.value = "";
    }
    this.#setText("");
  }

  #clear = (): void => {
    this.#empty();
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
      this.#field?.closest(".finder")?.querySelector<HTMLElement>(".row")?.focus();
    }
  };
}
