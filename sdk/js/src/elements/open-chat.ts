/** The open chat: its header and conversation, and beside them its search, its members or one of its threads. */
import type { Chat } from "../wukong-client.js";
import type { Context } from "./context.js";
import { Conversation } from "./conversation.js";
import { h, type VNode } from "./dom.js";
import { drawHeader } from "./header.js";
import { SidePanel } from "./panels/side-panel.js";
import { ThreadPanel } from "./threads/thread-panel.js";

export class OpenChat {
  readonly chat: Chat;
  readonly panel: SidePanel;
  #context: Context;
  #conversation: Conversation;
  #threadPanel: ThreadPanel | undefined;

  constructor(context: Context, chat: Chat) {
    this.chat = chat;
    this.#context = context;
    this.#conversation = new Conversation(context, chat);
    this.panel = new SidePanel(context, chat);
  }

  close(): void {
    this.#threadPanel?.conversation.close();
    this.#conversation.close();
    this.panel.close();
  }

  /** seq: in the open thread, or else in the chat. */
  async showMessage(seq: number): Promise<void> {
    if (!this.#context.host.shadowRoot?.querySelector(".conversation")?.checkVisibility()) {
      this.panel.hide();
      // The list needs its height, which it has after this drawing.
      await Promise.resolve();
    }
    await (this.#threadPanel?.conversation ?? this.#conversation).messages.jumpTo(seq);
  }

  onMoved(): void {
    this.#conversation.messages.onMoved();
    this.#threadPanel?.conversation.messages.onMoved();
  }

  draw(): VNode {
    this.#followThread();
    this.panel.update();
    const header = h("slot", { name: "header" }, drawHeader(this.#context, this.chat, this.panel));
    return h(
      "div.open-chat",
      { key: this.#conversation.key },
      this.#conversation.draw(header, h("slot", { name: "footer" })),
      this.#threadPanel?.draw() ?? this.panel.draw(),
    );
  }

  onDrawn(): void {
    this.#conversation.onDrawn();
    this.#threadPanel?.conversation.onDrawn();
  }

  #followThread(): void {
    const { thread } = this.#context.host;
    if (thread !== (this.#threadPanel?.thread ?? null)) {
      this.#threadPanel?.conversation.close();
      this.#threadPanel = thread ? new ThreadPanel(this.#context, thread) : undefined;
      if (thread) {
        this.panel.hide();
      }
    }
  }
}
