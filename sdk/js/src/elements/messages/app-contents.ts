/** The contents that the app's `renderMessage` returns. They are children of the element, so the page's CSS applies. */
import type { Chat, Message } from "../../wukong-client.js";
import type { Host } from "../base-context.js";
import { type Context, callApp } from "../context.js";
import { saveSelection } from "./selection.js";

type Keys = ReturnType<Chat["keyed"]["describeKeys"]>;

interface Content {
  message: Message;
  renderer: Host["renderMessage"];
  /** The keys of the message's files when the app has drawn it. */
  keys: Keys;
  /** Undefined if the app has left the message to the element. */
  wrapper: HTMLElement | undefined;
}

/** Whether two states of a message differ only in reactions, read counts or the like. Those must not reset a player. */
function hasSameContent(one: Message, other: Message): boolean {
  const fields = ["text", "state", "isStreaming", "isRemoved"] as const;
  const isSameJson = one.content === other.content || JSON.stringify(one.content) === JSON.stringify(other.content);
  return isSameJson && fields.every((name) => one[name] === other[name]);
}

/** Whether a content has working keys. A renewal waits for a player that has started, because its old key lasts a while. */
function hasUsableKeys({ keys, wrapper }: Content, present: Keys): boolean {
  const isInUse = (player: HTMLMediaElement) =>
    (!player.paused || player.currentTime > 0) && !player.ended && !player.error;
  return (
    keys.all === present.all ||
    (keys.firsts === present.firsts &&
      [...(wrapper?.querySelectorAll<HTMLMediaElement>("audio, video") ?? [])].some(isInUse))
  );
}

let listsCount = 0;

export class AppContents {
  /** A root is in two lists, and needs a slot in each. */
  #slotPrefix = `message-${listsCount++}`;
  #host: Host;
  #chat: Chat;
  #redraw: () => void;
  #contents = new Map<string, Content>();

  constructor(context: Context, chat: Chat) {
    this.#host = context.host;
    this.#chat = chat;
    this.#redraw = () => context.redraw();
  }

  /** Returns the name of the slot for a message's content, if the app has drawn one. */
  findSlot({ key }: Message): string | undefined {
    return this.#contents.get(key)?.wrapper?.slot;
  }

  /** Whether the app is known to draw nothing for a message. It is asked only about the rows in the page. */
  isLeftToElement({ key }: Message): boolean {
    return !this.#host.renderMessage || (this.#contents.has(key) && !this.#contents.get(key)?.wrapper);
  }

  /** Has the app draw the new and changed ones of these messages, and removes all other contents. */
  update(messages: readonly Message[]): void {
    const renderer = this.#host.renderMessage;
    const before = this.#contents;
    this.#contents = new Map();
    for (const message of renderer ? messages : []) {
      const old = before.get(message.key);
      const keys = this.#chat.keyed.describeKeys(message);
      const isKept =
        old && old.renderer === renderer && hasSameContent(old.message, message) && hasUsableKeys(old, keys);
      const wrapper = isKept ? old.wrapper : this.#render(message, old?.wrapper);
      if (wrapper) {
        before.delete(message.key);
      }
      this.#contents.set(message.key, { message, renderer, keys: isKept ? old.keys : keys, wrapper });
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
    wrapper.slot = `${this.#slotPrefix}-${message.key}`;
    // A player that stops can take a renewed key. These events don't bubble.
    wrapper.addEventListener("ended", this.#redraw, true);
    wrapper.addEventListener("error", this.#redraw, true);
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
