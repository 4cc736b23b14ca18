/** The bubble of a message: its quote, content, time and ticks. */
import { PERSON } from "../../client/channel.js";
import { FILE, IMAGE, TEXT } from "../../client/content.js";
import type { Message, Reply } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { type Child, h, type VNode } from "../dom.js";
import { drawIcon, type IconName } from "../icons.js";
import { toLine } from "../text-model/characters.js";
import { findDirection } from "../text-model/parts.js";
import type { Words } from "../texts/words.js";
import { drawParts } from "./text.js";

/** A shorter text cannot reach the limit of a bubble's height, so its bubble needs no scrolling. */
const LONG_TEXT_CHARS = 300;

interface BubbleOptions {
  /** The name of the slot with the app's content. */
  slot: string | undefined;
  attachment: Child;
  isExpanded: boolean;
  expand: () => void;
  jumpTo: (seq: number) => void;
}

export function drawBubble(context: Context, message: Message, options: BubbleOptions): VNode {
  const { words } = context;
  const { reply, isRemoved, progress } = message;
  const { slot } = options;
  return h(
    "div.bubble",
    { class: !slot && message.text.length > LONG_TEXT_CHARS && "long", tabindex: options.isExpanded && 0 },
    !isRemoved && reply && drawQuote(words, reply, options.jumpTo),
    !isRemoved && !slot && options.attachment,
    message.isSending &&
      progress !== undefined &&
      h("progress", { value: progress, "aria-label": words.get("uploading") }),
    slot ? h("slot", { name: slot }) : drawText(context, message, options),
    drawMeta(context, message),
  );
}

/** Returns the icon and the words for how far an own message has come. */
export function describeProgress({ words, notices }: Context, message: Message): { icon: IconName; label: string } {
  const { state, readCount: read, unreadCount = 0, channelType, isChanging } = message;
  if (state === "failed") {
    return { icon: "failed", label: words.get("notSent") };
  }
  if (state === "sending" || isChanging) {
    return { icon: "sending", label: words.get(notices.isBanned ? "notSent" : "sending") };
  }
  if (read === 0) {
    return { icon: "sent", label: words.get("sent") };
  }
  return {
    icon: "read",
    label: words.get(channelType === PERSON ? "read" : "readCount", { read, all: read + unreadCount }),
  };
}

function drawQuote(words: Words, reply: Reply, jumpTo: (seq: number) => void): VNode {
  const { state, fromUid, messageSeq } = reply;
  const absence = state === "loading" ? "…" : words.get(state === "removed" ? "removed" : "missing");
  return h(
    "button.quote",
    { disabled: state !== "found" || messageSeq === 0, onclick: () => jumpTo(messageSeq) },
    fromUid && h("strong.clipped", {}, words.nameUser(fromUid)),
    h("span.clipped", { dir: "auto" }, state === "found" ? words.summarize(reply) : absence),
  );
}

function drawText(context: Context, message: Message, { isExpanded, expand }: BubbleOptions): Child {
  const { words } = context;
  const { text, content, isStreaming } = message;
  if (message.isRemoved) {
    return h("span.words.absent", {}, words.summarize(message));
  }
  if (!text && !isStreaming && content.type !== TEXT) {
    // A file that was lost before its upload has only its name.
    const name = [FILE, IMAGE].includes(content.type) && typeof content.name === "string" && toLine(content.name);
    return !message.image && !message.file && h("span.words.absent", {}, name || words.get("unknownType"));
  }
  const { parts, isMarkdown, isFolded } = words.parse(message, isExpanded);
  return h(
    isMarkdown ? "div.words.markdown" : "span.words",
    { class: isStreaming && "streaming", dir: findDirection(parts) ?? "auto" },
    ...drawParts(context, parts, isFolded, message),
    isFolded && h("button.pager", { key: "more", onclick: expand }, words.get("showAll")),
  );
}

function drawMeta(context: Context, message: Message): VNode {
  const { client, words } = context;
  const { isRemoved } = message;
  const progress = message.fromUid === client.uid && !isRemoved && describeProgress(context, message);
  return h(
    "small.meta",
    {},
    message.isPinned && drawIcon("pin", words.get("pinned")),
    message.version > 0 && !isRemoved && h("span", {}, words.get("edited")),
    message.streamError && h("span", {}, words.get("incomplete")),
    message.isStopped && h("span", {}, words.get("answerStopped")),
    h("span", {}, words.formatTime(message.timestamp)),
    progress && drawIcon(progress.icon, progress.label),
  );
}
