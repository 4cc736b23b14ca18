import { useCallback } from "react";
import type { Chat } from "wukong-im-client";
import { usePolled } from "./usePolled";

const SHOWN_LIMIT_COUNT = 100;

export interface Member {
  uid: string;
  isOnline: boolean;
  isModerator: boolean;
}

/** Returns the first members of a channel, and a function that reloads them. */
export function useMembers(chat: Chat): [Member[], () => void] {
  const { value = [], reload } = usePolled(useCallback(() => loadMembers(chat), [chat]));
  return [value, reload];
}

async function loadMembers(chat: Chat): Promise<Member[]> {
  const { uids: page, moderators = [] } = await chat.members();
  const uids = page.slice(0, SHOWN_LIMIT_COUNT);
  const online = (await chat.presence(uids)).filter((each) => each.isOnline).map((each) => each.uid);
  return uids.map((uid) => ({ uid, isOnline: online.includes(uid), isModerator: moderators.includes(uid) }));
}
