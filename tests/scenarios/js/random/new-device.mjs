/** The new device with which the others are compared. The server's own answers check it, since all share one client. */
import { until } from "../setup.mjs";
import { compareFields, compareScreens } from "./compare.mjs";
import { Device } from "./device.mjs";
import { allChatsOf, call, homeOf, isInGroup, LIVE_ROOM, rootIdOf, threadsOf, toFields } from "./world.mjs";

const decode = (base64) => Buffer.from(base64, "base64").toString();

async function readHistory({ uid }, chat) {
  const rows = [];
  for (let hasMore = true; hasMore;) {
    const above = rows.at(-1)?.message_seq ?? 0;
    const page = await call(uid, "history", { ...toFields(chat), above, limit: 100 });
    rows.push(...page.messages);
    hasMore = page.more;
  }
  return rows;
}

async function readEntries(uid) {
  const entries = [];
  for (let hasMore = true; hasMore;) {
    const page = await call(uid, "sync", { have: entries.map((each) => each.tag).join("") });
    entries.push(...page.chats);
    hasMore = page.more;
  }
  return entries;
}

/** Returns the summaries of all threads that a user can read, by the names of the threads. */
async function readSummaries(uid, chats) {
  const read = async (chat) => {
    const { threads } = await call(uid, "threads", { ...toFields(chat), limit: 100 });
    return threads.map((each) => [`${chat}/${each.root_message_id}`, each]);
  };
  const withThreads = chats.filter((chat) => threadsOf(uid, [chat]).length > 0);
  return new Map((await Promise.all(withThreads.map(read))).flat());
}

function describeSummary(shape) {
  const { reply_count: replyCount, repliers, timestamp, following: isFollowing, unread } = shape;
  return { replyCount, repliers, timestamp, isFollowing, unread, isMentioned: shape.mention_seq > shape.read_seq };
}

/** Also notes in the screen the `firstSeqs` of the threads. */
async function compareThreads(uid, screen) {
  const readable = Object.keys(screen.chats).filter((key) => !screen.chats[key].isRefused);
  const shapes = await readSummaries(
    uid,
    readable.filter((key) => !rootIdOf(key)),
  );
  const findSummary = (key) => shapes.get(key) && describeSummary(shapes.get(key));
  const problems = [];
  for (const [key, { row, messages }] of Object.entries(screen.chats)) {
    problems.push(...compareFields(key, { summary: row.summary }, { summary: findSummary(key) }));
    for (const { messageId, thread } of messages) {
      problems.push(
        ...compareFields(`${key}/${messageId}`, { thread }, { thread: findSummary(`${key}/${messageId}`) }),
      );
    }
  }
  const unread = [...shapes].filter(([key, shape]) => shape.unread && screen.serverList.includes(homeOf(key)));
  const actual = screen.unreadThreads.map(([key, { root, ...summary }]) => [key, summary]);
  const expected = unread.map(([key]) => [key, findSummary(key)]);
  problems.push(...compareFields("unreadThreads", Object.fromEntries(actual), Object.fromEntries(expected)));
  screen.firstSeqs = new Map([...shapes].map(([key, shape]) => [key, shape.last_reply_seq - shape.reply_count + 1]));
  return problems;
}

function describeRow(row, isShown) {
  if (row.revoke) {
    return { isRemoved: true, text: "" };
  }
  return {
    isRemoved: false,
    text: row.stream_data ? decode(row.stream_data) : JSON.parse(decode(row.payload)).content,
    isPinned: row.message_extra?.is_pinned === 1,
    reactions: (row.reactions ?? []).filter(({ uid }) => isShown(uid)).map(({ uid, emoji }) => ({ uid, emoji })),
  };
}

function* compareEntry(key, chat, entry) {
  const { unread, muted, pinned, archived, marked_unread: isMarkedUnread } = entry;
  const derived = { isMentioned: entry.mention_seq > entry.read_seq, isModerator: entry.role === "moderator" };
  yield* compareFields(key, chat.row, { ...chat.row, unread, muted, pinned, archived, isMarkedUnread, ...derived });
}

function* compareRows(key, chat, rows, isShown) {
  const shown = rows.filter((row) => isShown(row.from_uid));
  const seqs = chat.messages.map((each) => each.messageSeq);
  yield* compareFields(key, { seqs }, { seqs: shown.map((row) => row.message_seq) });
  for (const [index, message] of seqs.length === shown.length ? chat.messages.entries() : []) {
    yield* compareFields(`${key}, message ${seqs[index]}`, message, {
      ...message,
      ...describeRow(shown[index], isShown),
    });
  }
}

/** Also notes in the screen what it cannot show: `serverList`, and each listed chat's `isLastHidden` and `firstSeq`. */
async function compareWithServer(device, screen) {
  const { uid } = device;
  const entries = await readEntries(uid);
  const { uids: blocked } = await call(uid, "blocked");
  const keys = entries.map((entry) => `${entry.channel_type}:${entry.channel_id}`);
  screen.serverList = keys;
  const unread = entries.reduce((sum, entry) => sum + (entry.muted ? 0 : entry.unread), 0);
  const actual = { chats: screen.list.toSorted(), blocked: screen.blocked, unread: screen.unread };
  const problems = [...compareFields("the list", actual, { chats: keys.toSorted(), blocked, unread })];
  const isShownIn = (key) => (sender) => !(isInGroup(key) && blocked.includes(sender));
  for (const [index, key] of keys.entries()) {
    screen.chats[key].isLastHidden = !isShownIn(key)(entries[index].message?.from_uid);
    screen.chats[key].firstSeq = entries[index].first_seq;
    problems.push(...compareEntry(key, screen.chats[key], entries[index]));
  }
  const withoutEntries = Object.keys(screen.chats).filter((key) => key === LIVE_ROOM || rootIdOf(key));
  for (const key of [...keys, ...withoutEntries.filter((each) => !screen.chats[each].isRefused)]) {
    problems.push(...compareRows(key, screen.chats[key], await readHistory(device, key), isShownIn(key)));
  }
  return [...problems, ...(await compareThreads(uid, screen))];
}

/** Returns the screen of a new device that has loaded all chats and these threads, and the problems of that device itself. */
export async function readNewDevice({ uid }, threads) {
  const device = new Device(`new device of ${uid}`, uid, { options: { pageCount: 100 }, listsThreads: true });
  const refresh = () => until(() => device.run("call", { method: "refresh" }));
  await device.start();
  await until(async () => (await device.run("describe")).state === "connected");
  await refresh();
  const closed = await device.run("describe");
  await device.run("loadEverything", { chats: [...allChatsOf(uid), ...threads] });
  await refresh();
  const opened = await device.run("describe");
  await device.leave();
  // Opening has listed all chats.
  const screen = { ...opened, list: opened.list.filter((key) => closed.list.includes(key)) };
  const problems = [
    ...[...compareScreens(closed, screen)].map((each) => `${device.name}, before it opens its chats: ${each}`),
    ...(await compareWithServer(device, screen)).map((each) => `${device.name}, against the server: ${each}`),
  ];
  return { screen, problems };
}
