/**
 * Comparisons of a screen with that of a new device. Each function yields the differences as sentences.
 * The design page of the client lists what they leave out, and why.
 */
import { isDeepStrictEqual } from "node:util";
import { homeOf, LIVE_ROOM } from "./world.mjs";

/** The storage keeps this many messages of a chat. */
const STORED_COUNT = 50;
/** The server looks for a thread's repliers in this many of its newest replies. */
const REPLIERS_WINDOW_COUNT = 10;

/** Returns a copy of a screen in which long threads have only their last replier. */
export function dropEarlierRepliers(screen) {
  const cut = (_, value) =>
    value?.replyCount > REPLIERS_WINDOW_COUNT ? { ...value, repliers: value.repliers.slice(0, 1) } : value;
  return JSON.parse(JSON.stringify(screen, cut));
}

/** Yields the fields in which two objects differ. */
export function* compareFields(place, actual, expected) {
  for (const name of Object.keys({ ...actual, ...expected })) {
    if (!isDeepStrictEqual(actual[name], expected[name])) {
      yield `${place}: ${name} is ${JSON.stringify(actual[name])} instead of ${JSON.stringify(expected[name])}`;
    }
  }
}

const seqsOf = (messages) => messages.map((each) => each.messageSeq);

/** isLive: the message is in an open chat with a connection. all: the chat's messages on the new device. */
function* compareMessage(place, actual, expected, { isLive, all, isUnlisted }) {
  if (!actual || !expected || actual.messageId !== expected.messageId) {
    const describe = (each) => ({ message: each && `${each.messageSeq} ${each.fromUid} ${each.text} (${each.state})` });
    yield* compareFields(
      place,
      { ...describe(actual), id: actual?.messageId },
      { ...describe(expected), id: expected?.messageId },
    );
    return;
  }
  const ignored = {};
  if (!isLive) {
    Object.assign(ignored, { reactions: null, isPinned: null, readCount: null, thread: null });
  }
  if (isUnlisted) {
    ignored.readCount = null;
  }
  if (!isLive && expected.isStreaming) {
    ignored.text = null;
  }
  if (actual.isCut && expected.text.startsWith(actual.text)) {
    Object.assign(ignored, { isCut: null, text: null, reply: null });
  }
  const original = all.find((each) => each.messageSeq === expected.reply?.messageSeq);
  if ((!isLive && actual.reply?.state === "loading") || original?.isStreaming) {
    ignored.reply = null;
  }
  yield* compareFields(`${place} ${actual.messageSeq}`, { ...actual, ...ignored }, { ...expected, ...ignored });
}

function* compareMessages(place, actual, expected, options) {
  if (!isDeepStrictEqual(seqsOf(actual), seqsOf(expected))) {
    yield `${place}s are [${seqsOf(actual)}] instead of [${seqsOf(expected)}]`;
    return;
  }
  for (const [index, message] of actual.entries()) {
    yield* compareMessage(place, message, expected[index], options);
  }
}

/** A chat shows a part of the history without gaps. If it is live, `hasOlder` and `hasNewer` say which ends it lacks. */
function* compareHistory(key, chat, expected, isLive) {
  const seqs = seqsOf(chat.messages);
  const firstSeq = isLive && !chat.hasOlder ? 0 : seqs[0];
  const lastSeq = isLive && !chat.hasNewer ? Infinity : seqs.at(-1);
  const all = expected.messages;
  const part = all.filter(({ messageSeq }) => firstSeq <= messageSeq && messageSeq <= lastSeq);
  yield* compareMessages(`${key}, message`, chat.messages, part, { isLive, all, isUnlisted: !expected.firstSeq });
  if (isLive && !chat.hasNewer && seqs.length === 0 && all.length > 0) {
    yield `${key} is blank, although it has ${all.length} messages to show`;
  }
  const findCurrent = (pin) => all.find((each) => each.messageSeq === pin.messageSeq) ?? [];
  const pins = isLive ? expected.pins : chat.pins.flatMap(findCurrent);
  yield* compareMessages(`${key}, pin`, chat.pins, pins, { isLive: false, all });
}

/** A live room has no read position on the server, so each page counts its unread messages for itself. */
const countListedUnread = ({ unread, list, chats }) =>
  unread - (list.includes(LIVE_ROOM) ? chats[LIVE_ROOM].row.unread : 0);

function* compareList(screen, fresh, isPartial, chatCount) {
  const missing = (fresh.serverList ?? fresh.list).slice(0, chatCount).filter((key) => !screen.list.includes(key));
  if (missing.length > 0 && !isPartial) {
    yield `the list lacks ${missing}`;
  }
  // Opening lists a chat: an empty one at the time of that, and also one that the user can read outside their list.
  const isReadOutside = (key) =>
    screen.opened.includes(key) && !fresh.list.includes(key) && fresh.chats[key].lastMessage;
  const hasPlace = (key) => key !== LIVE_ROOM && screen.chats[key]?.lastMessage && !isReadOutside(key);
  const describe = (each) => ({
    order: each.list.filter(hasPlace),
    unread: countListedUnread(each),
    blocked: each.blocked,
  });
  yield* compareFields("the list", describe(screen), describe(fresh));
}

function* compareUnreadThreads({ unreadThreads, list }, fresh) {
  const expected = fresh.unreadThreads.filter(([key]) => list.includes(homeOf(key)));
  yield* compareFields("the list", { unreadThreads }, { unreadThreads: expected });
}

/**
 * fresh: the screen of a new device that has loaded everything. isPartial: the screen comes from a full storage.
 * excused: the chats whose messages may differ.
 */
export function* compareScreens(screen, fresh, { isOffline = false, isPartial = false, chatCount, excused } = {}) {
  if (!screen.isLoaded) {
    yield* isPartial ? [] : ["it has no list of chats"];
    return;
  }
  yield* compareList(screen, fresh, isPartial, chatCount);
  if (screen.unreadThreads && !isOffline) {
    yield* compareUnreadThreads(screen, fresh);
  }
  for (const [key, chat] of Object.entries(screen.chats)) {
    const expected = fresh.chats[key];
    const isLive = chat.isOpen && !isOffline;
    yield* compareFields(key, chat.row, { ...expected.row, ...(key === LIVE_ROOM && { unread: chat.row.unread }) });
    if (excused?.has(key)) {
      continue;
    }
    const options = { isLive: false, all: expected.messages };
    // Outside the list, only an open chat learns of new messages.
    const findShown = () => expected.messages.find((each) => each.messageSeq === chat.lastMessage?.messageSeq);
    const lastMessage = isLive || expected.firstSeq ? expected.lastMessage : findShown();
    if (chat.lastMessage || !isPartial || !expected.isLastHidden) {
      yield* compareMessage(`${key}, preview`, chat.lastMessage, lastMessage, options);
    }
    yield* compareHistory(key, chat, expected, isLive);
    if (isLive) {
      const { isLoaded, isRefused } = chat;
      yield* compareFields(key, { isLoaded, isRefused }, { isLoaded: true, isRefused: expected.isRefused });
    }
  }
}

/** Yields the open chats of a screen whose newest messages an offline start lacks. Deleted ones are never stored. */
export function* findUnstored(offline, online, fresh) {
  for (const [key, { isOpen, hasNewer, messages }] of Object.entries(online.chats)) {
    const stored = seqsOf(offline.chats[key]?.messages ?? []);
    const isMissing = (seq) => !stored.includes(seq) && seq >= (fresh.chats[key].firstSeq ?? 0);
    const missing = seqsOf(messages.slice(-STORED_COUNT)).filter(isMissing);
    if (isOpen && !hasNewer && offline.chats[key] && missing.length > 0) {
      yield `${key} lacks the messages [${missing}]`;
    }
  }
}
