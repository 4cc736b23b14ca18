/** An element's view of one client. It draws the parts, and keeps the focus. */
import type { WukongClient } from "../wukong-client.js";
import type { Host } from "./base-context.js";
import { ChatList } from "./chat-list.js";
import type { Context } from "./context.js";
import { isTouchScreen } from "./controls.js";
import { Conversation } from "./conversation.js";
import { h, patch, toClasses, type VNode } from "./dom.js";
import { drawIcon } from "./icons.js";
import { Menu } from "./menu.js";
import { Notices } from "./notices.js";
import type { Texts } from "./options.js";
import { findLanguage, Words } from "./texts/words.js";
import { findWindow } from "./windows.js";

/** "Today" becomes "Yesterday" without an event. */
const CLOCK_MS = 60_000;

export class View implements Context {
  readonly host: Host;
  readonly client: WukongClient;
  readonly redraw: () => void;
  readonly choose: Context["choose"];
  readonly menu: Menu;
  readonly notices: Notices;
  words: Words;
  #root: ShadowRoot;
  #list: ChatList | undefined;
  #conversation: Conversation | undefined;
  #focusSelector = "";
  /** Set while a drawing waits for the next frame. */
  #cancelFrame: (() => void) | undefined;
  #languages: MutationObserver;
  #cleanups: (() => void)[];

  constructor(host: Host, client: WukongClient, redraw: () => void, choose: Context["choose"]) {
    this.host = host;
    this.client = client;
    this.redraw = redraw;
    this.choose = choose;
    this.words = new Words(client, findLanguage(host), undefined, host.markdown);
    this.notices = new Notices(this);
    this.menu = new Menu(this, this.notices);
    this.#root = host.shadowRoot as ShadowRoot;
    this.#list = choose && new ChatList(this);
    const clock = setInterval(this.#redrawInFrame, CLOCK_MS);
    this.#languages = new MutationObserver(redraw);
    this.#followDocument();
    this.#cleanups = [
      client.subscribe(this.#redrawInFrame),
      // The user's grants come with this event.
      client.on("hints", this.#redrawInFrame),
      () => clearInterval(clock),
      () => this.#languages.disconnect(),
    ];
  }

  close(): void {
    for (const cleanUp of this.#cleanups) {
      cleanUp();
    }
    this.#cancelFrame?.();
    this.notices.close();
    this.#list?.search.close();
    this.#conversation?.close();
    patch(this.#root, []);
  }

  focus(selector: string): void {
    this.#focusSelector = selector;
    this.redraw();
  }

  focusChat(): void {
    // On a touch screen the keyboard would cover the chat.
    this.focus(isTouchScreen() ? ".log" : "textarea");
  }

  async showMessage(seq: number): Promise<void> {
    await this.#conversation?.showMessage(seq);
  }

  refreshMembers(): void {
    this.#conversation?.panel.roster.refresh();
  }

  /** The element may now be in another window, and the former one may never have another frame. */
  onMoved(): void {
    this.#cancelFrame?.();
    this.#cancelFrame = undefined;
    this.#followDocument();
    this.#conversation?.messages.onMoved();
  }

  draw(texts: Texts | null | undefined): void {
    const focused = this.#root.activeElement as HTMLElement | null;
    this.words = this.words.update(findLanguage(this.host), texts, this.host.markdown);
    this.#followChat();
    patch(this.#root, [this.#drawFrame()]);
    this.#conversation?.onDrawn();
    this.#list?.onDrawn();
    this.menu.onDrawn();
    this.#placeFocus(focused);
  }

  /** A burst of messages causes one drawing, and a hidden page none. */
  #redrawInFrame = (): void => {
    if (!this.#cancelFrame) {
      const ownWindow = findWindow(this.host);
      const frame = ownWindow.requestAnimationFrame(() => {
        this.#cancelFrame = undefined;
        this.redraw();
      });
      this.#cancelFrame = () => ownWindow.cancelAnimationFrame(frame);
    }
  };

  #followDocument(): void {
    this.#languages.disconnect();
    this.#languages.observe(this.host.ownerDocument, { subtree: true, attributeFilter: ["lang"] });
  }

  #followChat(): void {
    const { chat } = this.host;
    if (chat !== (this.#conversation?.chat ?? null)) {
      this.#conversation?.close();
      this.#conversation = chat ? new Conversation(this, chat) : undefined;
      this.menu.close();
      this.notices.clear();
    }
  }

  #drawFrame(): VNode {
    const chat = this.#conversation?.draw() ?? h("p.placeholder", {}, drawIcon("chat"), this.words.get("noChat"));
    const classes = toClasses({ inbox: Boolean(this.#list), "has-chat": Boolean(this.#conversation) });
    return h(
      "div.frame",
      { lang: this.words.language },
      ...this.notices.draw(),
      h("div.panes", { class: classes }, this.#list?.draw(), chat),
      ...this.menu.draw(),
    );
  }

  /** An element loses the focus when it moves or goes, and a keyboard's user would start at the top of the page again. */
  #placeFocus(previous: HTMLElement | null): void {
    const find = (selector: string) => this.#root.querySelector<HTMLElement>(selector);
    const selector = this.#focusSelector;
    this.#focusSelector = "";
    if (selector || (previous && !this.#root.activeElement)) {
      const wanted = selector ? find(selector) : previous;
      const [log, row] = [find(".log"), find('.row[tabindex="0"]')];
      const substitute = wanted?.matches(".row") ? (row ?? log) : (log ?? row);
      const target = wanted?.isConnected ? wanted : substitute;
      target?.focus({ preventScroll: true });
    }
  }
}
