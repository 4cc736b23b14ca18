/** An element's view of one client. It draws the parts, and keeps the focus. */
import type { Chat, WukongClient } from "../wukong-client.js";
import type { Host } from "./base-context.js";
import { ChatList } from "./chat-list.js";
import type { Context } from "./context.js";
import { findChatFocus } from "./controls.js";
import { h, patch, toClasses, type VNode } from "./dom.js";
import { drawIcon } from "./icons.js";
import { Menu } from "./menu.js";
import { Notices } from "./notices.js";
import { OpenChat } from "./open-chat.js";
import type { Texts } from "./options.js";
import { findLanguage, Words } from "./texts/words.js";
import { findWindow } from "./windows.js";

/** "Today" becomes "Yesterday" without an event. */
const CLOCK_MS = 60_000;

export class View implements Context {
  readonly host: Host;
  readonly client: WukongClient;
  readonly redraw: () => void;
  readonly open: Context["open"];
  readonly choose: Context["choose"];
  readonly menu: Menu;
  readonly notices: Notices;
  words: Words;
  #root: ShadowRoot;
  #list: ChatList | undefined;
  #openChat: OpenChat | undefined;
  #focusTarget: string | HTMLElement | undefined;
  /** Set while a drawing waits for the next frame. */
  #cancelFrame: (() => void) | undefined;
  #languages: MutationObserver;
  #cleanups: (() => void)[];

  constructor(host: Host, client: WukongClient, redraw: () => void, open: (chat: Chat | null) => void) {
    this.host = host;
    this.client = client;
    this.redraw = redraw;
    this.open = open;
    this.choose = host.hasList ? open : undefined;
    this.words = new Words(client, findLanguage(host), undefined, host.markdown);
    this.notices = new Notices(this);
    this.menu = new Menu(this, this.notices);
    this.#root = host.shadowRoot as ShadowRoot;
    this.#list = this.choose && new ChatList(this);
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
    this.#openChat?.close();
    patch(this.#root, []);
  }

  focus(target: string | HTMLElement): void {
    this.#focusTarget = target;
    this.redraw();
  }

  focusChat(): void {
    this.focus(findChatFocus());
  }

  /** Moves the focus into the open thread, or else into the chat. */
  focusOpen(): void {
    this.focus(this.host.thread ? `.thread ${findChatFocus()}` : findChatFocus());
  }

  async showMessage(seq: number): Promise<void> {
    await this.#openChat?.showMessage(seq);
  }

  refreshMembers(): void {
    this.#openChat?.panel.roster.refresh();
  }

  /** The element may now be in another window, and the former one may never have another frame. */
  onMoved(): void {
    this.#cancelFrame?.();
    this.#cancelFrame = undefined;
    this.#followDocument();
    this.#openChat?.onMoved();
  }

  draw(texts: Texts | null | undefined): void {
    const focused = this.#root.activeElement as HTMLElement | null;
    const wasInThread = Boolean(focused?.closest(".thread"));
    this.words = this.words.update(findLanguage(this.host), texts, this.host.markdown);
    this.#followChat();
    patch(this.#root, [this.#drawFrame()]);
    this.#openChat?.onDrawn();
    this.#list?.onDrawn();
    this.menu.onDrawn();
    this.#placeFocus(focused, wasInThread);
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
    if (chat !== (this.#openChat?.chat ?? null)) {
      this.#openChat?.close();
      this.#openChat = chat ? new OpenChat(this, chat) : undefined;
      this.menu.close();
      this.notices.clear();
    }
  }

  #drawFrame(): VNode {
    const chat = this.#openChat?.draw() ?? h("p.placeholder", {}, drawIcon("chat"), this.words.get("noChat"));
    const classes = toClasses({ inbox: Boolean(this.#list), "has-chat": Boolean(this.#openChat) });
    return h(
      "div.frame",
      { lang: this.words.language },
      ...this.notices.draw(),
      h("div.panes", { class: classes }, this.#list?.draw(), chat),
      ...this.menu.draw(),
    );
  }

  /** An element loses the focus when it moves or goes, and a keyboard's user would start at the top of the page again. */
  #placeFocus(previous: HTMLElement | null, wasInThread: boolean): void {
    const find = (selector: string) => this.#root.querySelector<HTMLElement>(selector);
    const asked = this.#focusTarget;
    this.#focusTarget = undefined;
    if (asked || (previous && !this.#root.activeElement)) {
      const wanted = typeof asked === "string" ? find(asked) : (asked ?? previous);
      const isForThread = typeof asked === "string" ? asked.startsWith(".thread ") : wasInThread;
      const log = (isForThread && find(".thread .log")) || find(".log");
      const row = find('.row[tabindex="0"]');
      const substitute = wanted?.matches(".row") ? (row ?? log) : (log ?? row);
      const target = wanted?.isConnected ? wanted : substitute;
      target?.focus({ preventScroll: true });
    }
  }
}
