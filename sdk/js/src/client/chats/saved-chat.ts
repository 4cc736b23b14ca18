/** What the storage keeps of one chat. It has only what the next sync can prove to be current, or replace. */
import type { Entry } from "../answers.js";
import { PERSON } from "../channel.js";
import type { Message, MessageFields } from "../message.js";
import { countBytes, type Line, type Page, toLine } from "../storage/snapshot.js";
import type { Chat } from "./chat.js";

const MESSAGES_LIMIT_COUNT = 50;

export interface SavedChat {
  entry: Line;
  page: Line | undefined;
  /** The users and channels whose names these lines need. */
  names: [id: string, type: number][];
}

/** isOutdated: a sync has said that the entry has changed. limitBytes: for the messages. */
export function saveChat(chat: Chat, entry: Entry, isOutdated: boolean, limitBytes: number): SavedChat {
  const { id, type, store, reader } = chat;
  const isEdited = (store.find(entry.last_seq)?.version ?? 0) > Number(entry.message?.version ?? 0);
  // Its message may be erased. Without a tag, the next sync brings the entry again.
  const kept = isOutdated || isEdited ? { ...entry, message: null, tag: "" } : { ...entry, tag: chat.entry.tag ?? "" };
  // Only the cursor of an entry tells a closed chat of erasures.
  const isCurrent = !isOutdated && entry.cursor && reader.hasKnownEdits;
  const page = isCurrent ? toPage(chat, entry, limitBytes) : undefined;
  const senders = new Set([entry.message?.from_uid, ...(page?.messages ?? []).map((each) => each.fromUid)]);
  const addsNothing = page?.position === entry.last_seq && page.firstSeq >= entry.last_seq && !page.pins && !isEdited;
  return {
    entry: toLine({ entry: kept }),
    page: page && !addsNothing ? toLine({ page: { id, type, ...page } }) : undefined,
    names: [[id, type], ...[...senders].map((uid): [string, number] => [uid ?? "", PERSON])],
  };
}

function toPage({ store, reader }: Chat, entry: Entry, limitBytes: number): Page | undefined {
  const { newest, position = 0 } = store;
  let roomBytes = limitBytes;
  /** Returns the last of these messages for which there is room. */
  const takeLast = (messages: Message[]) => {
    const taken: MessageFields[] = [];
    for (const fields of messages.map(toFields).reverse()) {
      roomBytes -= countBytes(JSON.stringify(fields));
      if (roomBytes < 0) {
        break;
      }
      taken.unshift(fields);
    }
    return taken;
  };
  const isVisible = (message: Message) => message.messageSeq >= entry.first_seq;
  const messages = takeLast(newest.messages.slice(-MESSAGES_LIMIT_COUNT).filter(isVisible));
  if (!messages[0] || position < entry.last_seq) {
    return undefined;
  }
  const isWhole = messages.length === newest.messages.length;
  const allPins = store.pins.messages.filter(isVisible);
  roomBytes = limitBytes;
  const pins = takeLast(allPins);
  const isLoaded = reader.hasPins && pins.length === allPins.length;
  return {
    firstSeq: isWhole ? newest.firstSeq : messages[0].messageSeq,
    position,
    hasOlder: !isWhole || newest.hasOlder,
    cursor: reader.cursor,
    messages,
    pins: isLoaded ? pins : undefined,
  };
}

/** Leaves out what `createMessage` derives, and what only an outgoing message has. */
function toFields(message: Message): MessageFields {
  const { key, state, error, progress, localUrl, isSending, text, image, file, reply, ...fields } = message;
  return fields;
}
