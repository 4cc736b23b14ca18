/** The rows of a list of messages, with what stands around each bubble. */
import type { Chat, Message } from "../../wukong-client.js";
import { offersThreads } from "../action-rules.js";
import type { Attachments } from "../attachments/attachment.js";
import type { Context } from "../context.js";
import { drawAvatar } from "../controls.js";
import { h, RowCache, toClasses, type VNode } from "../dom.js";
import { listUidsToMatch } from "../text-model/message-text.js";
import { drawSummaryLine } from "../threads/summary-line.js";
import type { MessageActions } from "./actions.js";
import { AppContents } from "./app-contents.js";
import { describeProgress, drawBubble } from "./bubble.js";
import { drawReactions, NAMED_REACTIONS_COUNT } from "./reactions.js";
import { mayRetry } from "./retries.js";
import { layOutRows, type RowLayout } from "./row-layout.js";

/** All that a row shows apart from its message and the profiles. */
interface Place extends RowLayout {
  isTarget: boolean;
  mayRetry: boolean;
  isExpanded: boolean;
  hasThreads: boolean;
  isThreadOpen: boolean;
  slot: string | undefined;
}

export class Rows {
  /** The message to which the user has jumped. */
  targetSeq: number | undefined;
  #context: Context;
  #chat: Chat;
  #actions: MessageActions;
  #attachments: Attachments;
  #contents: AppContents;
  #cache = new RowCache();
  /** The long message that shows all of its text. */
  #expandedKey = "";
  #focusedKey = "";

  constructor(context: Context, chat: Chat, actions: MessageActions, attachments: Attachments) {
    this.#context = context;
    this.#chat = chat;
    this.#actions = actions;
    this.#attachments = attachments;
    this.#contents = new AppContents(context, chat);
  }

  close(): void {
    this.#contents.update([]);
  }

  readonly isLeftToElement = (message: Message): boolean => this.#contents.isLeftToElement(message);

  /** Draws one row for each message. before: the message above the first. lineSeq: see `ReadProgress`. */
  draw(messages: readonly Message[], before: Message | undefined, lineSeq: number): VNode[] {
    const { client, host, words, notices } = this.#context;
    const { hasNewer, messages: all, home } = this.#chat;
    const channelType = home.type;
    const hasThreads = offersThreads(this.#context, this.#chat);
    const openRootId = host.thread?.rootId;
    const hasEnd = !hasNewer && messages.at(-1) === all.at(-1);
    const around = { uid: client.uid, channelType, before, hasEnd, lineSeq, focusedKey: this.#focusedKey };
    const shared = [words, host.allowUrl, client.uid, notices.isBanned, ...this.#actions.rowInputs];
    this.#contents.update(messages);
    return layOutRows(messages, around).map((layout, index) => {
      const message = messages[index] as Message;
      const place: Place = {
        ...layout,
        isTarget: message.messageSeq === this.targetSeq,
        mayRetry: mayRetry(client, message),
        isExpanded: message.key === this.#expandedKey,
        hasThreads,
        isThreadOpen: message.messageId === openRootId,
        slot: this.#contents.findSlot(message),
      };
      const inputs = [
        ...shared,
        ...Object.values(place),
        ...this.#attachments.listInputs(message),
        ...this.#listProfiles(message),
      ];
      return this.#cache.get(message, inputs, () => this.#drawRow(message, place));
    });
  }

  /** Returns the names and the avatars in a row, which may load after its message. */
  #listProfiles(message: Message): unknown[] {
    const { client, words } = this.#context;
    const { fromUid, revoker, reply, reactions, thread } = message;
    const pictured = [fromUid, ...(thread?.repliers ?? [])];
    const reactors = reactions.slice(0, NAMED_REACTIONS_COUNT).map((each) => each.uid);
    const uids = [...pictured, revoker, reply?.fromUid, ...reactors, ...listUidsToMatch(message)];
    return [
      ...pictured.map((uid) => client.profile(uid).avatar),
      ...uids.map((uid) => uid && words.nameMentioned(uid)),
    ];
  }

  #drawRow(message: Message, place: Place): VNode {
    const { words } = this.#context;
    return h(
      "li",
      { key: message.key },
      place.startsDay && h("p.divider.day", {}, words.formatDay(message.timestamp)),
      place.startsUnread && h("p.divider.unread", {}, words.get("newMessages")),
      this.#drawMessage(message, place),
    );
  }

  #drawMessage(message: Message, place: Place): VNode {
    const context = this.#context;
    const { client, words } = context;
    const { key, fromUid, state, isRemoved } = message;
    const actions = this.#actions;
    const { isOwn, hasAvatar } = place;
    const name = words.nameUser(fromUid);
    const flags = { own: isOwn, note: !fromUid, first: place.isFirst, removed: isRemoved, target: place.isTarget };
    const onfocusin = ({ target }: Event) => {
      // A stop that followed links and quotes would move behind the focus, and the Tab key would pass all menus.
      if ((target as Element).matches(".message, .more")) {
        this.#focusedKey = key;
        context.redraw();
      }
    };
    const expand = () => {
      this.#expandedKey = key;
      context.redraw();
    };
    const attachment = this.#attachments.draw(message);
    const bubble = drawBubble(context, message, { ...place, attachment, expand, jumpTo: actions.jumpTo });
    return h(
      `div.message.${state}`,
      { class: toClasses(flags), tabindex: -1, onfocusin },
      hasAvatar && drawAvatar(name, client.profile(fromUid).avatar),
      h(place.showsName ? "strong.sender.clipped" : "strong.hidden", {}, name),
      h("div.body", {}, bubble, !isRemoved && actions.drawToolbar(message, place.isTabStop)),
      drawReactions(context, message, actions),
      message.error && actions.drawFailure(message, place.mayRetry),
      message.isSending && actions.drawWaiting(message),
      place.showsOutcome && h("p.outcome", { "aria-hidden": true }, describeProgress(context, message).label),
      place.hasThreads && drawSummaryLine(context, this.#chat, message, place.isThreadOpen),
    );
  }
}
