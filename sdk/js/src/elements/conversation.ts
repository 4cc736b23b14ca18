/** The pins, messages and message field of a chat or a thread. */
import type { Chat } from "../wukong-client.js";
import { drawAnswerLines, listTypists } from "./answer-lines.js";
import { Composer } from "./composer/composer.js";
import type { Context } from "./context.js";
import { type Child, h, type VNode } from "./dom.js";
import { MessageList } from "./messages/message-list.js";
import { PinBar } from "./pin-bar.js";

const TYPISTS_LIMIT_COUNT = 3;

let openedCount = 0;

export class Conversation {
  readonly chat: Chat;
  readonly messages: MessageList;
  /** No conversation reuses the DOM of another. */
  readonly key = openedCount++;
  #context: Context;
  #composer: Composer;
  #pins: PinBar;
  #unsubscribe: () => void;

  constructor(context: Context, chat: Chat) {
    this.chat = chat;
    this.#context = context;
    this.#composer = new Composer(context, chat, () => this.messages.goToEnd());
    this.messages = new MessageList(context, chat, this.#composer);
    this.#pins = new PinBar(context, chat, this.messages.jumpTo);
    // A subscriber keeps the chat open. The view follows its changes through the client.
    this.#unsubscribe = chat.subscribe(() => {});
  }

  close(): void {
    this.#unsubscribe();
    this.#composer.close();
    this.messages.close();
  }

  draw(header: VNode, footer?: Child): VNode {
    const { onDragOver, onDrop } = this.#composer.files;
    return h(
      "div.conversation",
      { ondragover: onDragOver, ondrop: onDrop },
      header,
      this.#pins.draw(),
      this.messages.draw(),
      drawAnswerLines(this.#context, this.chat),
      h("p.typing.clipped", {}, this.#describeTyping()),
      footer,
      this.#composer.draw(),
    );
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
