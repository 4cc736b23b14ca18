/** The comparison of a page's events "message" with the history of each chat. */
import { ledger } from "./ledger.mjs";
import { OWNS_SERVER } from "./world.mjs";

/** Yields a problem unless each message of other users has come once and in order, and none from before the page. */
export function* checkEvents({ uid, page, isListening }, fresh) {
  for (const [chat, { messages }] of isListening ? Object.entries(fresh.chats) : []) {
    const seqs = page.received.filter((each) => each.chat === chat).map((each) => each.messageSeq);
    const hasLeft = ledger.leftGroups.has(`${uid} ${chat}`);
    // In a cluster, a node that lags may push a message from before the login.
    if (OWNS_SERVER && !hasLeft && page.start.generation === ledger.generation && seqs[0] <= page.start.seqs[chat]) {
      yield `${chat} has delivered message ${seqs[0]} from before the start`;
    }
    if (page.lastSync?.generation !== ledger.generation) {
      continue;
    }
    if (seqs.some((seq, index) => seq <= seqs[index - 1])) {
      yield `${chat} has delivered [${seqs}]`;
    }
    for (const { messageSeq, fromUid } of hasLeft ? [] : messages) {
      const isDue = messageSeq > (page.lastSync.seqs[chat] ?? 0) && fromUid !== uid && !ledger.blockedUids.has(fromUid);
      if (isDue && !seqs.includes(messageSeq)) {
        yield `${chat} has not delivered message ${messageSeq}`;
      }
    }
  }
}
