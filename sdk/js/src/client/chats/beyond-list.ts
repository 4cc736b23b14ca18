/**
 * The search for missed messages in the chats beyond the limit of the list.
 *
 * It asks for the longest list that the server allows, and reads entries from its top until it reaches an old chat.
 */
import type { Entry, SyncAnswer } from "../answers.js";
import type { MessageStore } from "./message-store.js";
import { type ChatId, takeIds } from "./unloaded-chats.js";

/** The server moves up to 8 large entries to the end of the ids. The id before them is that of the oldest chat. */
const TAIL_COUNT = 9;

interface Search {
  /** The client has missed no message from before this unix second. */
  since: number;
  findStore(id: string, type: number): MessageStore | undefined;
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
  let hasReachedIntact = false;
  const isAtEnd = ([id, type, lastSeq]: ChatId) => lastSeq <= (search.findStore(id, type)?.position ?? 0);
  // After a loss, a chat may have grown back to its old length. It then comes before all that have no new message.
  const mayBeBehind = (chat: ChatId) =>
    !isAtEnd(chat) || (!hasReachedIntact && search.findStore(chat[0], chat[1])?.checkpoint.doubted);
  // A bot that resumes searches back to its first start. If it has the last message of the oldest named chat, it has
  // been running after all older chats had theirs.
  const [oldest] = rest.slice(-TAIL_COUNT);
  const knowsOldest = oldest !== undefined && oldest[2] > 0 && isAtEnd(oldest);
  const take = (entries: Entry[]) => {
    for (const entry of entries) {
      hasReachedOld ||= endsRecentChats(entry, search.since);
      hasReachedIntact ||= !entry.pinned && endsAtMark(entry, search.findStore(entry.channel_id, entry.channel_type));
      search.deliver(entry);
    }
  };
  take(page.chats);
  let ids = rest.slice(0, -TAIL_COUNT).filter(mayBeBehind);
  while (ids.length > 0 && !hasReachedOld) {
    await readEntries(ids.splice(0, search.pageCount), search, take);
    ids = ids.filter(mayBeBehind);
  }
  await readEntries(rest.slice(-TAIL_COUNT), search, take);
  return hasReachedOld || knowsOldest || !(page.more || page.beyond);
}

/** Reads the entries of these chats, and passes on each page. */
export async function readEntries(
  ids: ChatId[],
  { pageCount, read }: Pick<Search, "pageCount" | "read">,
  take: (entries: Entry[]) => void,
): Promise<void> {
  for (let left = ids; left.length > 0;) {
    const asked = takeIds(left, pageCount, ([id]) => id);
    const answer = await read(asked);
    take(answer?.chats ?? []);
    left = [...(answer?.rest ?? []), ...left.slice(asked.length)];
  }
}

/** Whether the chat's last message is the one that the client had before this connection. */
function endsAtMark({ message, last_seq: lastSeq }: Entry, store: MessageStore | undefined): boolean {
  const mark = store?.checkpoint.doubted;
  return mark?.seq === lastSeq && Number(message?.message_idstr) <= mark.maxId;
}
