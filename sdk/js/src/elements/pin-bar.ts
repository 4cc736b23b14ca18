/** The bar with a chat's newest pin. A click jumps to the message, and shows the pin before it. */
import type { Chat } from "../wukong-client.js";
import { isAllowedOn } from "./action-rules.js";
import { type Context, mayChange } from "./context.js";
import { drawIconButton } from "./controls.js";
import { type Child, h } from "./dom.js";
import { drawIcon } from "./icons.js";

export class PinBar {
  #context: Context;
  #chat: Chat;
  #jumpTo: (seq: number) => void;
  #clicksCount = 0;

  constructor(context: Context, chat: Chat, jumpTo: (seq: number) => void) {
    this.#context = context;
    this.#chat = chat;
    this.#jumpTo = jumpTo;
  }

  draw(): Child {
    const { words, menu } = this.#context;
    const chat = this.#chat;
    const count = chat.pins.length;
    const number = count - (this.#clicksCount % count);
    const message = chat.pins[number - 1];
    if (!message) {
      return undefined;
    }
    const jump = () => {
      this.#clicksCount++;
      this.#jumpTo(message.messageSeq);
    };
    const label = words.get("unpin");
    // The cross looks as if it only closed the bar.
    const confirmUnpin = ({ currentTarget }: Event) =>
      menu.ask(currentTarget as HTMLElement, words.get("confirmUnpin"), [
        { label, icon: "pin", run: () => chat.unpin(message) },
      ]);
    return h(
      "div.pins",
      {},
      h(
        "button.pin",
        { onclick: jump },
        drawIcon("pin"),
        h("strong", {}, words.get(count > 1 ? "pinnedNumber" : "pinned", { number, count })),
        h("span.clipped.muted", { dir: "auto" }, words.summarize(message)),
      ),
      chat.mayPin &&
        mayChange(this.#context, "unpin") &&
        isAllowedOn(this.#context, "unpin", chat, message) &&
        drawIconButton("close", label, { "aria-haspopup": "menu", onclick: confirmUnpin }),
    );
  }
}
