/** The element <wukong-chat>: its properties, and its life in a page. */
import { PERSON, SYSTEM_UID } from "../client/channel.js";
import type { Chat, Message, Thread, WukongClient } from "../wukong-client.js";
import type { ActionFilter, MarkdownScope, MessageRenderer, Texts, UrlFilter } from "./options.js";
import { getStyleSheets } from "./styles/sheet.js";
import { View } from "./view.js";

export const ATTRIBUTES = ["channel", "channel-type", "lang", "markdown", "features"] as const;
/** The properties of the element that apps set. */
export const PROPERTIES = [
  "client",
  "channel",
  "channelType",
  "texts",
  "allowUrl",
  "allowAction",
  "reactions",
  "renderMessage",
  "markdown",
  "features",
] as const;

/** The element's base class. A server that renders a page has no HTMLElement. */
const Base: typeof HTMLElement = globalThis.HTMLElement ?? Object;

/** Shows one chat of a client. */
export class WukongChatElement extends Base {
  /** @internal */
  static observedAttributes = ATTRIBUTES;
  #root = this.attachShadow({ mode: "open" });
  #client: WukongClient | null | undefined;
  #texts: Texts | null | undefined;
  #allowUrl: UrlFilter | null | undefined;
  #allowAction: ActionFilter | null | undefined;
  #reactions: readonly string[] | null | undefined;
  #renderMessage: MessageRenderer | null | undefined;
  /** Exists while the element is in a page and has a client. */
  #view: View | undefined;
  #announcedChat: Chat | null = null;
  #announcedThread: Thread | null = null;
  /**
   * The chat that the user has opened instead of the app's; null if they have closed it. It never changes the attributes:
   * a framework sets only those that it has changed itself, so its id would be paired with the user's type.
   */
  #choice: Pick<Chat, "id" | "type"> | null | undefined;
  /** The thread that the user has opened. It outlasts an app's copying of its chat's id into the attributes. */
  #chosenThread: Thread | undefined;
  #isDue = false;

  /** The client whose chats the element shows. The element neither starts nor stops it. */
  get client(): WukongClient | null | undefined {
    return this.#client;
  }

  set client(client: WukongClient | null | undefined) {
    if (client && typeof client.chat !== "function") {
      throw new TypeError(`set the property client of <${this.localName}> to a WukongClient`);
    }
    if (client !== this.#client) {
      this.#choice = undefined;
    }
    this.#client = client;
    this.#updateSoon();
  }

  /** The id of the chat to open: a uid, a group's id, or a thread's id with the type 13. The user's choice changes only `chat`. */
  get channel(): string | null {
    return this.getAttribute("channel");
  }

  set channel(id: string | null | undefined) {
    if (id) {
      this.setAttribute("channel", id);
    } else {
      this.removeAttribute("channel");
      // The browser reports nothing if the attribute was absent.
      this.attributeChangedCallback("channel");
    }
  }

  /** The type of the chat to open: 1 for a one-to-one chat, which is the default, and 2 for a group. */
  get channelType(): number {
    return Number(this.getAttribute("channel-type")) || PERSON;
  }

  set channelType(type: number | null | undefined) {
    this.setAttribute("channel-type", `${type ?? PERSON}`);
  }

  /** The open chat. While a thread is open, this is the thread's chat. */
  get chat(): Chat | null {
    return this.#named?.home ?? null;
  }

  /** The thread that is open beside the chat. */
  get thread(): Thread | null {
    const named = this.#named;
    if (named?.parent) {
      return named as Thread;
    }
    return this.#chosenThread?.parent === named ? this.#chosenThread : null;
  }

  /** The chat that the user has chosen, or else the chat or thread of the attributes. */
  get #named(): Chat | null {
    const open = this.#choice === undefined ? { id: this.channel, type: this.channelType } : this.#choice;
    return this.#client && open?.id ? this.#client.chat(open.id, open.type) : null;
  }

  /** Replaces texts of the element. Assign a new object to change them. */
  get texts(): Texts | null | undefined {
    return this.#texts;
  }

  set texts(texts: Texts | null | undefined) {
    this.#texts = texts;
    this.#updateSoon();
  }

  /** Decides which pictures, audio and video from other sites load. Without it, they are shown as links. */
  get allowUrl(): UrlFilter | null | undefined {
    return this.#allowUrl;
  }

  set allowUrl(filter: UrlFilter | null | undefined) {
    this.#allowUrl = filter;
    this.#updateSoon();
  }

  /** Returns true for each item that a menu keeps, with its shortcuts. Assign a new function when its results change. */
  get allowAction(): ActionFilter | null | undefined {
    return this.#allowAction;
  }

  set allowAction(filter: ActionFilter | null | undefined) {
    this.#allowAction = filter;
    this.#updateSoon();
  }

  /** The reactions that users can choose, instead of the usual six. The first is also in a message's toolbar. */
  get reactions(): readonly string[] | null | undefined {
    return this.#reactions;
  }

  set reactions(reactions: readonly string[] | null | undefined) {
    if (reactions != null && !Array.isArray(reactions)) {
      throw new TypeError(`set the property reactions of <${this.localName}> to an array, such as ["👍", "👎"]`);
    }
    this.#reactions = reactions;
    this.#updateSoon();
  }

  /** Returns the content of a message's bubble, or nothing for the usual one. */
  get renderMessage(): MessageRenderer | null | undefined {
    return this.#renderMessage;
  }

  set renderMessage(renderer: MessageRenderer | null | undefined) {
    this.#renderMessage = renderer;
    this.#updateSoon();
  }

  /** The messages that are rendered as Markdown: those of "bots", or "all". By default none. */
  get markdown(): MarkdownScope | null {
    const scope = this.getAttribute("markdown");
    return scope === "bots" || scope === "all" ? scope : null;
  }

  set markdown(scope: MarkdownScope | null | undefined) {
    this.setAttribute("markdown", scope ?? "");
  }

  /** The optional parts, as far as the grants allow: any of "search members online voice delete". By default none. */
  get features(): string {
    return this.getAttribute("features") ?? "";
  }

  set features(features: string | null | undefined) {
    this.setAttribute("features", features ?? "");
  }

  /** Reads the open chat's members at once, as after your back end has changed them. */
  refreshMembers(): void {
    this.#view?.refreshMembers();
  }

  /** Opens the chat or thread of a message, such as a search hit, and scrolls to it. The element shows a failure itself. */
  async showMessage(message: Pick<Message, "channelId" | "channelType" | "messageSeq">): Promise<void> {
    this.#open(this.#client?.chat(message.channelId || SYSTEM_UID, message.channelType) ?? null);
    this.#update();
    await this.#view?.showMessage(message.messageSeq);
  }

  /** Moves the focus to the message field, or on a touch screen to the messages. An open thread comes first. */
  override focus(): void {
    this.#update();
    this.#view?.focusOpen();
  }

  /** @internal */
  get hasList(): boolean {
    return false;
  }

  /** @internal */
  connectedCallback(): void {
    // A value that was set before the element was registered hides the setter.
    for (const name of PROPERTIES.filter((each) => Object.hasOwn(this, each))) {
      const value = this[name];
      Reflect.deleteProperty(this, name);
      Reflect.set(this, name, value);
    }
    this.#root.adoptedStyleSheets = getStyleSheets(this.ownerDocument);
    this.#view?.onMoved();
    this.#updateSoon();
  }

  /** @internal An element that only moves is back before the update, and keeps its state. */
  disconnectedCallback(): void {
    this.#updateSoon();
  }

  /** @internal */
  attributeChangedCallback(name: string): void {
    if (name.startsWith("channel")) {
      this.#choice = undefined;
    }
    this.#updateSoon();
  }

  #open(chat: Chat | null): void {
    this.#choice = chat && { id: chat.home.id || SYSTEM_UID, type: chat.home.type };
    this.#chosenThread = chat?.parent ? (chat as Thread) : undefined;
  }

  #choose = (chat: Chat | null): void => {
    this.#open(chat);
    if (chat) {
      this.focus();
    } else {
      this.#updateSoon();
    }
  };

  /** Frameworks set one property after the other, and no chat may open for half of them. */
  #updateSoon = (): void => {
    if (!this.#isDue) {
      this.#isDue = true;
      queueMicrotask(() => this.#isDue && this.#update());
    }
  };

  #update(): void {
    this.#isDue = false;
    const client = (this.isConnected && this.#client) || undefined;
    if (client !== this.#view?.client) {
      this.#view?.close();
      this.#view = client && new View(this, client, this.#updateSoon, this.#choose);
    }
    if (this.#chosenThread?.parent !== this.#named) {
      this.#chosenThread = undefined;
    }
    this.#view?.draw(this.#texts);
    const { chat } = this;
    if (this.isConnected && chat !== this.#announcedChat) {
      this.#announcedChat = chat;
      this.dispatchEvent(new CustomEvent("chatchange", { bubbles: true, detail: { chat } }));
    }
    const { thread } = this;
    if (this.isConnected && thread !== this.#announcedThread) {
      this.#announcedThread = thread;
      this.dispatchEvent(new CustomEvent("threadchange", { bubbles: true, detail: { thread } }));
    }
  }
}
