/** The rules for which actions the menus and their shortcuts offer. They use no DOM. */
import { LIVE_TYPES, PERSON } from "../client/channel.js";
import { TYPES_WITH_THREADS } from "../client/threads/thread-ids.js";
import type { Chat, Message } from "../wukong-client.js";
import { type Context, callApp, hasFeature, mayChange } from "./context.js";
import type { Action, ActionName, AnyAction } from "./options.js";

const DEFAULT_REACTIONS: readonly string[] = ["👍", "❤️", "😂", "😮", "😢", "🎉"];
const REACTIONS_LIMIT_COUNT = 48;

/** The abilities of the message field and the browser that actions on a message need. */
export interface Abilities {
  mayWrite: boolean;
  mayEdit: boolean;
  canCopy: boolean;
}

/** Whether the app's `allowAction` keeps an action. A function that throws removes it. */
export function isAllowed({ host: { allowAction } }: Context, action: AnyAction): boolean {
  // `Action` lacks the later names, so that an app's exhaustive checks of it still compile.
  return !allowAction || Boolean(callApp(() => allowAction(action as Action)));
}

export function isAllowedOn(context: Context, name: ActionName, chat: Chat, message: Message): boolean {
  return isAllowed(context, { name, chat, message, uid: message.fromUid });
}

/** Returns the reactions that a menu offers. The first is also in the toolbar. */
export function listReactions({ host }: Context): string[] {
  const texts = (host.reactions ?? DEFAULT_REACTIONS).filter((each) => typeof each === "string" && each !== "");
  return [...new Set(texts)].slice(0, REACTIONS_LIMIT_COUNT);
}

/** Whether the chat takes the user's reactions. */
export function mayReact(context: Context, { mutedUntil, isDisbanded, error }: Chat): boolean {
  return mayChange(context, "react") && !mutedUntil && !isDisbanded && !error;
}

/** Whether the user may add a reaction that another user has made. An app's own choice of reactions also limits these. */
export function mayJoinReaction(context: Context, chat: Chat, message: Message, emoji: string): boolean {
  const isOffered = context.host.reactions?.includes(emoji) ?? true;
  return isOffered && mayReact(context, chat) && isAllowedOn(context, "react", chat, message);
}

/** Whether the messages of this chat can have threads. */
export function offersThreads({ client }: Context, chat: Chat): boolean {
  return client.supports("threads") && TYPES_WITH_THREADS.includes(chat.type);
}

/** Returns the actions on a message, in the order of its menu. */
export function listMessageActions(context: Context, chat: Chat, message: Message, abilities: Abilities) {
  const { client } = context;
  const { fromUid: uid, isPinned } = message;
  const isStored = message.messageSeq > 0;
  const mayPin = isStored && chat.mayPin;
  const possible = {
    react: isStored && mayReact(context, chat) && listReactions(context).length > 0,
    reply: isStored && abilities.mayWrite,
    replyInThread: isStored && abilities.mayWrite && offersThreads(context, chat),
    copy: message.text !== "" && abilities.canCopy,
    edit: abilities.mayEdit,
    pin: mayPin && !isPinned && mayChange(context, "pin"),
    unpin: mayPin && isPinned && mayChange(context, "unpin"),
    discard: !isStored,
    report: isStored && client.supports("report") && isOtherUser(context, uid),
    recall: isStored && chat.mayRecall(message) && mayChange(context, "recall"),
    ...findBlockActions(context, uid),
  };
  return select(context, possible, { chat, message, uid });
}

/** Returns the actions on a chat, in the order of its menu. */
export function listChatActions(context: Context, chat: Chat) {
  const { isMuted, isPinned, type } = chat;
  const hasList = context.choose !== undefined;
  const uid = type === PERSON ? chat.id : undefined;
  // The server keeps marks and switches only for the chats in the user's list.
  const isListed = !LIVE_TYPES.includes(type) && (chat.memberCount > 0 || Boolean(chat.messages[0]?.messageSeq));
  const maySwitch = isListed && mayChange(context, "set_chat");
  const possible = {
    markUnread: isListed && hasList && mayChange(context, "unread"),
    mute: maySwitch && !isMuted,
    unmute: maySwitch && isMuted,
    pinChat: maySwitch && hasList && !isPinned,
    unpinChat: maySwitch && hasList && isPinned,
    ...findBlockActions(context, uid ?? ""),
    // A group hides the messages of blocked users, and with them the menus that could unblock them.
    blockedUsers: type !== PERSON && listUnblockable(context, chat).length > 0,
    deleteChat: maySwitch && hasFeature(context, "delete"),
  };
  return select(context, possible, { chat, uid });
}

/** Returns the actions on a member of a chat, in the order of their menu. */
export function listMemberActions(context: Context, chat: Chat, uid: string) {
  const openChat = context.choose !== undefined && isOtherUser(context, uid);
  return select(context, { openChat, ...findBlockActions(context, uid) }, { chat, uid });
}

/** Returns the blocked users whom the chat's menu offers to unblock. */
export function listUnblockable(context: Context, chat: Chat): string[] {
  return context.client.blocked.filter((uid) => isAllowed(context, { name: "unblock", chat, uid }));
}

function isOtherUser({ client }: Context, uid: string): boolean {
  return uid !== "" && uid !== client.uid;
}

function findBlockActions(context: Context, uid: string): Record<"block" | "unblock", boolean> {
  const { client } = context;
  const isPossible = client.supports("block") && isOtherUser(context, uid);
  const isBlocked = isPossible && client.blocked.includes(uid);
  return { block: isPossible && !isBlocked, unblock: isBlocked };
}

/** Returns the names of the actions that are possible, and that the app allows. */
function select<Name extends AnyAction["name"]>(
  context: Context,
  possible: Record<Name, boolean>,
  subject: Omit<Action, "name">,
): Name[] {
  return (Object.keys(possible) as Name[]).filter((name) => possible[name] && isAllowed(context, { name, ...subject }));
}
