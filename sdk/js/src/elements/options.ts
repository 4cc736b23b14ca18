/** The types of the elements' properties and events. */
import type { Chat, Message, Thread } from "../wukong-client.js";
import type { ENGLISH } from "./texts/en.js";

export type TextName = keyof typeof ENGLISH;

/** Replacements for texts. `error.CODE` also takes the codes of your own pre-send hook or back end. */
export type Texts = { readonly [Name in TextName | `error.${string}`]?: string };

export type UrlFilter = (url: URL) => boolean;

/** The messages that are rendered as Markdown: those of bots, or all. */
export type MarkdownScope = "bots" | "all";

export type MessageRenderer = (message: Message) => Node | string | null | undefined;

/** The element shows another chat, or none. */
export type ChatChangeEvent = CustomEvent<{ chat: Chat | null }>;

/** The element shows another thread beside its chat, or none. */
export type ThreadChangeEvent = CustomEvent<{ thread: Thread | null }>;

/** The menu of a message is about to open. It also shows the items that a listener adds to `items`. */
export type MessageMenuEvent = CustomEvent<{ message: Message; items: { label: string; run: () => unknown }[] }>;

export interface ElementEvents {
  chatchange: ChatChangeEvent;
  threadchange: ThreadChangeEvent;
  messagemenu: MessageMenuEvent;
}

/** The names of the items in the menus of a message, a chat and a member. */
export type ActionName =
  | "react"
  | "reply"
  | "copy"
  | "edit"
  | "pin"
  | "unpin"
  | "discard"
  | "report"
  | "recall"
  | "markUnread"
  | "mute"
  | "unmute"
  | "pinChat"
  | "unpinChat"
  | "blockedUsers"
  | "openChat"
  | "block"
  | "unblock";

/** An item that a menu is about to offer. Later versions may add names. */
export interface Action {
  readonly name: ActionName;
  /** The open chat, or for a reply its thread. */
  readonly chat: Chat;
  /** The message whose menu offers the item. Other menus have none. */
  readonly message?: Message | undefined;
  /** The user whom the item concerns: the message's sender, the member, or the other user in a one-to-one chat. */
  readonly uid?: string | undefined;
}

/**
 * An `Action`, or an item that a feature adds. To compare `name` with "deleteChat" or "replyInThread",
 * give the parameter of your `allowAction` this type.
 */
export interface AnyAction extends Omit<Action, "name"> {
  readonly name: ActionName | "deleteChat" | "replyInThread" | (string & {});
}

export type ActionFilter = (action: Action) => boolean;
