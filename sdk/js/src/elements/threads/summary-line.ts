/** The line below a root, which sums up its thread and opens it. */
import type { Chat, Message, ThreadSummary } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { drawAvatar, drawBadge } from "../controls.js";
import { type Child, h } from "../dom.js";
import type { Words } from "../texts/words.js";

export function describeReplyCount(words: Words, count: number): string {
  return words.get(count === 1 ? "oneReply" : "replyCount", { count });
}

export function drawUnreadBadges(words: Words, { unread, isMentioned }: ThreadSummary): Child[] {
  return [
    isMentioned && drawBadge("@", words.get("mentionsYou")),
    unread > 0 && drawBadge(unread, words.get("unreadCount", { count: unread })),
  ];
}

export function drawSummaryLine(context: Context, chat: Chat, root: Message, isOpen: boolean): Child {
  const { client, words } = context;
  const { thread: summary } = root;
  if (!summary?.replyCount) {
    return undefined;
  }
  const avatars = summary.repliers.map((uid) => drawAvatar(words.nameUser(uid), client.profile(uid).avatar));
  const names = summary.repliers.map((uid) => words.nameUser(uid)).join(", ");
  return h(
    "button.replies",
    { title: names, "aria-expanded": isOpen, onclick: () => context.open(chat.thread(root)) },
    h("span.repliers", {}, ...avatars),
    h("strong", {}, describeReplyCount(words, summary.replyCount)),
    h("small.clipped", {}, words.get("lastReply", { time: words.formatMoment(summary.timestamp) })),
    ...drawUnreadBadges(words, summary),
  );
}
