import { ArrowDown } from "lucide-react";
import { Fragment, type KeyboardEvent, useEffect, useRef, useState } from "react";
import type { Chat, Message } from "wukong-im-client";
import { formatDay, titleOf } from "../format";
import { isScrolledToEnd, useReadMarks } from "../useReadMarks";
import { type Handlers, MessageItem } from "./MessageItem";
import { showError } from "./Toast";
import type { Jump } from "./Workspace";

const GROUPING_S = 300;

interface Props extends Handlers {
  chat: Chat;
  messages: readonly Message[];
  jump: Jump | undefined;
}

export function MessageList({ chat, messages, jump, ...handlers }: Props) {
  const list = useRef<HTMLDivElement>(null);
  const [isAtEnd, setAtEnd] = useState(true);
  const [focused, setFocused] = useState<{ seq: number }>();
  const [selectedKey, setSelectedKey] = useState<string>();
  const last = messages.at(-1);
  // The message with exactly this seq may have been deleted or hidden.
  const firstUnread = chat.firstUnreadSeq > 0 && messages.find((each) => each.messageSeq >= chat.firstUnreadSeq);

  useEffect(() => {
    if (jump) {
      chat
        .jumpTo(jump)
        .catch(showError)
        .then(() => setFocused({ seq: jump.messageSeq }));
    }
  }, [chat, jump]);

  useEffect(() => {
    const element = focused && list.current?.querySelector<HTMLElement>(`[data-seq="${focused.seq}"]`);
    element?.scrollIntoView({ block: "center" });
    element?.focus({ preventScroll: true });
  }, [focused]);

  useReadMarks({ chat, messages, list, hasJump: Boolean(jump), isJumping: Boolean(jump && !focused) });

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

  function onScroll(element: HTMLElement) {
    // Chromium can round the end to 1, and the list follows new messages only at 0.
    if (element.scrollTop > 0 && element.scrollTop <= 1) {
      element.scrollTop = 0;
    }
    setAtEnd(isScrolledToEnd(element));
  }

  function jumpToEnd() {
    chat.jumpToEnd();
    list.current?.scrollTo({ top: 0 });
    // The user has chosen to skip the unread messages.
    chat.markRead().catch(showError);
  }

  return (
    <div className="history">
      <div className="scroller" ref={list} onScroll={(event) => onScroll(event.currentTarget)}>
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
            const isFirstUnread = message === firstUnread;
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
                  isSelected={message.key === selectedKey}
                  onSelect={(isSelected) => setSelectedKey(isSelected ? message.key : undefined)}
                  {...handlers}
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
