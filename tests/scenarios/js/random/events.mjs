/** The comparison of a page's events "message" with the history of each chat. */
import { OWNS_SERVER } from "./environment.mjs";
import { ledger } from "./ledger.mjs";

/** Yields a problem unless each message of other users has come once and in order, and none from before the page. */
export function* checkEvents({ uid, page, isListening }, fresh) {
  for (const [chat, { messages, firstSeq }] of isListening ? Object.entries(fresh.chats) : []) {
    const received = page.received.filter((each) => each.chat === chat);
    const seqs = received.map((each) => each.messageSeq);
    const hasLeft = ledger.leftGroups.has(`${uid} ${chat}`);
    // In a cluster, a node that lags may push a message from before the login.
    if (OWNS_SERVER && !hasLeft && page.start.generation === ledger.generation && seqs[0] <= page.start.seqs[chat]) {
      yield `${chat} has delivered message ${seqs[0]} from before the start`;
    }
    const { lastSync } = page;
    if (lastSync?.installation !== ledger.installation) {
      continue;
    }
    yield* findDisorder(chat, received);
    const isSynced = lastSync.generation === ledger.generation;
    for (const { messageSeq, messageId, fromUid } of hasLeft ? [] : messages) {
      const isNew = isSynced ? messageSeq > (lastSync.seqs[chat] ?? 0) : ledger.isOfPresentData(messageId);
      // The user has deleted the messages before `firstSeq`, and all of a chat that is not listed.
      const isDue = isNew && messageSeq >= firstSeq && fromUid !== uid && !ledger.blockedUids.has(fromUid);
      if (isDue && !received.some((each) => each.messageId === messageId)) {
        yield `${chat} has not delivered message ${messageSeq}`;
      }
    }
  }
}

/** Yields a problem unless the ids rise. Unlike seqs, they do so across restores and rollbacks too. */
export function* findDisorder(chat, received) {
  if (received.some(({ messageId }, index) => BigInt(messageId) <= BigInt(received[index - 1]?.messageId ?? 0))) {
    yield `${chat} has delivered [${received.map((each) => each.messageSeq)}]`;
  }
}
