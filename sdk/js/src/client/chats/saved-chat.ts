/** What the storage keeps of one chat. It has only what the next sync can prove to be current, or replace. */
import type { Entry } from "../answers.js";
import { findLastIndex } from "../arrays.js";
import { PERSON } from "../channel.js";
import { createMessage, type Message, type MessageFields, parseRow } from "../message.js";
import { encode } from "../payload.js";
import { countBytes, type Line, type Page, toLine } from "../storage/snapshot.js";
import type { Chat } from "./chat.js";

const MESSAGES_LIMIT_COUNT = 50;
const ENTRY_LIMIT_BYTES = 128 * 1024;

export interface SavedChat {
  entry: Line;
  page: Line | undefined;
  /** The users and channels whose names these lines need. */
  names: [id: string, type: number][];
}

/** Returns the content to store for a message; nothing for an expired one, which only keeps its place. */
type ReadContent = (message: Message) => unknown;

/** isOutdated: a sync has said that the entry has changed. limitBytes: for the messages. */
export function saveChat(chat: Chat, current: Entry, isOutdated: boolean, limitBytes: number): SavedChat {
  // A stored chat's mark is at its last message or later, so the id before that would only take room.
  const { previous_id, ...entry } = current;
  const { id, type, store, plan, expiries } = chat;
  const isCurrent = !isOutdated && plan.hasReadEdits;
  // The copy in a reply would keep the text of its original after an erasure.
  const readContent: ReadContent = (message) => {
    if (expiries.hasExpired(message)) {
      return undefined;
    }
    const { content, reply } = message;
    const original = isCurrent && store.findOriginal(message);
    // After a restore, another message may have the seq.
    const isSame = original && original.messageId === reply?.messageId;
    const isIntact =
      isSame &&
      original.version === 0 &&
      !expiries.hasExpired(original) &&
      store.isConfirmed(original.messageSeq) &&
      original.messageSeq >= entry.first_seq;
    return reply?.messageSeq && !isIntact ? { ...content, reply: { ...content.reply, payload: undefined } } : content;
  };
  const isEdited = (store.find(entry.last_seq)?.version ?? 0) > Number(entry.message?.version ?? 0);
  // The message of an outdated entry may be erased, so it is left out. The empty tag makes the next sync send the entry.
  // A large one is left out too, because it would take the room of the other chats.
  const isLarge = (entry.message?.payload?.length ?? 0) + (entry.message?.stream_data?.length ?? 0) > ENTRY_LIMIT_BYTES;
  const kept =
    isOutdated || isEdited || isLarge ? { ...entry, message: null, tag: "" } : toEntry(chat, entry, readContent);
  const page = isCurrent ? toPage(chat, entry, limitBytes, readContent) : undefined;
  const senders = new Set([entry.message?.from_uid, ...(page?.messages ?? []).map((each) => each.fromUid)]);
  const hasOnlyLast = page?.position === entry.last_seq && page.firstSeq >= entry.last_seq && !page.pins;
  const addsNothing = hasOnlyLast && !isEdited && !entry.message_cut;
  const skipped = chat.isMarkedUnread ? chat.skipped : undefined;
  // The mark leaves the outbox before a sync brings it. Without it, the next start would drop the skipped seqs.
  const marked = skipped && !entry.marked_unread ? { ...kept, marked_unread: true, tag: "" } : kept;
  return {
    entry: toLine({ entry: marked, skipped }),
    page: page && !addsNothing ? toLine({ page: { id, type, ...page } }) : undefined,
    names: [[id, type], ...[...senders].map((uid): [string, number] => [uid ?? "", PERSON])],
  };
}

function toEntry(chat: Chat, entry: Entry, readContent: ReadContent): Entry {
  const kept = { ...entry, tag: chat.entry.tag ?? "" };
  if (!entry.message) {
    return kept;
  }
  const message = createMessage(parseRow(entry.message, chat.id, chat.type));
  const content = readContent(message);
  if (content === message.content) {
    return kept;
  }
  const { stream_data, event_meta, ...withoutStream } = entry.message;
  return { ...kept, message: { ...(content === undefined ? withoutStream : entry.message), payload: encode(content) } };
}

function toPage(
  { store, plan, view }: Chat,
  entry: Entry,
  limitBytes: number,
  readContent: ReadContent,
): Page | undefined {
  const { newest, position = 0 } = store;
  const isVisible = (message: Message) => message.messageSeq >= entry.first_seq;
  const take = (messages: Message[]) =>
    takeLast(
      messages.filter(isVisible).map((each) => toFields(each, readContent)),
      limitBytes,
    );
  // Hidden messages do not count, or a start would show a blank chat. They are stored because a block can end.
  const shown = newest.messages.filter(view.isShown);
  const oldestSeq = shown[shown.length - MESSAGES_LIMIT_COUNT]?.messageSeq ?? 0;
  const messages = take(newest.messages.filter((each) => each.messageSeq >= oldestSeq));
  const [first] = messages;
  if (!first || position < entry.last_seq) {
    return undefined;
  }
  const isWhole = messages.length === newest.messages.length;
  const quoted = newest.messages.slice(-messages.length).flatMap((each) => store.findOriginal(each) ?? []);
  const pins = take(store.pins.messages);
  return {
    firstSeq: isWhole ? newest.firstSeq : first.messageSeq,
    position,
    hasOlder: !isWhole || newest.hasOlder,
    cursor: store.stamp.cursor,
    messages,
    originals: take(
      [...new Set(quoted)].filter((each) => each.messageSeq < first.messageSeq && store.isConfirmed(each.messageSeq)),
    ),
    pins: plan.hasPins && pins.length === store.pins.messages.length ? pins : undefined,
    unconfirmedSeqs: [...messages, ...pins].map((each) => each.messageSeq).filter((seq) => !store.isConfirmed(seq)),
    hasExpiries: true,
  };
}

/** Returns the last of these messages for which there is room. */
function takeLast(messages: MessageFields[], limitBytes: number): MessageFields[] {
  let roomBytes = limitBytes;
  const lastTooMany = findLastIndex(messages, (each) => {
    roomBytes -= countBytes(JSON.stringify(each));
    return roomBytes < 0;
  });
  return messages.slice(lastTooMany + 1);
}

/** Leaves out what `createMessage` derives, and what only an outgoing message has. */
function toFields(message: Message, readContent: ReadContent): MessageFields {
  const { key, state, error, progress, localUrl, isSending, isOfOtherTab, text, image, file, reply, ...fields } =
    message;
  const content = readContent(message);
  return { ...fields, content, ...(content === undefined && { streamed: undefined }) };
}
