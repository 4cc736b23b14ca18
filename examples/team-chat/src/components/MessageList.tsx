import { ArrowDown } from "lucide-react";
import { Fragment, type KeyboardEvent, useEffect, useEffectEvent, useRef, useState } from "react";
import type { Chat, Message } from "wukong-im-client";
import { useClient } from "../client";
import { formatDay, titleOf } from "../format";
import type { Intent } from "./Composer";
import { MessageItem } from "./MessageItem";
import { showError } from "./Toast";
import type { Jump } from "./Workspace";

const GROUPING_S = 300;
const END_MARGIN_PX = 60;

interface Props {
  chat: Chat;
  messages: readonly Message[];
  jump: Jump | undefined;
  onJump: (messageSeq: number) => void;
  onIntent: (intent: Intent) => void;
}

export function MessageList({ chat, messages, jump, onJump, onIntent }: Props) {
  const client = useClient();
  const list = useRef<HTMLDivElement>(null);
  const [isAtEnd, setAtEnd] = useState(true);
  const [focused, setFocused] = useState<{ seq: number }>();
  const last = messages.at(-1);

  // The style `column-reverse` keeps the list at its end, where `scrollTop` is 0.
  const isScrolledToEnd = () => (list.current?.scrollTop ?? 0) > -END_MARGIN_PX;

  const markReadIfSeen = useEffectEvent(() => {
    const isVisible = !document.hidden && list.current?.offsetParent;
    if ((chat.unread > 0 || chat.isMarkedUnread) && chat.isLoaded && !chat.hasNewer && isVisible && isScrolledToEnd()) {
      chat.markRead().catch(() => {}); // the next render tries again
    }
  });

  useEffect(() => {
    if (chat.isLoaded) {
      list.current?.querySelector(".divider.new")?.scrollIntoView({ block: "center" });
    }
  }, [chat.isLoaded]);

  useEffect(() => {
    if (client.state === "connected") {
      markReadIfSeen();
    }
  });

  useEffect(() => {
    const listener = () => markReadIfSeen();
    document.addEventListener("visibilitychange", listener);
    return () => document.removeEventListener("visibilitychange", listener);
  }, []);

  useEffect(() => {
    if (jump) {
      chat.jumpTo(jump).then(() => setFocused({ seq: jump.messageSeq }), showError);
    }
  }, [chat, jump]);

  useEffect(() => {
    const element = focused && list.current?.querySelector<HTMLElement>(`[data-seq="${focused.seq}"]`);
    element?.scrollIntoView({ block: "center" });
    element?.focus({ preventScroll: true });
  }, [focused]);

  const sendingKey = last?.state === "sending" ? last.key : undefined;
  useEffect(() => {
    if (sendingKey) {
      list.current?.scrollTo({ top: 0 });
    }
  }, [sendingKey]);

  async function loadNewer() {
    await chat.loadNewer();
    setFocused(last && { seq: last.messageSeq });
  }

  function jumpToEnd() {
    chat.jumpToEnd();
    list.current?.scrollTo({ top: 0 });
  }

  return (
    <div className="history">
      <div className="scroller" ref={list} onScroll={() => setAtEnd(isScrolledToEnd())}>
        <div role="log" aria-label="Messages" aria-busy={!chat.isLoaded} onKeyDown={moveFocus}>
          {chat.hasOlder && (
            <button type="button" className="more" onClick={() => chat.loadOlder().catch(showError)}>
              Show older messages
            </button>
          )}
          {chat.isLoaded && !chat.hasOlder && (
            <div className="beginning">
              <h2>{titleOf(chat)}</h2>
              <p>This is the beginning of the conversation.</p>
            </div>
          )}
          {messages.map((message, index) => {
            const previous = messages[index - 1];
            const day = formatDay(message.timestamp);
            const isNewDay = !previous || formatDay(previous.timestamp) !== day;
            const isFirstUnread = message.messageSeq > 0 && message.messageSeq === chat.firstUnreadSeq;
            const continues =
              previous?.fromUid === message.fromUid && message.timestamp - previous.timestamp < GROUPING_S;
            return (
              <Fragment key={message.key}>
                {isNewDay && <p className="divider">{day}</p>}
                {isFirstUnread && <p className="divider new">New messages</p>}
                <MessageItem
                  chat={chat}
                  message={message}
                  hasHeader={!continues || isNewDay || isFirstUnread}
                  isLast={message === last}
                  isHighlighted={message.messageSeq === jump?.messageSeq}
                  onJump={onJump}
                  onIntent={onIntent}
                />
              </Fragment>
            );
          })}
          {chat.hasNewer && (
            <button type="button" className="more" onClick={() => loadNewer().catch(showError)}>
              Show newer messages
            </button>
          )}
        </div>
      </div>
      {(chat.hasNewer || !isAtEnd) && (
        <button type="button" className="to-end" onClick={jumpToEnd}>
          <ArrowDown /> Latest messages
        </button>
      )}
    </div>
  );
}

/** The arrow keys move between messages, so that Tab need not stop at each of them. */
function moveFocus(event: KeyboardEvent<HTMLElement>) {
  const step = { ArrowUp: -1, ArrowDown: 1 }[event.key];
  if (step) {
    const items = [...event.currentTarget.querySelectorAll("article")];
    items[items.findIndex((item) => item.contains(document.activeElement)) + step]?.focus();
    event.preventDefault();
  }
}
