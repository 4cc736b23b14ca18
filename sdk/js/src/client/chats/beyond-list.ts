/**
 * The search for missed messages in the chats beyond the limit of the list.
 *
 * It asks for the longest list that the server allows, and reads entries from its top until it reaches an old chat.
 */
import type { Entry, SyncAnswer } from "../answers.js";
import { type ChatId, takeIds } from "./unloaded-chats.js";

/** The server moves up to 8 large entries to the end of the ids. The id before them is that of the oldest chat. */
const TAIL_COUNT = 9;

interface Search {
  /** The client has missed no message from before this unix second. */
  since: number;
  /** Whether the client may lack messages of the chat up to its last seq. */
  mayBeBehind(id: ChatId): boolean;
  /** The number of ids in a call. */
  pageCount: number;
  read(ids: ChatId[]): Promise<SyncAnswer | undefined>;
  deliver(entry: Entry): void;
}

/** Whether the chats after this one in the server's list have had no message since that unix second. */
export function endsRecentChats(entry: Entry | undefined, since: number): boolean {
  return entry !== undefined && !entry.pinned && entry.timestamp < since;
}

/** page: the answer for the longest list. Resolves to false if even that list may lack chats with missed messages. */
export async function searchBeyondList(page: SyncAnswer, search: Search): Promise<boolean> {
  const { rest = [] } = page;
  let hasReachedOld = false;
  const take = (entries: Entry[]) => {
    for (const entry of entries) {
      hasReachedOld ||= endsRecentChats(entry, search.since);
      search.deliver(entry);
    }
  };
  const readAll = async (ids: ChatId[]) => {
    for (let left = ids; left.length > 0; ) {
      const asked = takeIds(left, search.pageCount, ([id]) => id);
      const answer = await search.read(asked);
      take(answer?.chats ?? []);
      left = [...(answer?.rest ?? []), ...left.slice(asked.length)];
    }
  };
  take(page.chats);
  const ids = rest.slice(0, -TAIL_COUNT).filter(search.mayBeBehind);
  while (ids.length > 0 && !hasReachedOld) {
    await readAll(ids.splice(0, search.pageCount));
  }
  await readAll(rest.slice(-TAIL_COUNT));
  return hasReachedOld || !(page.more || page.beyond);
}
