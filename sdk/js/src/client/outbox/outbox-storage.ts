/**
 * Unsent messages in the storage.
 *
 * Each message has a key of its own, so tabs that share the storage never overwrite each other. The key contains the
 * uid, so a client never sees the messages of another user. Two tabs may send the same message: the server stores it once.
 */
import type { SafeStorage } from "../storage/safe-storage.js";

const PREFIX = "wukong-outbox:";

/** @internal */
export interface SavedMessage {
  clientMsgNo: string;
  channelId: string;
  channelType: number;
  payload: string;
  /** Unix milliseconds. It rises with each message of a client, and so gives their order. */
  createdAtMs: number;
  /** Set if the message was refused. */
  failure?: { code: number; text: string } | undefined;
}

/** @internal */
export function storageKey(uid: string, { clientMsgNo }: SavedMessage): string {
  return `${PREFIX}${JSON.stringify([uid, clientMsgNo])}`;
}

/** @internal Returns the user's messages, oldest first. */
export async function loadMessages(storage: SafeStorage, uid: string): Promise<SavedMessage[]> {
  const messages: SavedMessage[] = [];
  for (const [key, text] of await storage.getAll(PREFIX)) {
    try {
      const message: SavedMessage = JSON.parse(text);
      if (key === storageKey(uid, message) && atob(message.payload)) {
        messages.push(message);
      }
    } catch {
      // The value is damaged.
    }
  }
  return messages.sort((a, b) => a.createdAtMs - b.createdAtMs);
}
