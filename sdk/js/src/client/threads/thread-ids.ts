/** The two names of a thread. Pushes and sends have a channel of its own, while calls have its chat and its root. */
import type { MessageShape } from "../answers.js";
import { GROUP, PERSON, toChannelFields } from "../channel.js";
import { decodeBase64, decodeUtf8, encodeBase64, encodeUtf8 } from "../encodings.js";
import { createMessage, type Message, parseRow } from "../message.js";

/** The channel type of threads. */
export const THREAD = 13;

/** @internal */
export const TYPES_WITH_THREADS = [PERSON, GROUP, 12];

/** @internal */
export interface ThreadName {
  chatId: string;
  chatType: number;
  rootId: string;
}

/** @internal */
export function toThreadId({ id, type }: { id: string; type: number }, rootId: string): string {
  const name = encodeBase64(encodeUtf8(toChannelFields(id, type).channel_id));
  return `t1/${type}/${rootId}/${name.replace(/\+/g, "-").replace(/\//g, "_").replace(/=/g, "")}`;
}

/** @internal Returns nothing for other channels, including those of the same type with another id. */
export function parseThreadId(id: string, type: number): ThreadName | undefined {
  const [, chatType, rootId, name] = (type === THREAD && /^t1\/(\d+)\/([1-9]\d*)\/([\w-]+)$/.exec(id)) || [];
  if (!rootId || !name || name.length % 4 === 1 || !TYPES_WITH_THREADS.includes(Number(chatType))) {
    return undefined;
  }
  // Three bytes come first, because the decoder would drop a byte order mark at the beginning.
  const chatId = decodeUtf8(decodeBase64(`AAAA${name.replace(/-/g, "+").replace(/_/g, "/")}`)).slice(3);
  return { chatId, chatType: Number(chatType), rootId };
}

/** @internal Converts a row of a chat or of one of its threads, without its reactions, pin and read counts. */
export function toMessage(row: MessageShape, chat: { id: string; type: number }): Message {
  const rootId = row.thread_root_message_id;
  return createMessage(rootId ? parseRow(row, toThreadId(chat, rootId), THREAD) : parseRow(row, chat.id, chat.type));
}
