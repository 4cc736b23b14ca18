/** The rows of the inbox's list: which of them are in the page, and what each says about its last message. */
import type { Chat } from "../wukong-client.js";
import { isHeldUp } from "./composer/draft.js";
import type { Context } from "./context.js";

/** The drawn rows change each time the user has scrolled past this many. As many more are drawn on each side. */
const STEP_COUNT = 25;

/** The part of the list that is on the screen, in rows. */
export interface Viewport {
  topIndex: number;
  count: number;
}

/** Returns the index of the first row to draw, and that after the last. */
export function selectRows(viewport: Viewport, chatsCount: number): [start: number, end: number] {
  // The list may have become shorter since it was scrolled.
  const topIndex = Math.min(viewport.topIndex, Math.max(chatsCount - viewport.count, 0));
  const stepIndex = topIndex - (topIndex % STEP_COUNT);
  return [Math.max(stepIndex - STEP_COUNT, 0), Math.min(stepIndex + viewport.count + 2 * STEP_COUNT, chatsCount)];
}

export function describeLastMessage({ client, words, notices }: Context, chat: Chat): string {
  const { lastMessage: message, id, typing, isLoaded, isOpen, error } = chat;
  if (typing.length > 0) {
    return words.get("typing");
  }
  if (!message) {
    const isKnown = !error && (isOpen ? isLoaded : client.isLoaded);
    return isKnown ? words.get("noMessages") : "";
  }
  const text = words.summarize(message);
  const isStuck = message.isSending && (notices.isBanned || isHeldUp(client, chat));
  if (message.state === "failed" || isStuck) {
    return words.get("preview", { name: words.get("notSent"), text });
  }
  if (message.fromUid === client.uid) {
    return words.get("ownPreview", { text });
  }
  const hasName = message.fromUid && message.fromUid !== id;
  return hasName ? words.get("preview", { name: words.nameUser(message.fromUid), text }) : text;
}
