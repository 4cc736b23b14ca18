/** The requests that carry out an action, and which of their failures are worth another attempt. */
import type { HistoryAnswer } from "../answers.js";
import { type Frame, SUCCESS } from "../connection.js";
import type { Context } from "../context.js";
import { errorCode } from "../error-code.js";
import { BackendError, hasStatus, needsUpgrade, Refused } from "../errors.js";
import { decode } from "../payload.js";
import type { Change, Sending } from "./action.js";
import type { ChangeItem } from "./item.js";
import { replaceWords } from "./large-integers.js";
import type { Sent } from "./sending.js";

const PAGE_COUNT = 20;

type Acknowledgement = Sent & { reasonCode: number; payloadCrc32?: number };

interface Stored {
  sent: Sent;
  payloadCrc32: number | undefined;
}

/** Sends a message over the connection. Returns a function that stops waiting for its answer. */
export function transmit(
  { connection }: Context,
  action: Sending & { channelId: string; channelType: number },
  onAnswer: (answer: Stored | Refused) => void,
  onStoredAnyway: (stored: Stored) => void,
): () => void {
  const { channelId, channelType, clientMsgNo, payload, noPersist = false, syncOnce = false } = action;
  const header = { redDot: !noPersist && !syncOnce, noPersist, syncOnce };
  return connection.request({
    method: "send",
    params: { header, channelId, channelType, clientMsgNo, payload },
    onAnswer: (frame) => onAnswer(readAcknowledgement(frame)),
    onLateAnswer: (frame) => {
      const answer = readAcknowledgement(frame);
      if (!(answer instanceof Refused)) {
        onStoredAnyway(answer);
      }
    },
  });
}

function readAcknowledgement({ result, error }: Frame = {}): Stored | Refused {
  const { reasonCode, messageId, messageSeq, payloadCrc32 } = (result ?? {}) as Acknowledgement;
  return reasonCode === SUCCESS
    ? { sent: { messageId, messageSeq }, payloadCrc32 }
    : new Refused(error?.code ?? reasonCode, error?.message);
}

/** Makes the call of a change. Resolves to false if it has turned out to be needless. */
export async function callChange(context: Context, item: ChangeItem, isWanted: () => boolean): Promise<boolean> {
  const { calls } = context;
  const { action, chat } = item;
  const { name, body } = action;
  const skipped = action.belowSeq === undefined ? undefined : await findUnseen(context, item);
  if (action.belowSeq !== undefined && !skipped) {
    return false;
  }
  // A thread has no mark, so its read position returns to what the user has seen.
  const position = skipped && chat.parent && { seq: Math.min(action.seenSeq ?? Infinity, skipped.unseenSeq - 1) };
  // A deletion covers all messages of the chat.
  const unseen = body.deleted && item.isLate && (await findUnseen(context, item));
  if (unseen && unseen.first_seq > (action.seenSeq || Infinity)) {
    // An earlier attempt has deleted the chat.
    return false;
  }
  if (unseen) {
    throw new BackendError(
      "the chat was not deleted, because new messages arrived in the meantime; retry if you still want to",
      409,
      "chat_changed",
    );
  }
  const needsEpoch = name === "edit" && body.epoch === undefined;
  const epoch = needsEpoch ? (await calls.call("history", { ...chat.fields, limit: 1 })).epoch : undefined;
  const exact = action.exactSeq ? await readExactEdit(context, item, action.exactSeq) : undefined;
  if (!isWanted()) {
    return false;
  }
  // An earlier attempt, also by another tab, may have been stored before the user was muted.
  const repeat = ["react", "pin", "unpin"].includes(name) && { may_be_repeat: true };
  await calls.call(name, { ...chat.fields, ...body, ...position, ...exact, ...repeat, ...(needsEpoch && { epoch }) });
  return true;
}

/** Builds the payload of an edit from the server's message. Without that message, the server refuses the edit. */
async function readExactEdit({ calls }: Context, { action, chat }: ChangeItem, seq: number): Promise<Change["body"]> {
  const { messages } = await calls.call("history", { ...chat.fields, above: seq - 1, limit: 1, counts: 0 });
  const stored = messages.find((row) => row.message_idstr === action.body.message_id)?.payload;
  return stored ? { payload: replaceWords(stored, decode(action.body.payload ?? "").content) } : {};
}

/** Returns a page of the history with a message that another user wrote after the action, and that message's seq. */
async function findUnseen(
  { calls, connection }: Context,
  item: ChangeItem,
): Promise<(HistoryAnswer & { unseenSeq: number }) | undefined> {
  const { seenSeq, seen, belowSeq, createdAtMs, unseenSinceMs = createdAtMs } = item.action;
  const createdAt = connection.now - Math.ceil((Date.now() - unseenSinceMs) / 1000);
  for (let below = belowSeq; ;) {
    const fields = {
      ...item.chat.fields,
      ...(below && { below }),
      limit: PAGE_COUNT,
      counts: 0,
      hide_deleted: 1,
    } as const;
    const page = await calls.call("history", fields);
    const isRestored = seen && page.epoch !== seen.epoch;
    const later = page.messages.filter((row) => {
      if (seenSeq === undefined) {
        return row.timestamp >= createdAt;
      }
      return row.message_seq > seenSeq || (isRestored && row.timestamp > seen.timestamp);
    });
    const unseen = later.find((row) => row.from_uid !== connection.uid && !row.header.sync_once && !row.revoke);
    if (unseen) {
      return { ...page, unseenSeq: unseen.message_seq };
    }
    below = page.messages[0]?.message_seq;
    if (!page.more || !below || later.length < page.messages.length) {
      return undefined;
    }
  }
}

/** Whether a call or an upload has failed because of the network or a busy server. */
export function isTemporary(error: Error): boolean {
  if (hasStatus(error, 503)) {
    return !needsUpgrade(error);
  }
  if (errorCode(error) === "daily_limit") {
    return false;
  }
  // A hotel's login page answers 200. After 401 the client logs in again, or stops.
  return ((error as BackendError).status ?? 0) < 400 || hasStatus(error, 401, 408, 429, 502, 504);
}
