/**
 * The calls that keep the entries of the user's chats equal to the server's. One runs at a time.
 *
 * A pass compares the whole list, brings its first page, and names the rest. The rest is read by name, as are the chats
 * that a hint has made stale, so the server looks at all chats only once.
 */
import type { Entry, SyncAnswer } from "../answers.js";
import type { Gaps } from "../backend-adapter.js";
import type { Bodies } from "../calls.js";
import type { Context } from "../context.js";
import { BackendError, hasStatus, isRefusal } from "../errors.js";
import { coalesce, TaskQueue, Timer } from "../util.js";
import type { Chat } from "./chat.js";

const PAGE_COUNT = 200;
/** The size of a short entry. More names than fit into a page would cross a slow network twice in vain. */
const ENTRY_BYTES = 500;
/** Keeps the names of a page within the server's limit for a body. */
const PAGE_LIMIT_CHARS = 50_000;
const LIST_LIMIT_COUNT = 20_000;
const TOO_MANY_CHATS = `the list has reached its limit of ${LIST_LIMIT_COUNT} chats`;
/** A server of version 0.5 takes one name per call, so for more chats a pass is cheaper. */
const SINGLE_SYNCS_LIMIT_COUNT = 3;
/** It also refuses more tags than these. */
const OLD_TAGS_LIMIT_COUNT = 10_000;
/** Only a pass counts the unread messages of the chats after the list exactly. */
const RECOUNT_MS = 30_000;
/** The clocks of nodes may differ by this much. */
const CLOCK_SKEW_S = 60;

type Name = NonNullable<SyncAnswer["rest"]>[number];

/** What a sync needs of the list. */
interface Chats {
  readonly all: Chat[];
  find(id: string, type: number): Chat | undefined;
  chat(id: string, type: number): Chat;
  render(): void;
  refresh(): Promise<boolean>;
  /** isRefused: the user may not read the list. */
  onPass(isRefused: boolean): void;
}

export class EntrySync {
  epoch: string | undefined;
  /** The next sync makes a pass as after a login. */
  isAllStale = false;
  /** With the start "unread": the `firstSince` of the client whose positions this one has. */
  earlierSince: number | undefined;
  #context: Context;
  #list: Chats;
  #queue = new TaskQueue();
  #stale = new Set<Chat>();
  #needsPass = false;
  /** The chats that the last pass has named, and whose entries have not come yet. */
  #rest = new Set<Chat>();
  /** The last pass could not name all of them. */
  #hasUnnamed = false;
  /** The names that `loadMore` has not used yet. */
  #further: Name[] = [];
  /** The user has further chats than the list and `#further`. */
  #isCut = false;
  /** Undefined for the server's default. */
  #limit: number | undefined;
  /** The server reads several chats by name in one call. */
  #hasNames = false;
  /** The server's totals include chats that the back end hides. */
  #hasHidden = false;
  /** Unread messages that no chat shows yet: those of the named chats, and those after the list. */
  #unread = { named: 0, beyond: 0 };
  #recountTimer = new Timer();
  /** Chats that began after this unix second are new, and are delivered from their beginning. 0 before the first sync. */
  #since = 0;
  #ownFirstSince: number | undefined;
  /** Chats without an entry that are known to be older than this client. */
  #old = new WeakSet<Chat>();
  /** The number of the last sync before the login, and of the last pass that has found all chats with missed messages. */
  #loginAfterSync = Infinity;
  #lastPass = 0;

  constructor(context: Context, list: Chats) {
    this.#context = context;
    this.#list = list;
    this.#limit = context.options.chatCount && Math.min(context.options.chatCount, LIST_LIMIT_COUNT);
  }

  get isLoaded(): boolean {
    return this.#since > 0;
  }

  get since(): number {
    return this.#since;
  }

  /** With the start "unread": a chat that began after this unix second and has no position has delivered nothing. */
  get firstSince(): number | undefined {
    return this.#startsUnread ? (this.earlierSince ?? this.#ownFirstSince) : undefined;
  }

  get hasMore(): boolean {
    return this.#isCut || this.#further.length > 0;
  }

  /** The unread messages of the chats whose entries the client lacks, without muted ones. */
  get unreadOutside(): number {
    const { named, beyond } = this.#unread;
    return this.#hasHidden ? 0 : Math.max(beyond + (this.#rest.size + this.#further.length > 0 ? named : 0), 0);
  }

  get #isPartial(): boolean {
    return this.hasMore || this.#hasUnnamed || Boolean(this.#context.options.unreadOnly);
  }

  get #startsUnread(): boolean {
    return this.#context.options.start === "unread";
  }

  /** Whether the server may have an entry of the chat that no pass has brought. */
  lacksEntry(chat: Chat): boolean {
    return this.#rest.has(chat) || (this.#isPartial && !chat.entry.tag);
  }

  /** Whether a chat without a position has no earlier messages to deliver than those that the server pushes. */
  hasMissedNothing(chat: Chat): boolean {
    return this.#lastPass > this.#loginAfterSync && !this.#rest.has(chat);
  }

  onLogin(): void {
    // Without an earlier list, a client that starts now has nothing to catch up on.
    this.#loginAfterSync = this.isLoaded || this.#startsUnread ? this.#context.background.syncsCount : -1;
  }

  stop(): void {
    this.#loginAfterSync = Infinity;
    this.#recountTimer.stop();
  }

  clear(): void {
    this.#since = 0;
    this.#takeRest({}, false);
  }

  /** Takes what the storage has besides the chats. */
  restore(epoch: string | undefined, unreadOutside: number): void {
    this.epoch = epoch;
    this.#unread.beyond = unreadOutside;
  }

  markStale(chat: Chat): void {
    this.#stale.add(chat);
  }

  /** For a change that may concern any chat. */
  schedulePass(): void {
    this.#needsPass = true;
    this.#context.background.syncSoon();
  }

  /** Reads the entries that are stale. After a pass, `readRest` has to follow. */
  sync: () => Promise<void> = coalesce(async () => {
    const stale = new Set(this.#stale);
    const isComplete = this.isAllStale;
    const namesLimit = !this.isLoaded ? 0 : this.#hasNames ? Infinity : SINGLE_SYNCS_LIMIT_COUNT;
    const isPass = isComplete || this.#needsPass || stale.size > namesLimit;
    this.#stale.clear();
    this.isAllStale = this.#needsPass = false;
    try {
      await this.#readByName(isPass ? await this.#pass(stale, isComplete) : [...stale], isComplete);
    } catch (error) {
      this.isAllStale ||= isComplete;
      this.#needsPass ||= isPass;
      for (const chat of stale) {
        this.#stale.add(chat);
      }
      throw error;
    }
    if (isPass && !isComplete) {
      this.#context.background.syncSoon();
    }
  }, this.#queue);

  /** The first page is short, in case the network is slow. If it is not, the rest of a full page follows at once. */
  async fillFirstPage(): Promise<void> {
    if (this.#context.calls.pageSize.bytes === undefined) {
      const lackingCount = Math.max(PAGE_COUNT - this.#list.all.filter((chat) => chat.entry.tag).length, 0);
      await this.#queue.run(() => this.#readNamed([...this.#rest].slice(0, lackingCount), true));
    }
  }

  /** Reads the later pages of the list. Stale chats get their turn between them. */
  async readRest(): Promise<void> {
    while (this.#rest.size > 0 || this.#hasUnnamed) {
      this.#needsPass ||= this.#rest.size === 0;
      await (this.#rest.size > 0 ? this.#queue.run(() => this.#readNamed([...this.#rest], false)) : this.sync());
    }
  }

  /** Makes the list longer by a page. The first call gets the names for all later ones. */
  async loadMore(): Promise<void> {
    await this.readRest();
    await this.#queue.run(async () => {
      const countEntries = () => this.#list.all.filter((chat) => chat.entry.tag).length;
      if (this.#further.length > 0) {
        this.#addRest(this.#further.splice(0, PAGE_COUNT), true);
      } else if (this.#isCut && countEntries() >= LIST_LIMIT_COUNT) {
        throw new BackendError(TOO_MANY_CHATS, 400, "limit_reached");
      } else if (this.#isCut) {
        await this.#readByName(await this.#pass(new Set(), false, true), false);
      } else {
        return;
      }
      this.#limit = Math.min(countEntries() + this.#rest.size, LIST_LIMIT_COUNT);
    });
    await this.readRest();
  }

  // -- a pass

  /** Compares the whole list. Returns the chats that are stale or open, and whose entries it has not brought. */
  async #pass(stale: Set<Chat>, isComplete: boolean, isExtending = false): Promise<Chat[]> {
    const { options, connection, emit } = this.#context;
    const list = this.#list;
    const syncNumber = ++this.#context.background.syncsCount;
    const isFirst = !this.isLoaded;
    const positions = readPositions(list.all);
    const timestamps = () => list.all.flatMap((chat) => chat.entry.server?.timestamp ?? []);
    const oldUntil = isFirst ? Infinity : isExtending ? Math.min(...timestamps()) : 0;
    const unread = options.unreadOnly ? "only" : this.#startsUnread ? "all" : undefined;
    // Entries without a tag are gone unless they come again.
    const untagged = new Set(list.all.filter((chat) => chat.entry.tag === ""));
    let page: (SyncAnswer & Gaps) | undefined;
    do {
      page = await this.#readPage(list.all, { limit: isExtending ? LIST_LIMIT_COUNT : this.#limit, unread });
      this.#onEpoch(page);
      for (const chat of this.#applyEntries(page, positions, oldUntil)) {
        untagged.delete(chat);
      }
    } while (page?.more && !page.rest);
    this.#hasNames = Boolean(page?.rest);
    this.#takeRest(page ?? {}, isExtending);
    this.#since = Math.max(this.#since, page ? 1 : connection.now, ...timestamps().map((each) => each - CLOCK_SKEW_S));
    this.#ownFirstSince ??= this.#since;
    if (page && !page.more) {
      this.#dropGone(page, untagged, syncNumber);
      const hasUnreadBeyond = this.#startsUnread && Boolean(page.unread_beyond);
      if (hasUnreadBeyond) {
        emit("error", new Error(`${TOO_MANY_CHATS}, so older unread ones are left out`));
      }
      if (!page.lacksEnd && !hasUnreadBeyond && (this.#hasNames || !this.#startsUnread)) {
        this.#lastPass = syncNumber;
      }
    }
    const shownUnread = list.all.reduce((sum, chat) => sum + (chat.entry.server ? countUnread(chat) : 0), 0);
    this.#unread.named = page?.unread === undefined ? 0 : page.unread - this.#unread.beyond - shownUnread;
    const isWanted = (chat: Chat) => (chat.isOpen || stale.has(chat)) && this.lacksEntry(chat);
    const isSynced = (chat: Chat) => !this.#hasUnnamed && !this.#rest.has(chat) && !isWanted(chat);
    const wanted = list.all.filter(isWanted);
    this.#onSynced(list.all.filter(isSynced), syncNumber, isComplete);
    list.onPass(!page);
    return wanted;
  }

  /** Takes what a pass says about the chats that are not in its page. */
  #takeRest(page: Partial<SyncAnswer>, isExtending: boolean): void {
    const { rest = [], more = false } = page;
    const isFurther = ([id, type]: Name) => isExtending && !this.#list.find(id, type)?.entry.tag;
    this.#rest.clear();
    this.#addRest(
      rest.filter((name) => !isFurther(name)),
      !this.isLoaded,
    );
    this.#further = rest.filter(isFurther);
    this.#hasUnnamed = more && !isExtending;
    this.#isCut = Boolean(page.beyond) || (more && isExtending);
    this.#unread.beyond = page.unread_beyond ?? 0;
    this.#recountTimer.stop();
  }

  /** Old chats get their positions at once, so that no message falls between the pass and their entries. */
  #addRest(names: Name[], isOld: boolean): void {
    for (const [id, type, lastSeq] of names) {
      const chat = this.#list.chat(id, type);
      this.#rest.add(chat);
      if (isOld && this.#startsUnread) {
        this.#old.add(chat);
      } else if (isOld) {
        chat.onLastSeq(lastSeq);
        chat.store.start(lastSeq);
        chat.store.deliver();
      }
    }
  }

  #dropGone(page: SyncAnswer, untagged: Set<Chat>, syncNumber: number): void {
    const gone = new Set<string | undefined>(page.gone);
    const displaced = new Set<string | undefined>(page.displaced);
    for (const chat of this.#list.all) {
      const { entry } = chat;
      if (this.#rest.has(chat) || !(untagged.has(chat) || gone.has(entry.tag))) {
        continue;
      }
      if (!chat.isOpen || !this.#isPartial) {
        chat.onMissing(syncNumber, displaced.has(entry.tag));
      } else if (displaced.has(entry.tag)) {
        // An open chat keeps its entry outside the list.
        this.#unread.beyond -= countUnread(chat);
      } else {
        entry.tag = "";
        this.#recountLater();
      }
    }
  }

  #recountLater(): void {
    if (this.unreadOutside > 0) {
      this.#recountTimer.start(RECOUNT_MS, () => this.schedulePass());
    }
  }

  // -- by name

  async #readByName(chats: Chat[], isComplete: boolean): Promise<void> {
    for (let waiting = chats; waiting.length > 0; ) {
      const done = await this.#readNamed(waiting, isComplete);
      waiting = waiting.filter((chat) => !done.has(chat));
    }
  }

  /** Reads the entries of the first of these chats in one call. Returns those that are done. */
  async #readNamed(waiting: Chat[], isComplete: boolean): Promise<Set<Chat>> {
    const list = this.#list;
    let charsCount = 0;
    const pageCount = Math.min((this.#context.calls.pageSize.bytes ?? Infinity) / ENTRY_BYTES, PAGE_COUNT);
    const chats = waiting.slice(0, this.#hasNames ? pageCount : 1).filter((chat, index) => {
      charsCount += chat.id.length;
      return index === 0 || charsCount < PAGE_LIMIT_CHARS;
    });
    const done = new Set(chats);
    if (chats.length === 0) {
      return done;
    }
    const syncNumber = ++this.#context.background.syncsCount;
    const positions = readPositions(chats);
    const names = chats.map((chat) => chat.fields);
    const page = await this.#readPage(chats, names.length > 1 ? { chats: names } : { ...names[0] });
    if (page && !page.rest && names.length > 1) {
      // A node of version 0.5 has ignored the names.
      this.#hasNames = false;
      return new Set();
    }
    if (this.#onEpoch(page)) {
      void list.refresh();
    }
    for (const [id, type] of page?.rest ?? []) {
      done.delete(list.chat(id, type));
    }
    const outside = [...done].filter((chat) => this.lacksEntry(chat)).map((each) => [each, countUnread(each)] as const);
    const gone = new Set<string | undefined>(page && [...page.gone, ""]);
    this.#applyEntries(page, positions, 0);
    for (const chat of done) {
      if (gone.has(chat.entry.tag)) {
        chat.onMissing(syncNumber);
      }
    }
    for (const [chat, unreadBefore] of outside) {
      const isNamed = this.#rest.delete(chat);
      if (!isNamed) {
        // Another device may have read or muted the chat, which its entry does not show.
        this.#recountLater();
      }
      this.#unread[isNamed || this.#further.length > 0 ? "named" : "beyond"] -= countUnread(chat) - unreadBefore;
    }
    this.#onSynced([...done], syncNumber, isComplete);
    return done;
  }

  // -- answers

  /** Returns nothing if the call is refused: then the chats still deliver what the server pushes. */
  async #readPage(chats: Chat[], fields: Bodies["sync"]): Promise<SyncAnswer | undefined> {
    const { background, options } = this.#context;
    const tagged = chats.filter((chat) => chat.entry.tag);
    try {
      const have = tagged.map((chat) => chat.entry.tag).join("");
      return await background.read("sync", { have, rest: true, preview_bytes: options.previewBytes, ...fields }, true);
    } catch (error) {
      if (tagged.length > OLD_TAGS_LIMIT_COUNT && hasStatus(error, 400, 413)) {
        for (const chat of tagged) {
          chat.entry.tag = "";
        }
        throw new Error(`${error.message}; the client reads the list anew`);
      }
      if (!isRefusal(error)) {
        throw error;
      }
      background.retry(error);
      return undefined;
    }
  }

  /** Drops all messages if a backup was restored. Returns whether it was. */
  #onEpoch(page: SyncAnswer | undefined): boolean {
    const epoch = page ? page.epoch : this.epoch;
    const isRestored = this.epoch !== undefined && epoch !== undefined && epoch !== this.epoch;
    this.epoch = epoch;
    if (isRestored) {
      for (const chat of this.#list.all) {
        chat.reader.reset();
      }
    }
    return isRestored;
  }

  /** positions: from before the call. oldUntil: chats up to this unix second are older than this client. */
  #applyEntries(page: SyncAnswer | undefined, positions: Map<Chat, number>, oldUntil: number): Chat[] {
    // hidden: the rules of the back end refuse the chat.
    return (page?.chats ?? []).map((entry: Entry & { hidden?: boolean }) => {
      const chat = this.#list.chat(entry.channel_id, entry.channel_type);
      if (entry.hidden) {
        this.#hasHidden = true;
        chat.onGone();
      } else {
        // The seqs of a channel fall back when a backup is restored.
        if (entry.last_seq < (positions.get(chat) ?? 0)) {
          chat.entry.clear();
          chat.reader.reset(entry.last_seq);
        }
        // A mute may apply everywhere, and then the server sends hints for only some chats.
        if (chat.entry.server && chat.entry.server.muted_until !== entry.muted_until) {
          this.schedulePass();
        }
        chat.onEntry(entry, this.#findStart(chat, entry, oldUntil));
      }
      chat.entry.tag = entry.tag;
      return chat;
    });
  }

  /** Returns the seq after which a chat without a position delivers its messages. */
  #findStart(chat: Chat, { begin_seq, first_seq, last_seq, read_seq, timestamp }: Entry, oldUntil: number): number {
    const readSeq = Math.min(read_seq, last_seq);
    // An earlier client's answer may have moved the read position past questions that it had not handled yet.
    const since = this.earlierSince ?? this.#since;
    if (timestamp < since || (!this.earlierSince && (timestamp <= oldUntil || this.#old.has(chat)))) {
      return this.#startsUnread ? readSeq : last_seq;
    }
    const beginSeq = Math.min(Math.max(begin_seq, first_seq - 1), last_seq);
    // The list has a limit, so an old chat returns to it with a new message.
    if (readSeq > beginSeq && chat.store.position === undefined) {
      chat.reader.skipIfOld(since, readSeq);
    }
    return beginSeq;
  }

  #onSynced(chats: Chat[], syncNumber: number, isComplete: boolean): void {
    for (const chat of chats) {
      chat.onSynced(syncNumber, isComplete);
      // After a complete sync, the commands come first.
      if (!isComplete) {
        void chat.reader.sync();
      }
    }
    this.#list.render();
  }
}

/** What a chat adds to the client's `unread`. */
export function countUnread(chat: Chat): number {
  return chat.isListed && !chat.isMuted ? chat.unread : 0;
}

function readPositions(chats: Chat[]): Map<Chat, number> {
  return new Map(chats.map((chat) => [chat, chat.store.position ?? 0]));
}
