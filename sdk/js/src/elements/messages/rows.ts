/** The rows of a list of messages: days, groups by sender, and what stands around each bubble. */
import { PERSON } from "../../client/channel.js";
import type { Chat, Message } from "../../wukong-client.js";
import type { Context } from "../context.js";
import { drawAvatar } from "../controls.js";
import { h, RowCache, toClasses, type VNode } from "../dom.js";
import { listUidsToMatch } from "../text-model/message-text.js";
import { toMidnightMs } from "../texts/words.js";
import type { MessageActions } from "./actions.js";
import { AppContents } from "./app-contents.js";
import { describeProgress, drawBubble } from "./bubble.js";
import { drawReactions, NAMED_REACTIONS_COUNT } from "./reactions.js";

/** Messages of a sender with a shorter pause between them share one name and avatar. */
const GROUPING_S = 300;

/** The details that a row shows apart from its message. */
interface Place {
  startsDay: boolean;
  startsUnread: boolean;
  /** It begins a group of its sender's messages. */
  isFirst: boolean;
  isLastOwn: boolean;
  isTarget: boolean;
  isTabStop: boolean;
  isExpanded: boolean;
  slot: string | undefined;
}

export class Rows {
  /** The message to which the user has jumped. */
  targetSeq: number | undefined;
  #context: Context;
  #chat: Chat;
  #actions: MessageActions;
  #contents: AppContents;
  #cache = new RowCache();
  /** The long message that shows all of its text. */
  #expandedKey = "";
  #focusedKey = "";

  constructor(context: Context, chat: Chat, actions: MessageActions) {
    this.#context = context;
    this.#chat = chat;
    this.#actions = actions;
    this.#contents = new AppContents(context.host);
  }

  close(): void {
    this.#contents.update([]);
  }

  /** Draws one row for each message. before: the message above the first. */
  draw(messages: readonly Message[], before: Message | undefined): VNode[] {
    const { client, host, words, notices } = this.#context;
    const { hasNewer, messages: all } = this.#chat;
    const firstUnreadSeq = this.#findUnreadSeq();
    const hasEnd = !hasNewer && messages.at(-1) === all.at(-1);
    const lastOwn = hasEnd && messages.findLast((each) => each.fromUid === client.uid && each.state === "sent");
    // The Tab key stops at one message's menu, and the arrow keys reach the others.
    const withMenu = messages.filter((each) => !each.isRemoved);
    const tabStop = withMenu.find((each) => each.key === this.#focusedKey) ?? withMenu.at(-1);
    const shared = [words, host.allowUrl, client.uid, notices.isBanned, ...this.#actions.rowInputs];
    this.#contents.update(messages);
    return messages.map((message, index) => {
      const { key, fromUid, timestamp, messageSeq } = message;
      const previous = messages[index - 1] ?? before;
      const startsDay = !previous || toMidnightMs(previous.timestamp) !== toMidnightMs(timestamp);
      const startsUnread = Boolean(previous) && messageSeq > 0 && messageSeq === firstUnreadSeq;
      const place: Place = {
        startsDay,
        startsUnread,
        isFirst:
          startsDay || startsUnread || previous.fromUid !== fromUid || timestamp - previous.timestamp > GROUPING_S,
        isLastOwn: message === lastOwn,
        isTarget: messageSeq === this.targetSeq,
        isTabStop: message === tabStop,
        isExpanded: key === this.#expandedKey,
        slot: this.#contents.findSlot(message),
      };
      const inputs = [...shared, ...Object.values(place), ...this.#listProfiles(message)];
      return this.#cache.get(message, inputs, () => this.#drawRow(message, place));
    });
  }

  /** Returns the seq below the line "New messages". */
  #findUnreadSeq(): number {
    const { skipped, messages, firstUnreadSeq } = this.#chat;
    const { uid } = this.#context.client;
    const first = skipped && messages.find((each) => each.messageSeq >= skipped.firstSeq && each.fromUid !== uid);
    return first && first.messageSeq <= skipped.lastSeq ? first.messageSeq : firstUnreadSeq;
  }

  /** Returns the names and the avatar in a row, which may load after its message. */
  #listProfiles(message: Message): unknown[] {
    const { client, words } = this.#context;
    const { fromUid, revoker, reply, reactions } = message;
    const reactors = reactions.slice(0, NAMED_REACTIONS_COUNT).map((each) => each.uid);
    const uids = [fromUid, revoker, reply?.fromUid, ...reactors, ...listUidsToMatch(message)];
    return [client.profile(fromUid).avatar, ...uids.map((uid) => uid && words.nameMentioned(uid))];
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
    const isOwn = fromUid === client.uid;
    const name = words.nameUser(fromUid);
    const hasAvatar = place.isFirst && !isOwn && fromUid !== "";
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
    const bubble = drawBubble(context, message, { ...place, expand, jumpTo: actions.jumpTo });
    return h(
      `div.message.${state}`,
      { class: toClasses(flags), tabindex: -1, onfocusin },
      hasAvatar && drawAvatar(name, client.profile(fromUid).avatar),
      h(hasAvatar && this.#chat.type !== PERSON ? "strong.sender.clipped" : "strong.hidden", {}, name),
      h("div.body", {}, bubble, !isRemoved && actions.drawToolbar(message, place.isTabStop)),
      drawReactions(context, message, actions),
      message.error && actions.drawFailure(message),
      place.isLastOwn &&
        !isRemoved &&
        h("p.outcome", { "aria-hidden": true }, describeProgress(context, message).label),
    );
  }
}
