import { Check, CheckCheck, CircleAlert, Clock, Pencil, Pin, PinOff, Reply, Trash2 } from "lucide-react";
import { type Chat, GROUP, type Message } from "wukong-im-client";
import { useClient } from "../client";
import { describeQuote, formatTime } from "../format";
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

interface Props extends MessageProps {
  hasHeader: boolean;
  isLast: boolean;
  isHighlighted: boolean;
  onJump: (messageSeq: number) => void;
  onIntent: (intent: Intent) => void;
}

export function MessageItem({ chat, message, hasHeader, isLast, isHighlighted, onJump, onIntent }: Props) {
  const client = useClient();
  const { reply, fromUid } = message;
  const author = client.profile(fromUid).name || "System";
  return (
    <article
      className={`message ${message.state}`}
      aria-label={author}
      aria-current={isHighlighted}
      data-seq={message.messageSeq}
      tabIndex={isLast ? 0 : -1}
    >
      {hasHeader && (
        <header>
          <Avatar uid={fromUid} />
          <b className="name">{author}</b>
          <time>{formatTime(message.timestamp)}</time>
        </header>
      )}
      {message.isRemoved ? (
        <p className="removed">This message was deleted</p>
      ) : (
        <>
          {reply && (
            <button type="button" className="quote" onClick={() => onJump(reply.messageSeq)}>
              <b>{client.profile(reply.fromUid).name}</b> {describeQuote(reply)}
            </button>
          )}
          {message.text && (
            <p className="text">
              <RichText text={message.text} />
              {message.version > 0 && <small> (edited)</small>}
            </p>
          )}
          <Attachment message={message} />
          <Reactions chat={chat} message={message} />
          {fromUid === client.uid && (isLast || message.state !== "sent") && <Delivery chat={chat} message={message} />}
          {message.state === "sent" && <Actions chat={chat} message={message} onIntent={onIntent} />}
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
        title={uids.map((uid) => client.profile(uid).name).join(", ")}
        aria-pressed={uids.includes(client.uid)}
        onClick={() => toggleReaction({ chat, message }, client.uid, emoji)}
      >
        {emoji} {uids.length}
      </button>
    );
  });
}

/** How far one of the user's own messages has come. */
function Delivery({ chat, message }: MessageProps) {
  if (message.state === "failed") {
    return (
      <p className="delivery" role="alert">
        <CircleAlert /> Not sent: {message.error?.message}
        <button type="button" onClick={() => chat.retry(message)}>
          Retry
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
      <CheckCheck /> {chat.type === GROUP ? `Read by ${message.readCount}` : "Read"}
    </p>
  ) : (
    <p className="delivery">
      <Check /> Sent
    </p>
  );
}

/** The styles show these while the message is hovered or has the focus, which a tap also gives it. */
function Actions({ chat, message, onIntent }: MessageProps & Pick<Props, "onIntent">) {
  const { uid } = useClient();
  const isOwn = message.fromUid === uid;
  const togglePin = () => (message.isPinned ? chat.unpin(message) : chat.pin(message)).catch(showError);
  const recall = () => confirm("Delete this message for everyone?") && chat.recall(message).catch(showError);
  return (
    <div className="actions">
      {EMOJIS.map((emoji) => (
        <button
          key={emoji}
          type="button"
          className="icon-button"
          aria-label={`React with ${emoji}`}
          onClick={() => toggleReaction({ chat, message }, uid, emoji)}
        >
          {emoji}
        </button>
      ))}
      <IconButton icon={Reply} label="Reply" onClick={() => onIntent({ kind: "reply", message })} />
      <IconButton
        icon={message.isPinned ? PinOff : Pin}
        label={message.isPinned ? "Unpin" : "Pin"}
        onClick={togglePin}
      />
      {isOwn && message.text && (
        <IconButton icon={Pencil} label="Edit" onClick={() => onIntent({ kind: "edit", message })} />
      )}
      {isOwn && <IconButton icon={Trash2} label="Delete" onClick={recall} />}
    </div>
  );
}
