/** The threads with unread replies, above the inbox's chats. Their list has a small height of its own, and scrolls. */
import type { ThreadRow } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { type Child, h, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import { handleListKey } from "../list-keys.js";
import { drawUnreadBadges } from "./summary-line.js";

/** The earlier threads move up as the user reads these. */
const ROWS_LIMIT_COUNT = 50;

export function drawUnreadThreads(context: Context): Child {
  const { client, words } = context;
  const rows = client.supports("threads") ? client.unreadThreads : [];
  if (rows.length === 0) {
    return undefined;
  }
  const label = words.get("unreadThreads");
  const onkeydown = (event: KeyboardEvent) => handleListKey(event, "button");
  return h(
    "div.unread-threads",
    {},
    h(
      "p.line",
      { "aria-hidden": true },
      h("strong.clipped", {}, label),
      h("small", {}, rows.length > 99 ? "99+" : `${rows.length}`),
    ),
    h(
      "ul",
      { "aria-label": label, onkeydown },
      ...rows.slice(0, ROWS_LIMIT_COUNT).map((row, index) => drawRow(context, row, index === 0)),
    ),
  );
}

function drawRow({ host, words, open }: Context, row: ThreadRow, isTabStop: boolean): VNode {
  const { thread, root } = row;
  const button = h(
    "button",
    { "aria-current": thread === host.thread, tabindex: isTabStop ? 0 : -1, onclick: () => open(thread) },
    drawIcon("thread"),
    h("strong.clipped", {}, words.nameChat(thread.parent)),
    h("span.clipped.muted", { dir: "auto" }, root ? words.summarize(root) : words.get("missing")),
    ...drawUnreadBadges(words, row),
  );
  return h("li", { key: thread.id }, button);
}
