import { useEffect, useState } from "react";
import type { Chat } from "wukong-im-client";
import { useClient } from "./client";

const POLL_MS = 10_000;
const SHOWN_LIMIT_COUNT = 100;

export interface Member {
  uid: string;
  isOnline: boolean;
  isModerator: boolean;
}

/** Returns the first members of a channel, and a function that reloads them. It polls, because the server pushes neither. */
export function useMembers(chat: Chat): [Member[], () => void] {
  const isConnected = useClient().state === "connected";
  const [members, setMembers] = useState<Member[]>([]);
  const [reloads, setReloads] = useState(0);

  useEffect(() => {
    if (!isConnected) {
      return;
    }
    let isCurrent = true;
    async function load() {
      const { uids: page, moderators = [] } = await chat.members();
      const uids = page.slice(0, SHOWN_LIMIT_COUNT);
      const online = (await chat.presence(uids)).filter((each) => each.isOnline).map((each) => each.uid);
      if (isCurrent) {
        setMembers(uids.map((uid) => ({ uid, isOnline: online.includes(uid), isModerator: moderators.includes(uid) })));
      }
    }
    // The next poll repeats one that has failed.
    const poll = () => document.hidden || load().catch(() => {});
    const timer = setInterval(poll, POLL_MS);
    poll();
    return () => {
      isCurrent = false;
      clearInterval(timer);
    };
  }, [chat, isConnected, reloads]);

  return [members, () => setReloads((count) => count + 1)];
}
