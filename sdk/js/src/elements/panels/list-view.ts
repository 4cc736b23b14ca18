/** The rows of a paged list with the buttons that move its pages. It keeps the keyboard's focus among them. */
import type { Context } from "../context.js";
import { type Child, h, type Props, type VNode } from "../dom.js";
import { handleListKey } from "../list-keys.js";
import type { TextName } from "../options.js";
import type { PagedList } from "./paged-list.js";

export interface ListViewOptions<Item> {
  /** Selects the part of the element that has the list, and the control there that replaces a row which has gone. */
  area: string;
  substitute: string;
  labels: { list: TextName; earlier: TextName; more: TextName };
  toKey: (item: Item) => string;
  /** props: for the element of the row that takes the focus. */
  drawRow: (item: Item, props: Props) => VNode;
  /** Returns the items in the order of their rows, if that is not the server's. */
  sort?: (items: readonly Item[]) => readonly Item[];
  onMoved?: () => void;
  /** For the element of the whole list. */
  props?: Props;
}

/** Whether the user can see a part of the element. A hidden one makes no requests. */
export function isVisible(element: Element | null | undefined): boolean {
  return Boolean(element && !element.ownerDocument.hidden && element.checkVisibility());
}

export class ListView<Item> {
  #context: Context;
  #options: ListViewOptions<Item>;
  /** The Tab key stops at this row, and the arrow keys reach the others. */
  #focusedKey: string | undefined;

  constructor(context: Context, options: ListViewOptions<Item>) {
    this.#context = context;
    this.#options = options;
  }

  /** items: those of the list that are shown. */
  draw(list: PagedList<Item>, items: readonly Item[]): Child {
    const { words, host, redraw } = this.#context;
    const { area, substitute, labels, toKey, drawRow, props } = this.#options;
    const keys = items.map(toKey);
    const tabStop = keys.find((key) => key === this.#focusedKey) ?? keys[0];
    if (tabStop !== this.#focusedKey && host.shadowRoot?.activeElement?.matches(`${area} .results .row`)) {
      // A window in the background reports no change of the focus.
      this.#focusedKey = tabStop;
      this.#context.focus(`${area} ${tabStop === undefined ? substitute : '.results [tabindex="0"]'}`);
    }
    const rows = items.map((item) => {
      const key = toKey(item);
      const onfocus = () => {
        this.#focusedKey = key;
        redraw();
      };
      return drawRow(item, { tabindex: key === tabStop ? 0 : -1, onfocus });
    });
    const drawPager = (name: "earlier" | "more") => {
      const props = { "aria-disabled": list.isMoving, onclick: () => this.#move(list, name) };
      return h("li", { key: name }, h("button.pager", props, words.get(labels[name])));
    };
    const onkeydown = (event: KeyboardEvent) => handleListKey(event, ".row");
    const children = [list.hasEarlier && drawPager("earlier"), ...rows, list.hasMore && drawPager("more")];
    const listProps = { ...props, "aria-label": words.get(labels.list), onkeydown };
    return children.some(Boolean) && h("ul.results", listProps, ...children);
  }

  /** Loads a page, and continues at its first row. */
  async #move(list: PagedList<Item>, direction: "earlier" | "more"): Promise<void> {
    const { host, redraw } = this.#context;
    const { area, toKey, sort, onMoved } = this.#options;
    const before = new Set(list.items.map(toKey));
    const root = host.shadowRoot as ShadowRoot;
    const focused = root.activeElement;
    if (!(await (direction === "more" ? list.loadMore() : list.loadEarlier()))) {
      return;
    }
    onMoved?.();
    // The button may have gone with the last page. Otherwise the user has moved on meanwhile.
    if (root.activeElement === focused || !focused?.isConnected) {
      const keys = (sort?.(list.items) ?? list.items).map(toKey);
      this.#focusedKey = keys.find((key) => !before.has(key)) ?? keys.at(-1);
      redraw();
      queueMicrotask(() => root.querySelector<HTMLElement>(`${area} .results [tabindex="0"]`)?.focus());
    }
  }
}
