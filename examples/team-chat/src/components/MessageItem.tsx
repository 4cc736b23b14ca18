import { Check, CheckCheck, CircleAlert, Clock, Flag, Pencil, Pin, PinOff, Reply, Trash2 } from "lucide-react";
import { type FocusEvent, type MouseEvent, useEffect, useRef } from "react";
import { type Chat, errorCode, type Message, PERSON, Refused } from "wukong-im-client";
import { useClient } from "../client";
import { describeQuote, formatTime, nameOf, SYSTEM, toSafeName } from "../format";
import { Attachment } from "./Attachment";
import { Avatar } from "./Avatar";
import type { Intent } from "./Composer";
import { IconButton } from "./IconButton";
import { RichText } from "./RichText";
import { showError } from "./Toast";

const EMOJIS = ["👍", "🎉", "👀"];

interface MessageProps {
  chat: Chat;
  message: Message;
}

export interface Handlers {
  onJump: (messageSeq: number) => void;
  /** Absent if the user cannot write in the chat. */
  onIntent: ((intent: Intent) => void) | undefined;
  onReport: (message: Message) => void;
}

interface Props extends MessageProps, Handlers {
  hasHeader: boolean;
  isLast: boolean;
  isHighlighted: boolean;
  isSelected: boolean;
  onSelect: (isSelected: boolean) => void;
}

export function MessageItem(props: Props) {
  const { chat, message, hasHeader, isLast, isHighlighted, isSelected, onSelect, onJump } = props;
  const client = useClient();
  const { reply, fromUid, revoker } = message;
  const author = nameOf(client.profile(fromUid));

  // A tap shows the actions, and the next tap hides them. A click by the keyboard has no `detail`.
  const onClick = ({ target, detail }: MouseEvent) =>
    detail > 0 && onSelect(!isSelected && !(target as Element).closest("a, button"));
  const onFocus = ({ target }: FocusEvent) => target.matches(":focus-visible") && onSelect(true);

  return (
    // biome-ignore lint/a11y/useKeyWithClickEvents: with a keyboard, the focus shows the actions
    <article
      className={`message ${message.state}`}
      aria-label={author}
      aria-current={isHighlighted}
      data-seq={message.messageSeq}
      data-selected={isSelected}
      tabIndex={isLast ? 0 : -1}
      onClick={onClick}
      onFocus={onFocus}
    >
      {hasHeader && (
        <header>
          <Avatar uid={fromUid} />
          <b className="name">{author}</b>
          <time>{formatTime(message.timestamp)}</time>
        </header>
      )}
      {message.isRemoved ? (
        <p className="removed">This message was deleted{revoker && revoker !== fromUid && " by a moderator"}</p>
      ) : (
        <>
          {reply && (
            <button type="button" className="quote" onClick={() => onJump(reply.messageSeq)}>
              {reply.state === "found" && <b>{nameOf(client.profile(reply.fromUid))}</b>} {describeQuote(reply)}
            </button>
          )}
          {message.text && (
            <p className="text">
              <RichText text={message.text} />
              {message.version > 0 && <small> (edited)</small>}
              {message.streamError && <small> (incomplete)</small>}
            </p>
          )}
          <Attachment message={message} />
          <Reactions chat={chat} message={message} />
          {fromUid === client.uid && (isLast || message.state !== "sent") && <Delivery chat={chat} message={message} />}
          {message.state === "sent" && <Actions {...props} />}
        </>
      )}
    </article>
  );
}

function toggleReaction({ chat, message }: MessageProps, uid: string, emoji: string) {
  const isSet = message.reactions.some((each) => each.uid === uid && each.emoji === emoji);
  chat.react(message, isSet ? "" : emoji).catch(showError);
}

function Reactions({ chat, message }: MessageProps) {
  const client = useClient();
  const emojis = new Set(message.reactions.map((each) => each.emoji));
  return [...emojis].map((emoji) => {
    const uids = message.reactions.filter((each) => each.emoji === emoji).map((each) => each.uid);
    return (
      <button
        key={emoji}
        type="button"
        className="reaction"
        title={uids.map((uid) => nameOf(client.profile(uid))).join(", ")}
        aria-pressed={uids.includes(client.uid)}
        onClick={() => toggleReaction({ chat, message }, client.uid, emoji)}
      >
        {toSafeName(emoji)} {uids.length}
      </button>
    );
  });
}

/** The reason for a message to a user who has blocked its sender. */
const DENIED = 4;

/** How far one of the user's own messages has come. */
function Delivery({ chat, message }: MessageProps) {
  if (message.state === "failed") {
    const isBlocked = chat.type === PERSON && message.error instanceof Refused && message.error.code === DENIED;
    const needsConsent = errorCode(message.error) === "may_have_position";
    const reason = needsConsent ? "the file may reveal where it was taken" : message.error?.message;
    return (
      <p className="delivery" role="alert">
        <CircleAlert /> Not sent: {isBlocked ? "this user takes no messages from you" : reason}
        <button type="button" onClick={() => chat.retry(message, needsConsent ? { media: "original" } : {})}>
          {needsConsent ? "Send anyway" : "Retry"}
        </button>
        <button type="button" onClick={() => chat.discard(message)}>
          Discard
        </button>
      </p>
    );
  }
  if (message.state === "sending") {
    return (
      <p className="delivery">
        <Clock /> Sending…
        {message.progress !== undefined && <progress aria-label="Upload" value={message.progress} />}
      </p>
    );
  }
  return message.readCount > 0 ? (
    <p className="delivery read">
      <CheckCheck /> {chat.type === PERSON ? "Read" : `Read by ${message.readCount}`}
    </p>
  ) : (
    <p className="delivery">
      <Check /> Sent
    </p>
  );
}

/** The client knows what the user's role and the chat's rules allow. The server checks that again. */
function Actions({ chat, message, isSelected, onIntent, onReport }: Props) {
  const client = useClient();
  const bar = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (isSelected) {
      bar.current?.scrollIntoView({ block: "nearest" });
    }
  }, [isSelected]);

  const mayReport = message.fromUid !== client.uid && message.fromUid !== SYSTEM && client.supports("report");
  const togglePin = () => (message.isPinned ? chat.unpin(message) : chat.pin(message)).catch(showError);
  const recall = () => confirm("Delete this message for everyone?") && chat.recall(message).catch(showError);
  return (
    <div className="actions" ref={bar}>
      {(chat.mutedUntil ? [] : EMOJIS).map((emoji) => (
        <button
          key={emoji}
          type="button"
          className="icon-button"
          aria-label={`React with ${emoji}`}
          onClick={() => toggleReaction({ chat, message }, client.uid, emoji)}
        >
          {emoji}
        </button>
      ))}
      {onIntent && <IconButton icon={Reply} label="Reply" onClick={() => onIntent({ kind: "reply", message })} />}
      {chat.mayPin && (
        <IconButton
          icon={message.isPinned ? PinOff : Pin}
          label={message.isPinned ? "Unpin" : "Pin"}
          onClick={togglePin}
        />
      )}
      {onIntent && message.text && chat.mayEdit(message) && (
        <IconButton icon={Pencil} label="Edit" onClick={() => onIntent({ kind: "edit", message })} />
      )}
      {chat.mayRecall(message) && <IconButton icon={Trash2} label="Delete" onClick={recall} />}
      {mayReport && <IconButton icon={Flag} label="Report" onClick={() => onReport(message)} />}
    </div>
  );
}
