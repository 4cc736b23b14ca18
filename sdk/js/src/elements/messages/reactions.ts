/** The reactions below a message. */
import type { Message } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { type Child, h } from "../dom.js";
import type { MessageActions } from "./actions.js";

/** The tooltips name the users of a message's first reactions. Each name needs a profile. */
export const NAMED_REACTIONS_COUNT = 20;
/** A reaction may be any short text, so a message can have a thousand different ones. */
const KINDS_LIMIT_COUNT = 20;

export function drawReactions({ words, notices }: Context, message: Message, actions: MessageActions): Child {
  const { reactions } = message;
  const own = actions.findOwnReaction(message);
  const emojis = [...new Set(reactions.map((each) => each.emoji))];
  const drawReaction = (emoji: string) => {
    const count = reactions.filter((each) => each.emoji === emoji).length;
    const named = reactions.slice(0, NAMED_REACTIONS_COUNT).filter((each) => each.emoji === emoji);
    const props = {
      key: emoji,
      title: named.map((each) => words.nameUser(each.uid)).join(", ") + (count > named.length ? "…" : ""),
      "aria-pressed": emoji === own,
      disabled: emoji !== own && !actions.mayJoinReaction(message, emoji),
      onclick: () => notices.attempt(() => actions.toggleReaction(message, emoji)),
    };
    return h("button.pill.clipped", props, h("bdi", {}, emoji), ` ${count}`);
  };
  const shown = emojis.filter((emoji, index) => index < KINDS_LIMIT_COUNT || emoji === own);
  return shown.length > 0 && h("div.reactions", {}, ...shown.map(drawReaction));
}
