/** Small parts that all others use: buttons, avatars, badges, and the handling of keys. */
import type { Chat } from "../wukong-client.js";
import { h, type Props, type VNode } from "./dom.js";
import { drawIcon, type IconName } from "./icons.js";
import { takeFirstCharacter } from "./text-model/characters.js";

/** The channel types whose id is a uid: chats of two, and those of a support desk's visitors. */
const PERSONAL_TYPES = [1, 10];
const AVATAR_COLOURS_COUNT = 6;
const BADGE_LIMIT_COUNT = 99;
const INPUT_METHOD_KEY_CODE = 229;
const EDITING_KEYS = /^(Arrow\w+|Home|End|Page\w+|Backspace|Delete|Enter|Dead)$/;
/** With Ctrl or Cmd: select all, copy, paste, cut, redo and undo. */
const EDITING_SHORTCUTS = /^[acvxyz]$/i;

export type KeyPress = Pick<
  KeyboardEvent,
  "key" | "keyCode" | "isComposing" | "shiftKey" | "ctrlKey" | "metaKey" | "altKey"
>;

/** The direction in which a key moves through a list. */
export const KEY_STEPS: Readonly<Record<string, number>> = { ArrowUp: -1, ArrowDown: 1 };

export const EXTERNAL_LINK = { target: "_blank", rel: "noopener noreferrer" };

export function drawIconButton(icon: IconName, label: string, props: Props): VNode {
  return h("button.round", { title: label, "aria-label": label, ...props }, drawIcon(icon));
}

/** Draws a profile's picture over the first letter of its name, or over the sign of a group. */
export function drawAvatar(name: string, url: string | undefined, isGroup = false): VNode {
  const letter = takeFirstCharacter(name) || "#";
  const colour = (letter.toLowerCase().codePointAt(0) ?? 0) % AVATAR_COLOURS_COUNT;
  const onerror = (event: Event) => (event.target as Element).setAttribute("hidden", "");
  return h(
    `span.avatar.colour-${colour}`,
    { class: isGroup && "group", "aria-hidden": true, "data-letter": letter.toUpperCase() },
    isGroup && drawIcon("group"),
    url && h("img", { key: url, alt: "", loading: "lazy", src: url, onerror }),
  );
}

export function drawChatAvatar(name: string, chat: Chat): VNode {
  return drawAvatar(name, chat.profile.avatar, !PERSONAL_TYPES.includes(chat.type));
}

/** Draws a count or a sign. label: what a screen reader says instead. */
export function drawBadge(sign: string | number, label: string, isMuted = false): VNode {
  const shown = Number(sign) > BADGE_LIMIT_COUNT ? `${BADGE_LIMIT_COUNT}+` : `${sign}`;
  return h(
    "span.badge",
    { class: isMuted && "off", title: label },
    h("span", { "aria-hidden": true }, shown),
    h("span.hidden", {}, label),
  );
}

export function drawSpinner(label: string): VNode {
  return h("p.spinner", {}, h("span.hidden", {}, label));
}

/** Whether this is a player or its slider. */
export function isPlayer(target: EventTarget | null): boolean {
  return ["audio", "video", "input"].includes((target as Element).localName);
}

export function isTouchScreen(): boolean {
  return matchMedia("(pointer: coarse)").matches;
}

/** Returns the selector of what takes the focus in a chat. On a touch screen, the field's keyboard would cover the chat. */
export function findChatFocus(): string {
  return isTouchScreen() ? ".log" : "textarea";
}

/** Whether a key belongs to an input method. Safari ends the composition first, so there only the key's code tells. */
export function isForInputMethod(press: KeyPress): boolean {
  return press.isComposing || press.keyCode === INPUT_METHOD_KEY_CODE;
}

/** Whether a key writes or moves in a text field. Others, such as Escape, Tab and Ctrl+K, are also the page's. */
export function isForField(press: KeyPress): boolean {
  const { key, ctrlKey, metaKey, altKey } = press;
  if (isForInputMethod(press) || EDITING_KEYS.test(key)) {
    return true;
  }
  // Windows reports AltGr, which writes characters, as Ctrl with Alt.
  const isShortcut = metaKey || (ctrlKey && !altKey);
  return isShortcut ? EDITING_SHORTCUTS.test(key) : /^.$/u.test(key);
}

function keepKey(event: KeyboardEvent): void {
  if (isForField(event)) {
    event.stopPropagation();
  }
}

/**
 * The listeners for a text field or its parent. A page skips its shortcuts in fields by the event's target, but sees
 * the custom element as the target, and would take the user's letters.
 */
export const KEEPS_KEYS: Props = { onkeydown: keepKey, onkeypress: keepKey, onkeyup: keepKey };
