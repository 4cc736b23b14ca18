/** The repair of the copies that earlier versions have stored. */
import type { Entry } from "../answers.js";
import { toChatId } from "../channel.js";
import type { MessageFields } from "../message.js";
import type { Page, Saved, StoredEntry, StoredPage } from "./snapshot.js";

/**
 * Completes an entry that a client up to version 0.16 has built from the call `conversations`. The server does not know
 * its tag, so the first sync replaces it.
 */
export function upgradeEntry(entry: StoredEntry): Entry {
  return { mention_seq: 0, marked_unread: false, members: 0, disbanded: false, cursor: "", ...entry };
}

/**
 * Marks all that may be a guess in a page of version 0.6, so that the next sync reads it again. uid: the user.
 *
 * A hook may have rewritten any own message. The text of an unfinished stream may have gaps, and a finished stream
 * lacks its error.
 */
export function upgradePage(page: StoredPage, uid: string): Page {
  if (page.unconfirmedSeqs) {
    // Only a read tells which messages of a page from version 0.16 expire.
    const seqs = [...page.messages, ...(page.pins ?? [])].map((each) => each.messageSeq);
    return { ...page, unconfirmedSeqs: page.hasExpiries ? page.unconfirmedSeqs : seqs };
  }
  const mayBeGuess = (each: MessageFields) => each.fromUid === uid || each.streamed !== undefined;
  const withoutParts = (each: MessageFields) => (each.isStreaming ? { ...each, streamed: undefined } : each);
  return {
    ...page,
    messages: page.messages.map(withoutParts),
    pins: page.pins?.map(withoutParts),
    // An open chat reads the originals that it lacks.
    originals: page.originals.filter((each) => !mayBeGuess(each)),
    unconfirmedSeqs: [...page.messages, ...(page.pins ?? [])].filter(mayBeGuess).map((each) => each.messageSeq),
  };
}

/**
 * Removes the system account's chat from a copy of version 0.13 or earlier. The first sync reads it again.
 *
 * Those servers stored the replies to that chat in a stray one with the same id in the client, but with seqs of its own.
 * The copy may mix both chats, which would hide messages of the real one.
 */
export function omitSystemChat(records: Saved[]): Saved[] {
  return records.filter(({ entry, page }) => {
    const chat = entry ? { id: entry.channel_id, type: entry.channel_type } : page;
    return !chat || toChatId(chat.id, chat.type, "") !== "";
  });
}
