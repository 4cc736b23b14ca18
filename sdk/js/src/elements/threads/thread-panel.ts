/** The panel with the open thread. In a narrow element it replaces the chat. */
import type { Thread } from "../../wukong-client.js";
import { type Context, mayChange } from "../context.js";
import { drawIconButton, findChatFocus, isForInputMethod } from "../controls.js";
import { Conversation } from "../conversation.js";
import { type Child, h, type VNode } from "../dom.js";

/** Returns a context whose selectors mean the panel, because the chat beside it has the same parts. */
function narrowToPanel(context: Context): Context {
  const { host, client, choose, open, redraw, menu, notices } = context;
  const focus: Context["focus"] = (target) => context.focus(typeof target === "string" ? `.thread ${target}` : target);
  return {
    host,
    client,
    choose,
    open,
    redraw,
    menu,
    notices,
    focus,
    focusChat: () => focus(findChatFocus()),
    get words() {
      return context.words;
    },
  };
}

export class ThreadPanel {
  readonly thread: Thread;
  readonly conversation: Conversation;
  #context: Context;
  /** It had the focus before the panel, and gets it back. */
  #opener: HTMLElement | null;

  constructor(context: Context, thread: Thread) {
    this.thread = thread;
    this.#context = narrowToPanel(context);
    this.conversation = new Conversation(this.#context, thread);
    this.#opener = context.host.shadowRoot?.activeElement as HTMLElement | null;
  }

  draw(): VNode {
    const { key } = this.conversation;
    const props = { key, role: "group", "aria-label": this.#context.words.get("thread"), onkeydown: this.#onKey };
    return h("div.thread", props, this.conversation.draw(this.#drawHeader()));
  }

  #drawHeader(): VNode {
    const { words } = this.#context;
    return h(
      "div.heading",
      {},
      drawIconButton("back", words.get("backToChat"), { class: "to-chat", onclick: this.#leave }),
      h(
        "div.title",
        {},
        h("h2.clipped", {}, words.get("thread")),
        h("small.clipped", {}, words.nameChat(this.thread.parent)),
      ),
      this.#drawFollowButton(),
      drawIconButton("close", words.get("closeThread"), { class: "close", onclick: this.#leave }),
    );
  }

  /** A thread has followers only from its first reply on. */
  #drawFollowButton(): Child {
    const { words, notices } = this.#context;
    const { summary, error } = this.thread;
    const name = summary?.isFollowing ? "unfollow" : "follow";
    const props = { title: words.get(`${name}Effect`), onclick: () => notices.attempt(() => this.thread[name]()) };
    return summary && !error && mayChange(this.#context, name) && h("button.pill", props, words.get(name));
  }

  #leave = (): void => {
    this.#context.open(this.thread.parent);
    if (this.#opener?.checkVisibility()) {
      this.#context.focus(this.#opener);
    }
  };

  #onKey = (event: KeyboardEvent): void => {
    const isInViewer = (event.target as Element).closest("dialog");
    if (event.key === "Escape" && !isInViewer && !event.defaultPrevented && !isForInputMethod(event)) {
      event.stopPropagation();
      this.#leave();
    }
  };
}
