/** The part of the context that the menu and the banners need. They are parts of the whole one, in `context.ts`. */
import type { Chat, Message, Thread, WukongClient } from "../wukong-client.js";
import type { ActionFilter, MarkdownScope, MessageRenderer, UrlFilter } from "./options.js";
import type { Words } from "./texts/words.js";

/** The custom element, as its parts see it. */
export interface Host extends HTMLElement {
  readonly chat: Chat | null;
  readonly thread: Thread | null;
  readonly hasList: boolean;
  readonly allowUrl: UrlFilter | null | undefined;
  readonly allowAction: ActionFilter | null | undefined;
  readonly reactions: readonly string[] | null | undefined;
  readonly renderMessage: MessageRenderer | null | undefined;
  readonly markdown: MarkdownScope | null;
  readonly features: string;
  showMessage(message: Pick<Message, "channelId" | "channelType" | "messageSeq">): Promise<void>;
}

export interface BaseContext {
  readonly host: Host;
  readonly client: WukongClient;
  /** A new object whenever the language, the texts or the date change. */
  readonly words: Words;
  /** Opens a thread beside its chat, or a chat without a thread. The page is up to date when it returns. */
  readonly open: (chat: Chat) => void;
  /** Opens a chat, or returns to the list. Only the inbox has it. */
  readonly choose: ((chat: Chat | null) => void) | undefined;
  /** Updates the page after the present task. */
  redraw(): void;
  /** Redraws, and then moves the focus to this element, or to the one with this selector. */
  focus(target: string | HTMLElement): void;
}
