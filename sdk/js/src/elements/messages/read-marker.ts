/** The observer of the drawn messages. It reports the last one whose end is on the screen while the user is looking. */
import type { Chat, Message } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { findWindow } from "../windows.js";
import { Attention } from "./attention.js";
import type { ReadProgress } from "./read-progress.js";

/** No event says that a transparent element has become visible, or that the page around a frame has got the focus. */
const RECHECK_MS = 500;

/** An instance serves one window. */
export class ReadMarker {
  #context: Context;
  #chat: Chat;
  #progress: ReadProgress;
  #attention: Attention;
  #observer: IntersectionObserver;
  /** By the element at the end of its bubble, each drawn message. */
  #watched = new Map<Element, Message>();
  #visible = new Set<Element>();
  /** At the last drawing, the history and the read position were known, so the list has chosen its position. */
  #isLoaded = false;
  #timer: ReturnType<typeof setTimeout> | undefined;

  constructor(context: Context, chat: Chat, progress: ReadProgress) {
    this.#context = context;
    this.#chat = chat;
    this.#progress = progress;
    this.#attention = new Attention(context.host, context.redraw);
    this.#observer = new (findWindow(context.host).IntersectionObserver)(this.#onIntersections);
  }

  close(): void {
    this.pause();
    this.#attention.close();
  }

  /** Forgets what is on the screen until the next `watch`, because the observer reports a jump only after the next frame. */
  pause(): void {
    clearTimeout(this.#timer);
    this.#isLoaded = false;
    this.#observer.takeRecords();
    this.#observer.disconnect();
    this.#watched.clear();
    this.#visible.clear();
  }

  /** Follows these rows, which show these messages. */
  watch(rows: readonly Element[], messages: readonly Message[]): void {
    const before = this.#watched;
    this.#watched = new Map(rows.map((row, index) => [row.querySelector(".meta") ?? row, messages[index] as Message]));
    for (const element of this.#watched.keys()) {
      if (!before.delete(element)) {
        this.#observer.observe(element);
      }
    }
    for (const element of before.keys()) {
      this.#observer.unobserve(element);
      this.#visible.delete(element);
    }
    this.#isLoaded = this.#chat.isLoaded && !this.#chat.hasGap && this.#context.client.isLoaded;
    this.#check();
  }

  #onIntersections = (entries: IntersectionObserverEntry[]): void => {
    for (const { target, isIntersecting } of entries) {
      if (isIntersecting && this.#watched.has(target)) {
        this.#visible.add(target);
      } else {
        this.#visible.delete(target);
      }
    }
    this.#check();
  };

  #check = (): void => {
    clearTimeout(this.#timer);
    if (!this.#isLoaded) {
      return;
    }
    const [element = this.#context.host, message] =
      [...this.#watched].findLast(([end, each]) => this.#visible.has(end) && each.messageSeq > 0) ?? [];
    if (this.#attention.isLooking && element.checkVisibility({ opacityProperty: true, visibilityProperty: true })) {
      this.#progress.onSeen(message);
    } else if (this.#chat.unread > 0 || this.#chat.isMarkedUnread) {
      this.#timer = setTimeout(this.#check, RECHECK_MS);
    }
  };
}
