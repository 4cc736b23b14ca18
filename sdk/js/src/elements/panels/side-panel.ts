/** The panel beside the open chat, with its search or its members. In a narrow element it replaces the chat. */
import type { Chat } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { drawIconButton, isForInputMethod } from "../controls.js";
import { type Child, h } from "../dom.js";
import { offersMembers, offersSearch } from "./features.js";
import { isVisible } from "./list-view.js";
import { MemberList } from "./member-list.js";
import { Roster } from "./roster.js";
import { SearchBox } from "./search-box.js";

const PANELS = {
  search: { label: "searchChat", isOffered: offersSearch, firstControl: ".panel input" },
  members: { label: "members", isOffered: offersMembers, firstControl: ".panel .close" },
} as const;

type PanelName = keyof typeof PANELS;

export class SidePanel {
  readonly roster: Roster;
  #context: Context;
  #chat: Chat;
  #search: SearchBox;
  #members: MemberList;
  #open: PanelName | undefined;

  constructor(context: Context, chat: Chat) {
    this.roster = new Roster(context, chat, () => isVisible(context.host));
    this.#context = context;
    this.#chat = chat;
    this.#search = new SearchBox(context, chat);
    this.#members = new MemberList(context, chat, this.roster);
  }

  close(): void {
    this.roster.close();
    this.#search.close();
  }

  /** Hides the panel. A search keeps its hits for the user's return. */
  hide(): void {
    this.#open = undefined;
    this.#context.redraw();
  }

  /** Call it before each drawing. */
  update(): void {
    if (this.#open && !PANELS[this.#open].isOffered(this.#context, this.#chat)) {
      this.#open = undefined;
    }
    this.roster.update(this.#open === "members");
  }

  /** Draws the buttons for the chat's header. */
  drawButtons(): Child[] {
    return (["search", "members"] as const).map((name) => {
      const { label, isOffered } = PANELS[name];
      const props = { class: `show-${name}`, "aria-expanded": name === this.#open, onclick: () => this.#toggle(name) };
      return isOffered(this.#context, this.#chat) && drawIconButton(name, this.#context.words.get(label), props);
    });
  }

  draw(): Child {
    const { words } = this.#context;
    const name = this.#open;
    if (!name) {
      return undefined;
    }
    const label = words.get(PANELS[name].label);
    const close = drawIconButton("close", words.get("close"), { class: "close", onclick: () => this.#toggle(name) });
    const onkeydown = (event: KeyboardEvent) => {
      if (event.key === "Escape" && !isForInputMethod(event)) {
        event.stopPropagation();
        this.#toggle(name);
      }
    };
    const content =
      name === "search"
        ? [this.#search.draw(close)]
        : [h("div.bar", {}, h("h2.clipped", {}, label), close), ...this.#members.draw(), h("slot", { name })];
    return h("div.panel", { key: name, role: "group", "aria-label": label, onkeydown }, ...content);
  }

  #toggle(name: PanelName): void {
    if (this.#context.host.thread) {
      // The panel takes the thread's place.
      this.#context.open(this.#chat);
    }
    this.#open = name === this.#open ? undefined : name;
    this.#context.focus(this.#open ? PANELS[name].firstControl : `.show-${name}`);
  }
}
