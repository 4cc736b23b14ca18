/** Read marks. The client sets none by itself, because only the page knows what the user has seen. */
import { type RefObject, useEffect, useEffectEvent, useRef, useState } from "react";
import type { Chat, Message } from "wukong-im-client";
import { useClient } from "./client";
import { showError } from "./components/Toast";

const END_MARGIN_PX = 60;

/** The style `column-reverse` keeps the list at its end, where `scrollTop` is 0. */
export function isScrolledToEnd(list: HTMLElement): boolean {
  return list.scrollTop > -END_MARGIN_PX;
}

interface Options {
  chat: Chat;
  messages: readonly Message[];
  list: RefObject<HTMLElement | null>;
  /** The user has asked for a certain message, such as a search hit. */
  hasJump: boolean;
  /** That message is not on the screen yet. */
  isJumping: boolean;
}

/** Stops the list at the first unread message, and marks messages as read when the user has scrolled to their end. */
export function useReadMarks({ chat, messages, list, hasJump, isJumping }: Options): void {
  const isConnected = useClient().state === "connected";
  const [wantedSeq, setWantedSeq] = useState(0);
  const [loadedSeq, setLoadedSeq] = useState(0);
  // Not state: that would add a render to each message, and React takes a long run of those for an endless loop.
  const readSeq = useRef(0);
  const shownSeq = useRef(0);

  useEffect(() => {
    if (wantedSeq !== loadedSeq && isConnected) {
      chat.jumpTo({ messageSeq: wantedSeq }).then(() => setLoadedSeq(wantedSeq), showError);
    }
  }, [chat, wantedSeq, loadedSeq, isConnected]);

  const update = useEffectEvent(() => {
    const isVisible = !document.hidden && list.current?.offsetParent;
    if (!list.current || !isVisible || !chat.isLoaded || messages !== chat.messages || isJumping) {
      return;
    }
    const last = messages.at(-1);
    const opensAtJump = hasJump && readSeq.current === 0;
    // `firstUnreadSeq` stays while the chat is open, but more can arrive, for example while the tab is hidden.
    const unreadSeq = chat.unread > 0 && !opensAtJump ? Math.max(chat.firstUnreadSeq, readSeq.current + 1) : 0;
    const isBeforeList = chat.hasOlder && unreadSeq < (messages[0]?.messageSeq || Infinity);
    // After a start from the storage, the first sync moves the line if the user has read on elsewhere.
    const isAfterList = chat.hasNewer && !hasJump && chat.firstUnreadSeq > (last?.messageSeq || Infinity);
    if (unreadSeq > 0 && unreadSeq !== loadedSeq && (isBeforeList || isAfterList) && !last?.isSending) {
      if (isConnected && unreadSeq !== wantedSeq) {
        setWantedSeq(unreadSeq);
      }
      return;
    }
    const firstUnread = unreadSeq > 0 && messages.find((each) => each.messageSeq >= unreadSeq);
    if (firstUnread && shownSeq.current !== unreadSeq) {
      const hasLineMoved = shownSeq.current > 0 && chat.firstUnreadSeq > shownSeq.current;
      shownSeq.current = unreadSeq;
      // A user who has scrolled up keeps their place when more messages arrive.
      if (hasLineMoved || isScrolledToEnd(list.current)) {
        list.current.querySelector(`[data-seq="${firstUnread.messageSeq}"]`)?.scrollIntoView();
      }
    }
    if (isScrolledToEnd(list.current) && (firstUnread || !chat.hasNewer)) {
      if (chat.unread > 0 || chat.isMarkedUnread) {
        chat.markRead().catch(() => {}); // the next render tries again
      }
      readSeq.current = Math.max(readSeq.current, last?.messageSeq ?? 0);
    }
  });

  useEffect(() => update());

  useEffect(() => {
    const listener = () => update();
    document.addEventListener("visibilitychange", listener);
    return () => document.removeEventListener("visibilitychange", listener);
  }, []);
}
