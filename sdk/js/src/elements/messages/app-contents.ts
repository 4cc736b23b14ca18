/** The contents that the app's `renderMessage` returns. They are children of the element, so the page's CSS applies. */
import type { Message } from "../../wukong-client.js";
import type { Host } from "../base-context.js";
import { callApp } from "../context.js";
import { saveSelection } from "./selection.js";

interface Content {
  message: Message;
  renderer: Host["renderMessage"];
  /** Undefined if the app has left the message to the element. */
  wrapper: HTMLElement | undefined;
}

/** Whether two states of a message differ only in reactions, read counts or the like. Those must not reset a player. */
function hasSameContent(one: Message, other: Message): boolean {
  const fields = ["text", "state", "isStreaming", "isRemoved"] as const;
  const isSameJson = one.content === other.content || JSON.stringify(one.content) === JSON.stringify(other.content);
  return isSameJson && fields.every((name) => one[name] === other[name]);
}

export class AppContents {
  #host: Host;
  #contents = new Map<string, Content>();

  constructor(host: Host) {
    this.#host = host;
  }

  /** Returns the name of the slot for a message's content, if the app has drawn one. */
  findSlot({ key }: Message): string | undefined {
    return this.#contents.get(key)?.wrapper?.slot;
  }

  /** Has the app draw the new and changed ones of these messages, and removes all other contents. */
  update(messages: readonly Message[]): void {
    const renderer = this.#host.renderMessage;
    const before = this.#contents;
    this.#contents = new Map();
    for (const message of renderer ? messages : []) {
      const old = before.get(message.key);
      const isKept = old && old.renderer === renderer && hasSameContent(old.message, message);
      const wrapper = isKept ? old.wrapper : this.#render(message, old?.wrapper);
      if (wrapper) {
        before.delete(message.key);
      }
      this.#contents.set(message.key, { message, renderer, wrapper });
    }
    for (const { wrapper } of before.values()) {
      wrapper?.remove();
    }
  }

  /** Puts the app's content into the message's wrapper, or into a new one. The user's selection in it stays. */
  #render(message: Message, old: HTMLElement | undefined): HTMLElement | undefined {
    // The app may move the selected nodes into its new content.
    const restoreSelection = old && saveSelection(old);
    const content = !message.isRemoved && callApp(() => this.#host.renderMessage?.(message));
    if (!content) {
      return undefined;
    }
    const wrapper = old?.parentNode === this.#host ? old : this.#host.appendChild(document.createElement("div"));
    wrapper.slot = `message-${message.key}`;
    // The app may have returned a field of the sender's JSON that cannot become a string, or its node of last time.
    callApp(() => {
      if (content !== wrapper.firstChild) {
        wrapper.replaceChildren();
        wrapper.append(content);
      }
      restoreSelection?.();
    });
    return wrapper;
  }
}
