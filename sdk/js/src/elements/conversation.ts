/** The open chat: its header, pins, messages and message field, and the panel beside them. */
import type { Chat } from "../wukong-client.js";
import { drawAnswerLines, listTypists } from "./answer-lines.js";
import { Composer } from "./composer/composer.js";
import type { Context } from "./context.js";
import { h, type VNode } from "./dom.js";
import { drawHeader } from "./header.js";
import { MessageList } from "./messages/message-list.js";
import { SidePanel } from "./panels/side-panel.js";
import { PinBar } from "./pin-bar.js";

const TYPISTS_LIMIT_COUNT = 3;

let openedCount = 0;

export class Conversation {
  readonly chat: Chat;
  readonly messages: MessageList;
  readonly panel: SidePanel;
  #context: Context;
  /** No conversation reuses the DOM of another. */
  #key = openedCount++;
  #composer: Composer;
  #pins: PinBar;
  #unsubscribe: () => void;

  constructor(context: Context, chat: Chat) {
    this.chat = chat;
    this.#context = context;
    this.#composer = new Composer(context, chat, () => this.messages.goToEnd());
    this.messages = new MessageList(context, chat, this.#composer);
    this.#pins = new PinBar(context, chat, this.messages.jumpTo);
    this.panel = new SidePanel(context, chat);
    // A subscriber keeps the chat open. The view follows its changes through the client.
    this.#unsubscribe = chat.subscribe(() => {});
  }

  close(): void {
    this.#unsubscribe();
    this.#composer.close();
    this.messages.close();
    this.panel.close();
  }

  async showMessage(seq: number): Promise<void> {
    if (!this.#context.host.shadowRoot?.querySelector(".conversation")?.checkVisibility()) {
      this.panel.hide();
      // The list needs its height, which it has after this drawing.
      await Promise.resolve();
    }
    await this.messages.jumpTo(seq);
  }

  draw(): VNode {
    const { onDragOver, onDrop } = this.#composer.files;
    this.panel.update();
    const conversation = h(
      "div.conversation",
      { ondragover: onDragOver, ondrop: onDrop },
      h("slot", { name: "header" }, drawHeader(this.#context, this.chat, this.panel)),
      this.#pins.draw(),
      this.messages.draw(),
      drawAnswerLines(this.#context, this.chat),
      h("p.typing.clipped", {}, this.#describeTyping()),
      h("slot", { name: "footer" }),
      this.#composer.draw(),
    );
    return h("div.open-chat", { key: this.#key }, conversation, this.panel.draw());
  }

  onDrawn(): void {
    this.#composer.onDrawn();
    this.messages.onDrawn();
  }

  #describeTyping(): string {
    const { words } = this.#context;
    const names = listTypists(this.chat)
      .slice(0, TYPISTS_LIMIT_COUNT)
      .map((uid) => words.nameUser(uid));
    return names.length > 0
      ? words.get(names.length > 1 ? "manyTyping" : "oneTyping", { names: names.join(", ") })
      : "";
  }
}
