/** The layout of the rows of messages: days, groups by sender, and the line "New messages". */
import { PERSON } from "../../client/channel.js";
import type { Message } from "../../wukong-client.js";
import { toMidnightMs } from "../texts/words.js";

/** Messages of a sender with a shorter pause between them share one name and avatar. */
const GROUPING_S = 300;

/** The details that a row shows apart from its message. */
export interface RowLayout {
  startsDay: boolean;
  startsUnread: boolean;
  /** It begins a group of its sender's messages. */
  isFirst: boolean;
  isOwn: boolean;
  hasAvatar: boolean;
  /** Other rows have their sender's name only for screen readers. */
  showsName: boolean;
  /** It says in words how far the user's last message has come. */
  showsOutcome: boolean;
  /** The Tab key stops at one message's menu, and the arrow keys reach the others. */
  isTabStop: boolean;
}

export interface Surroundings {
  /** The user. */
  uid: string;
  channelType: number;
  /** The message above the first row. In a thread, that may be the root. */
  before: Message | undefined;
  /** The last row has the chat's newest message. */
  hasEnd: boolean;
  /** The seq below the line "New messages"; 0 without one. */
  lineSeq: number;
  focusedKey: string;
}

export function layOutRows(messages: readonly Message[], around: Surroundings): RowLayout[] {
  const { uid, channelType, before, hasEnd, lineSeq, focusedKey } = around;
  const lastOwn = hasEnd && messages.findLast((each) => each.fromUid === uid && each.state === "sent");
  const withMenu = messages.filter((each) => !each.isRemoved);
  const tabStop = withMenu.find((each) => each.key === focusedKey) ?? withMenu.at(-1);
  return messages.map((message, index) => {
    const { fromUid, timestamp, messageSeq } = message;
    const previous = messages[index - 1] ?? before;
    const startsDay = !previous || toMidnightMs(previous.timestamp) !== toMidnightMs(timestamp);
    const startsUnread = Boolean(previous) && messageSeq > 0 && messageSeq === lineSeq;
    const followsSender = previous?.fromUid === fromUid && previous.channelType === message.channelType;
    const isFirst = startsDay || startsUnread || !followsSender || timestamp - previous.timestamp > GROUPING_S;
    const isOwn = fromUid === uid;
    const hasAvatar = isFirst && !isOwn && fromUid !== "";
    return {
      startsDay,
      startsUnread,
      isFirst,
      isOwn,
      hasAvatar,
      showsName: hasAvatar && channelType !== PERSON,
      showsOutcome: message === lastOwn && !message.isRemoved,
      isTabStop: message === tabStop,
    };
  });
}
