/** The pop-up menu of an element, which also asks for confirmations. */
import type { BaseContext } from "./base-context.js";
import { KEY_STEPS } from "./controls.js";
import { type Child, h, type VNode } from "./dom.js";
import { drawIcon, type IconName } from "./icons.js";
import type { Notices } from "./notices.js";
import { findWindow } from "./windows.js";

const MARGIN_PX = 8;
const STEPS: typeof KEY_STEPS = { ...KEY_STEPS, ArrowLeft: -1, ArrowRight: 1 };

export interface MenuItem {
  label: string;
  icon?: IconName;
  isDangerous?: boolean;
  isChecked?: boolean;
  run?: () => unknown;
}

interface OpenMenu {
  /** The button that gets the focus back. */
  anchor: HTMLElement;
  label: string;
  /** The label shows above the items. */
  isQuestion?: boolean;
  /** Paragraphs below the question. */
  details?: string[];
  /** In one row above the items. */
  choices?: MenuItem[];
  items: MenuItem[];
}

export class Menu {
  #context: BaseContext;
  #notices: Notices;
  #open: OpenMenu | undefined;
  #element: HTMLElement | undefined;
  #isPlaced = false;

  constructor(context: BaseContext, notices: Notices) {
    this.#context = context;
    this.#notices = notices;
  }

  open(menu: OpenMenu): void {
    this.close();
    this.#open = menu;
    this.#isPlaced = false;
    menu.anchor.setAttribute("aria-expanded", "true");
    this.#context.focus(".menu button");
  }

  /** Opens a menu with a question, its answers and "Cancel". */
  ask(anchor: HTMLElement, question: string, answers: MenuItem[], details: string[] = []): void {
    const cancel: MenuItem = { label: this.#context.words.get("cancel"), icon: "close" };
    this.open({ anchor, label: question, isQuestion: true, details, items: [...answers, cancel] });
  }

  close(): void {
    if (this.#open) {
      this.#open.anchor.removeAttribute("aria-expanded");
      this.#open = undefined;
      this.#context.redraw();
    }
  }

  draw(): Child[] {
    if (!this.#open) {
      return [];
    }
    const { label, isQuestion, details = [], choices = [], items } = this.#open;
    const ref = (element: HTMLElement) => {
      this.#element = element;
    };
    const description = { "aria-label": label, "aria-description": details.join(" ") || undefined };
    return [
      h("div.backdrop", { onclick: this.#onClick(), onmousedown: (event: Event) => event.preventDefault() }),
      h(
        "div.menu",
        { ref, role: "menu", tabindex: -1, ...description, onkeydown: this.#onKey, onfocusout: this.#onFocusOut },
        isQuestion && h("p", { "aria-hidden": true }, label),
        details.length > 0 && h("div.details", { "aria-hidden": true }, ...details.map((each) => h("p", {}, each))),
        choices.length > 0 && h("div.choices", { role: "group" }, ...choices.map(this.#drawItem)),
        ...items.map(this.#drawItem),
      ),
    ];
  }

  onDrawn(): void {
    const anchor = this.#open?.anchor;
    if (!anchor?.isConnected) {
      // Its message may have been recalled or deleted.
      this.close();
    } else if (this.#element && !this.#isPlaced) {
      this.#isPlaced = true;
      // The menu of a message must not cover it.
      placeMenu(this.#element, anchor.closest(".body") ?? anchor);
    }
  }

  #drawItem = ({ label, icon = "next", isDangerous, isChecked, run }: MenuItem): VNode => {
    const onclick = this.#onClick(() => this.#notices.attempt(() => run?.()));
    return isChecked === undefined
      ? h(
          "button",
          { role: "menuitem", class: isDangerous && "bad", onclick },
          drawIcon(icon),
          h("span.clipped", {}, label),
        )
      : h("button", { role: "menuitemradio", "aria-checked": isChecked, onclick }, label);
  };

  /** Returns a listener that closes the menu. The double click that has opened a question does not answer it. */
  #onClick(run?: () => unknown): (event: MouseEvent) => void {
    return ({ detail }) => {
      if (!(this.#open?.isQuestion && detail > 1)) {
        this.#leave();
        run?.();
      }
    };
  }

  #leave = (): void => {
    this.#open?.anchor.focus({ preventScroll: true });
    this.close();
  };

  #onFocusOut = ({ relatedTarget }: FocusEvent): void => {
    if (this.#isPlaced && !this.#element?.contains(relatedTarget as Node | null)) {
      this.close();
    }
  };

  #onKey = (event: KeyboardEvent): void => {
    const step = STEPS[event.key];
    if (step) {
      const buttons = [...(event.currentTarget as Element).querySelectorAll("button")];
      buttons.at((buttons.indexOf(event.target as HTMLButtonElement) + step) % buttons.length)?.focus();
    } else if (event.key === "Escape" || event.key === "Tab") {
      this.#leave();
    } else if (!(event.key === "Enter" && event.repeat)) {
      // A held Enter would choose an item, and then confirm it.
      return;
    }
    event.preventDefault();
    event.stopPropagation();
  };
}

/** Puts the menu below the element, or above it if the frame has no room there. */
function placeMenu(menu: HTMLElement, element: Element): void {
  const frame = (menu.parentElement as Element).getBoundingClientRect();
  const { top, left, right, bottom } = element.getBoundingClientRect();
  const height = menu.offsetHeight + MARGIN_PX;
  const screenBottom = findWindow(menu).innerHeight;
  const menuTop =
    bottom + height + MARGIN_PX < Math.min(frame.bottom, screenBottom) ? bottom + MARGIN_PX : top - height;
  const menuLeft = element.closest(".message:not(.own)") ? left : right - menu.offsetWidth;
  const fit = (wanted: number, room: number) => `${Math.max(MARGIN_PX, Math.min(wanted, room - MARGIN_PX))}px`;
  menu.style.left = fit(menuLeft - frame.left, frame.width - menu.offsetWidth);
  menu.style.top = fit(menuTop - frame.top, frame.height - menu.offsetHeight);
}
