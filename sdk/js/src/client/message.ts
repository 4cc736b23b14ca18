/** Messages as programs see them, and their conversion from the server's rows. */
import type { MessageShape } from "./answers.js";
import { type CheckedContent, checkContent, checkReply, type Reply } from "./content.js";
import { decode, decodeText } from "./payload.js";

/** A message never changes: an edit, a reaction or the next part of a stream replaces it by a new object. */
export interface Message extends CheckedContent {
  /** Identifies the message in its chat, and stays when it is stored. Use it as the key in lists. */
  readonly key: string;
  /** The state of sending. A chat has "failed" messages only with the option `keepFailed`. */
  readonly state: "sending" | "sent" | "failed";
  /** The error of a failed message: a Refused, or a BackendError of its upload. */
  readonly error: Error | undefined;
  /** The progress from 0 to 1 while the message's file is being uploaded. */
  readonly progress: number | undefined;
  /** Set while this message waits for the upload of an earlier message in its chat. */
  readonly waitsFor?: "upload" | undefined;
  /** The server's id of the message; empty until the message is stored. */
  readonly messageId: string;
  /** The message's position in its channel; 0 until the message is stored. */
  readonly messageSeq: number;
  /** The sender's number of the message. */
  readonly clientMsgNo: string;
  /** The id of the message's chat. In a one-to-one chat, it is the other user's uid, or empty for the system account. A reply has the id of its thread. */
  readonly channelId: string;
  readonly channelType: number;
  readonly fromUid: string;
  /** The time of the message, in unix seconds. */
  readonly timestamp: number;
  /** The payload, unchecked. `text`, `image`, `file` and `reply` are its checked parts. */
  // biome-ignore lint/suspicious/noExplicitAny: programs for version 0.4 assign it to types of their own
  readonly content: any;
  readonly reply: Reply | undefined;
  readonly isSending: boolean;
  /** Whether the message shows an edit, recall, reaction or pin of the user that the server has not confirmed yet. */
  readonly isChanging?: boolean;
  /** Whether a bot's program has written the message. Only the server sets this. */
  readonly isBot?: boolean;
  /** Whether a bot is still writing the message. */
  readonly isStreaming: boolean;
  /** The error of a stream that has broken off, so that `text` is incomplete: the writer's, or else "error" or "cancelled". */
  readonly streamError?: string | undefined;
  /** Whether a bot's answer was stopped. `text` is then what the bot had written so far, and there is no `streamError`. */
  readonly isStopped?: boolean | undefined;
  /** The version of the content, which is 0 until the message is edited, recalled or erased. */
  readonly version: number;
  readonly updatedAtMs?: number;
  /** For a message that was sent with `expire`: the time in unix seconds from which its chat hides it. */
  readonly expiresAt?: number;
  /** Whether the message was removed: recalled by `revoker`, or erased if that is empty. */
  readonly isRemoved: boolean;
  readonly revoker: string;
  /** Whether the backend has locked the message, so that its sender cannot edit or recall it. Unknown if it was only pushed. */
  readonly isLocked?: boolean;
  /** The users' reactions. Reactions and pins are up to date while the chat has a subscriber. */
  readonly reactions: readonly { uid: string; emoji: string }[];
  readonly isPinned: boolean;
  /** The number of users who have read the message. It is up to date for the user's own messages in an open chat. */
  readonly readCount: number;
  /** The number of members who have not read the message. It is up to date whenever `readCount` is. */
  readonly unreadCount?: number;
  /** Whether the content is cut short: in `lastMessage` by the option `previewBytes`, and in `pins` if it has over 8 KiB. */
  readonly isCut?: boolean;
  /** The summary of the replies to this message. Only the `messages` of a chat have it, from the first reply on. */
  readonly thread?: ThreadSummary;
  /** @internal The text of a stream so far. */
  readonly streamed?: string | undefined;
  /** @internal The local address of a file that is being uploaded. */
  readonly localUrl?: string | undefined;
  /** @internal A local URL of what the bubble of an own picture or video shows. It also lasts for a while after sending. */
  readonly localCover?: string | undefined;
  /** @internal The content epoch of the answer that had the message. */
  readonly epoch?: string | undefined;
  /** @internal Another tab sends it. */
  readonly isOfOtherTab?: boolean;
  /** @internal The `clientMsgNo` of the message that it quotes, while neither is stored. */
  readonly quotedNo?: string;
  /** @internal Only while it is not stored: the chat's last message when the user wrote it, as far as that was known. */
  readonly seen?: { readonly seq: number | undefined; readonly timestamp: number | undefined };
  /** @internal A command of a client, which has a seq in its chat but is not shown. */
  readonly isCommand?: boolean;
}

/** What a chat shows of a thread under its root. */
export interface ThreadSummary {
  /** The number of replies, including recalled ones. */
  readonly replyCount: number;
  /** The uids of up to three users who have replied lately, the latest first. */
  readonly repliers: readonly string[];
  /** The time of the last reply, in unix seconds. */
  readonly timestamp: number;
  readonly isFollowing: boolean;
  /** The number of unread replies. Only followers have any. */
  readonly unread: number;
  /** Whether an unread reply mentions the user. */
  readonly isMentioned: boolean;
}

type RequiredField = "messageId" | "messageSeq" | "clientMsgNo" | "channelId" | "channelType" | "fromUid" | "timestamp";

/** What one source knows about a message. */
export type MessageFields = Pick<Message, RequiredField | "content"> & Partial<Message>;

/** A message id has the milliseconds since this time above its lowest 22 bits. */
const ID_BASE_MS = 1_288_834_974_657;
/** @internal */
export const IDS_PER_MS = 2 ** 22;
/** Ids never fall, so they stay ahead after the server's clock was set back. A time this far ahead is not used. */
const AHEAD_LIMIT_S = 60;

const NO_EXTRAS = { reactions: [], isPinned: false, readCount: 0 };

/** Completes the fields with defaults, and with those that follow from others. */
export function createMessage(fields: MessageFields): Message {
  const { state = "sent", streamed } = fields;
  // The payload may be JSON's null.
  const content = fields.content ?? {};
  const checked = checkContent(content, fields.localUrl);
  return {
    key: fields.messageId,
    error: undefined,
    progress: undefined,
    version: 0,
    isStreaming: false,
    isRemoved: false,
    revoker: "",
    ...NO_EXTRAS,
    ...fields,
    ...(fields.isRemoved && NO_EXTRAS),
    ...checked,
    content,
    state,
    isSending: state === "sending",
    text: streamed ?? checked.text,
    reply: checkReply(content),
  };
}

/**
 * @internal Returns an acknowledged message with the time at which the server stored it.
 *
 * The acknowledgement has no time, and a repeated one may come hours later. Other devices show the server's time.
 */
export function withStoredTime(message: Message): Message {
  const timestamp = readIdSecond(message.messageId);
  return timestamp < message.timestamp + AHEAD_LIMIT_S ? { ...message, timestamp } : message;
}

/** @internal Returns the unix second in which the server assigned a message id. */
export function readIdSecond(messageId: string): number {
  return Math.floor((Number(messageId) / IDS_PER_MS + ID_BASE_MS) / 1000);
}

/** @internal Compares two message ids exactly. As numbers they would lack their last digits. */
export function isLaterId(id: string, other: string): boolean {
  return id.length === other.length ? id > other : id.length > other.length;
}

/** @internal */
export function pickLaterId(id: string, other: string): string {
  return isLaterId(other, id) ? other : id;
}

/** @internal Returns the lowest id that a message of this unix second can have. */
export function toFirstId(timestamp: number): number {
  return (timestamp * 1000 - ID_BASE_MS) * IDS_PER_MS;
}

/** Converts a row of the chat `channelId`, without its reactions, pin and read counts. */
export function parseRow(row: MessageShape, channelId: string, channelType: number): MessageFields {
  const isRemoved = row.revoke === 1;
  const streamError = isRemoved ? undefined : findStreamError(row);
  const isStopped = Boolean(row.bot) && streamError === "cancelled";
  return {
    messageId: row.message_idstr,
    messageSeq: Number(row.message_seq),
    clientMsgNo: row.client_msg_no,
    channelId,
    channelType,
    fromUid: row.from_uid,
    timestamp: row.timestamp,
    content: decode(row.payload ?? ""),
    version: Number(row.version ?? 0),
    isRemoved,
    revoker: row.revoker ?? "",
    isStreaming: Boolean(row.event_meta) && !row.event_meta?.completed && !row.end && !isRemoved,
    streamed: row.stream_data && !isRemoved ? decodeText(row.stream_data) : undefined,
    streamError: isStopped ? undefined : streamError,
    // The field stays, so that the row of a recalled answer overwrites it.
    ...(row.bot && { isBot: true, isStopped: isStopped || undefined }),
    ...(row.updated_at_ms && { updatedAtMs: row.updated_at_ms }),
    ...toExpiry(row),
    ...(row.locked && { isLocked: true }),
    ...(row.header.sync_once && { isCommand: true }),
  };
}

/** @internal Converts the lifetime of a row or a push. */
export function toExpiry({ timestamp, expire }: { timestamp: number; expire?: number }): Pick<Message, "expiresAt"> {
  return expire ? { expiresAt: timestamp + expire } : {};
}

function findStreamError(row: MessageShape): string | undefined {
  const status = row.event_meta?.events?.find((lane) => lane.event_key === "main")?.status;
  return row.error || (status === "error" || status === "cancelled" ? status : undefined);
}

/** Converts the reactions and the pin of a row, and its read counts if it has some. */
export function parseExtras({ reactions = [], message_extra: extra }: MessageShape): Partial<Message> {
  return {
    reactions: reactions.map(({ uid, emoji }) => ({ uid, emoji })),
    isPinned: extra?.is_pinned === 1,
    ...(extra?.readed_count != null && { readCount: extra.readed_count }),
    ...(extra?.unread_count != null && { unreadCount: extra.unread_count }),
  };
}
