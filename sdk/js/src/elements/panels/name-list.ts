/** The chats and people that the inbox's search has found by their names. */
import { describeLastMessage } from "../chat-rows.js";
import type { Context } from "../context.js";
import { drawChatAvatar } from "../controls.js";
import { type Child, h, type VNode } from "../dom.js";
import { splitMatches, toPattern } from "../text-model/matching.js";
import { drawMatches } from "./excerpt.js";
import { type NameMatch, NameSearch } from "./name-search.js";

/** So few leave room for the messages below them. */
const FIRST_COUNT = 5;
const STEP_COUNT = 50;

export class NameList {
  readonly search: NameSearch;
  #context: Context;
  #onChosen: () => void;
  #shown = { query: "", count: FIRST_COUNT };

  constructor(context: Context, onChosen: () => void) {
    this.search = new NameSearch(context);
    this.#context = context;
    this.#onChosen = onChosen;
  }

  draw(query: string, matches: readonly NameMatch[]): Child {
    const { words } = this.#context;
    if (query !== this.#shown.query) {
      this.#shown = { query, count: FIRST_COUNT };
    }
    const pattern = toPattern(query, "parts");
    const rows = matches.slice(0, this.#shown.count).map((match, index) => this.#drawMatch(match, index, pattern));
    const hasMore = matches.length > rows.length;
    const onclick = hasMore ? this.#showMore : () => this.search.includeOlderChats();
    const pager =
      (hasMore || this.search.hasOlderChats) &&
      h("li", { key: "more" }, h("button.pager", { onclick }, words.get(hasMore ? "moreNames" : "searchOlderChats")));
    return (rows.length > 0 || pager) && h("ul.names", { "aria-label": words.get("names") }, ...rows, pager);
  }

  #drawMatch({ id, type, name }: NameMatch, index: number, pattern: RegExp): VNode {
    const { client, choose } = this.#context;
    const chat = client.chat(id, type);
    const onclick = () => {
      this.#onChosen();
      choose?.(chat);
    };
    const row = h(
      "button.row",
      { tabindex: index === 0 ? 0 : -1, onclick },
      drawChatAvatar(name, chat),
      h("strong.clipped", { dir: "auto" }, ...drawMatches(splitMatches(name, pattern))),
      // It tells chats with the same name apart.
      h("small.clipped.muted", { dir: "auto" }, chat.lastMessage && describeLastMessage(this.#context, chat)),
    );
    return h("li", { key: `${type}:${id}` }, row);
  }

  #showMore = (): void => {
    this.#context.focus(`.names li:nth-child(${this.#shown.count + 1}) .row`);
    this.#shown.count += STEP_COUNT;
  };
}
