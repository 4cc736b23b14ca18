/** The types of the elements' properties and events. */
import type { Chat, Message } from "../wukong-client.js";
import type { ENGLISH } from "./texts/en.js";

export type TextName = keyof typeof ENGLISH;

/** Replacements for texts. `error.CODE` also takes the codes of your own pre-send hook or back end. */
export type Texts = { readonly [Name in TextName | `error.${string}`]?: string };

export type UrlFilter = (url: URL) => boolean;

/** Whose texts are Markdown. */
export type MarkdownScope = "bots" | "all";

export type MessageRenderer = (message: Message) => Node | string | null | undefined;

/** The element shows another chat, or none. */
export type ChatChangeEvent = CustomEvent<{ chat: Chat | null }>;

/** The menu of a message is about to open. It also shows the items that a listener adds to `items`. */
export type MessageMenuEvent = CustomEvent<{ message: Message; items: { label: string; run: () => unknown }[] }>;
