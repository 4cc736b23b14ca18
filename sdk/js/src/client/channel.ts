/** Channel types, and the names of chats in the client and in calls. */

/** @internal The channel types of live rooms, which have no entry in the list of chats. */
export { LIVE_TYPES } from "./answers.js";

export const PERSON = 1;
export const GROUP = 2;
export const AGENT = 11;

export const SYSTEM_UID = "____system";

/** The fields that name a chat in a call. */
export interface ChannelFields {
  channel_id: string;
  channel_type: number;
}

export function toChannelFields(id: string, type: number): ChannelFields {
  return { channel_id: id || SYSTEM_UID, channel_type: type };
}

/** Returns the id under which the user `uid` has the chat. The HTTP API also names a chat of two `alice@bob`. */
export function toChatId(id: string, type: number, uid: string): string {
  const uids = type === PERSON ? id.split("@") : [];
  const chatId = uids.length === 2 && uids.includes(uid) ? (uids.find((each) => each !== uid) ?? uid) : id;
  return type === PERSON && chatId === SYSTEM_UID ? "" : chatId;
}

/** @internal */
export function checkChannel(id: string, type: number): void {
  if (typeof id !== "string" || typeof type !== "number") {
    throw new TypeError("the channel id must be a string, and the channel type a number");
  }
}
