/** The comparison of a page's events "message" with the history of each chat. */
import { OWNS_SERVER } from "./environment.mjs";
import { ledger, readStoredMs } from "./ledger.mjs";
import { LIVE_ROOM } from "./world.mjs";

/** A client learns the server's time from its login, so it may be this much too early. */
const LOGIN_DELAY_MS = 200;

/** The client catches up in a live room only after it has had a message of that room. received: its events there. */
function isBeforeLiveRoomCatchUp(chat, messageId, received) {
  const isEarlier = (each) => ledger.isOfPresentData(each.messageId) && BigInt(each.messageId) < BigInt(messageId);
  return chat === LIVE_ROOM && !received.some(isEarlier);
}

/** Yields a problem unless each message of other users has come once and in order, and none from before the page. */
export function* checkEvents({ uid, page, isListening, chatCount }, fresh) {
  for (const [chat, { messages, firstSeq }] of isListening ? Object.entries(fresh.chats) : []) {
    const received = page.received.filter((each) => each.chat === chat);
    const seqs = received.map((each) => each.messageSeq);
    const hasLeft = ledger.leftGroups.has(`${uid} ${chat}`);
    const { start } = page;
    const isBeforeStart = start.generation === ledger.generation && seqs[0] <= start.seqs[chat];
    // Beyond a limited list, only the time tells old messages from new ones.
    const mayLookNew =
      isBeforeStart && chatCount && readStoredMs(received[0].messageId) > start.timeMs - LOGIN_DELAY_MS;
    // In a cluster, a node that lags may push a message from before the login.
    if (OWNS_SERVER && !hasLeft && isBeforeStart && !mayLookNew) {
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
      const isKept = chat === LIVE_ROOM || messageSeq >= firstSeq;
      const isDue = isNew && isKept && fromUid !== uid && !ledger.blockedUids.has(fromUid);
      if (isDue && isMissed(chat, messageId, received)) {
        yield `${chat} has not delivered message ${messageSeq}`;
      }
    }
  }
}

/** Whether a message that is due has not come. received: the events of its chat. */
export function isMissed(chat, messageId, received) {
  return !received.some((each) => each.messageId === messageId) && !isBeforeLiveRoomCatchUp(chat, messageId, received);
}

/** Yields a problem unless the ids rise. Unlike seqs, they do so across restores and rollbacks too. */
export function* findDisorder(chat, received) {
  if (received.some(({ messageId }, index) => BigInt(messageId) <= BigInt(received[index - 1]?.messageId ?? 0))) {
    yield `${chat} has delivered [${received.map((each) => each.messageSeq)}]`;
  }
}
