/** The rules of a chat, and what they allow its user. The server judges; these answers only decide what a page offers. */
import type { Entry } from "../answers.js";
import type { Message } from "../message.js";

type Who = "members" | "moderators";

export interface Rules {
  /** The history that members may read. With "joined", they read only the messages since they last joined. */
  readonly history: "all" | "joined";
  /** Who may send and edit messages, and react with a text. All members may react with an emoji. */
  readonly post: Who;
  readonly pin: Who;
  /** Whose mention of everybody counts. */
  readonly mentionAll: Who;
  /** How long after its `timestamp` the author may edit a message. Infinity by default. */
  readonly editSeconds: number;
  readonly recallSeconds: number;
  /** Who may list the reported messages. Operators always may. Optional only for programs that construct rules. */
  readonly reports?: "operators" | "moderators";
}

export function readRules(entry: Entry | undefined): Rules {
  const { history = "all", post = "members", pin = "members", ...rules } = entry?.rules ?? {};
  return {
    history,
    post,
    pin,
    mentionAll: rules.mention_all ?? "members",
    editSeconds: rules.edit_seconds ?? Infinity,
    recallSeconds: rules.recall_seconds ?? Infinity,
    reports: rules.reports ?? "operators",
  };
}

/** Whether a message is one that this user may still change as its author. now: unix seconds. */
export function isAuthorInTime(message: Message, uid: string, limitS: number, now: number): boolean {
  return message.fromUid === uid && !message.isLocked && now - message.timestamp < limitS;
}

/** Whether anybody can change a message. */
export function isChangeable({ messageId, isRemoved }: Message): boolean {
  return messageId !== "" && !isRemoved;
}

/** Whether a message can be edited. An edit of a preview would lose the rest of its content. */
export function isEditable(message: Message): boolean {
  return isChangeable(message) && !message.isCut;
}
