// The ids of threads, which contain the chat and the root. wukong/channel/schema/ids.py writes them.
import { t } from "./i18n.js";

export const THREAD = 13;

/** The parts of a thread's id: {chat, rootId}. null for other channels, also those of type 13 with another kind of id. */
export function threadOf(id, type) {
  const match = Number(type) === THREAD && /^t1\/(1|2|12)\/([1-9]\d{0,18})\/([\w-]{2,})$/.exec(id);
  if (!match) return null;
  try {
    const bytes = Uint8Array.from(atob(match[3].replaceAll("-", "+").replaceAll("_", "/")), (each) => each.charCodeAt(0));
    const channel_id = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytes);
    return { chat: { channel_id, channel_type: Number(match[1]) }, rootId: match[2] };
  } catch {
    return null;
  }
}

/** The channel that has the members and mutes for a row's message: a thread's chat, or else the row's own channel. */
export const chatOf = ({ channel_id, channel_type }) => threadOf(channel_id, channel_type)?.chat ?? { channel_id, channel_type };

/** A channel's name for people: its id, or for a thread that of its chat. */
export function channelName(id, type) {
  const thread = threadOf(id, type);
  return thread ? t("Thread in {id}", { id: thread.chat.channel_id }) : id;
}
