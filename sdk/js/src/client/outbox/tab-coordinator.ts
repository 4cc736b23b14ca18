/** Makes one outbox of those of all tabs and starts of a user. "Tabs" in docs/design/js-client.md has the protocol. */

import { giveUp } from "../errors.js";
import type { PickedFile } from "../picked-file.js";
import { dropOldest, Timer } from "../util.js";
import { type Action, COVER, type Failure, findSubject } from "./action.js";
import { type ActionRegistry, fromFailure, type OutboxContext, type Outcome } from "./action-registry.js";
import { Item, type MessageItem } from "./item.js";
import { findOriginalPart } from "./outbox-storage.js";

/** The time for an answer. Up to half of it is added at random, so that two tabs rarely take over together. */
const ANSWER_MS = 1_000;
/** A tab that has taken an action without telling this one cannot answer either, so it gets more time. */
const UNREACHABLE_MS = 15_000;
/** A tab that wakes up may find an action gone before it gets the message that says why. Shorter than ANSWER_MS. */
const EXPLANATION_MS = 500;
/** Messages wait while the stored actions load, so a storage that always hangs must not be asked at every login. */
const LOAD_ATTEMPTS_COUNT = 3;
const LOAD_RETRY_MS = 1_000;
const OVERTAKEN_LIMIT_COUNT = 10_000;

export class TabCoordinator {
  /** The actions of earlier starts are loading, and new ones must not overtake them. */
  isRestoring = false;
  #context: OutboxContext;
  #items: ActionRegistry;
  #timer = new Timer();
  #loadTimer = new Timer();
  /** The actions about which no tab has answered, with the tab that each had at the question. */
  #unanswered = new Map<string, string>();
  #startsCount = 0;
  #failedLoadsCount = 0;
  /** What the user has done since a load has failed, by `#findOrderKey`. Stored actions of that kind come too late. */
  #overtaken = new Set<string>();
  /** The ids of the actions that other tabs have ended while `restore` reads the storage, whose answer may still have them. */
  #endedWhileRestoring = new Set<string>();

  constructor(context: OutboxContext, items: ActionRegistry) {
    this.#context = context;
    this.#items = items;
    const { storage, tabs } = context;
    tabs.on<{ action: Action }>("saved", ({ action }) => items.saved && storage.isShared && this.#adopt(action, true));
    tabs.on<Outcome & { id: string; failure?: Failure }>("ended", ({ id, sent, payloadCrc32, isNeedless, failure }) => {
      this.#onEnded(id, { sent, payloadCrc32, isNeedless, error: failure && fromFailure(failure) });
    });
    tabs.on<{ id: string }>("file", ({ id }) => void this.loadFile(items.find(id)));
    tabs.on<{ isLoggedIn: boolean }>("asked", ({ tab, isLoggedIn }) => this.#onAsked(tab, isLoggedIn));
    tabs.on<{ ids: string[] }>("answered", ({ ids }) => {
      for (const id of ids) {
        this.#unanswered.delete(id);
      }
    });
  }

  /** Loads what the storage has for the user, and saves what was done before the user was known. */
  async restore(): Promise<void> {
    const items = this.#items;
    if (!items.saved) {
      return;
    }
    const start = ++this.#startsCount;
    this.#loadTimer.stop();
    this.isRestoring = true;
    this.#endedWhileRestoring.clear();
    for (const item of items.all.filter((each) => !each.saving)) {
      items.save(item);
      void this.saveFile(item);
    }
    const { storage } = this.#context;
    const { failuresCount } = storage;
    const actions = await items.saved.loadAll();
    if (start !== this.#startsCount) {
      return;
    }
    this.#failedLoadsCount = storage.failuresCount > failuresCount ? this.#failedLoadsCount + 1 : 0;
    for (const action of actions.filter(({ id }) => !this.#endedWhileRestoring.has(id))) {
      const item = items.find(action.id);
      // An item that is under way has a newer state than the storage had.
      if (!item || item.error) {
        this.#adopt(action, false);
      }
      const loaded = !item && items.find(action.id);
      if (loaded && !loaded.error && !loaded.found && this.#overtaken.has(this.#findOrderKey(action))) {
        items.fail(
          loaded,
          giveUp(
            "lost",
            "this action was skipped because a later action was sent first while the client's storage was failing",
          ),
        );
      }
    }
    if (!this.#mayLoadAgain) {
      this.#overtaken.clear();
    }
    // A load can run out of time on a busy device, and while the server is down, no login would repeat it.
    if (this.#failedLoadsCount === 1 && !this.#context.connection.isLoggedIn) {
      this.#loadTimer.start(LOAD_RETRY_MS, () => void this.restore());
    }
    this.isRestoring = false;
    items.advanceAll();
    await items.saved.removeUnusedFiles();
  }

  get #mayLoadAgain(): boolean {
    return this.#failedLoadsCount > 0 && this.#failedLoadsCount < LOAD_ATTEMPTS_COUNT;
  }

  /** Loads the stored actions again if the storage has failed the last time. */
  onLogin(): void {
    if (!this.isRestoring && this.#mayLoadAgain) {
      void this.restore();
    }
  }

  /** Notes that an action goes out, possibly ahead of stored ones that could not be read. */
  onAttempt({ action }: Item): void {
    if (this.#mayLoadAgain) {
      this.#overtaken.add(this.#findOrderKey(action));
      dropOldest(this.#overtaken, OVERTAKEN_LIMIT_COUNT);
    }
  }

  /** Actions with the same key must keep their order: a chat's messages, or its changes of one subject. */
  #findOrderKey(action: Action): string {
    return `${this.#items.findQueue(action).key} ${action.name === "send" ? "send" : findSubject(action)}`;
  }

  stop(): void {
    this.#startsCount++;
    this.isRestoring = false;
    this.#timer.stop();
    this.#loadTimer.stop();
  }

  async saveFile(item: Item): Promise<void> {
    const { saved } = this.#items;
    const { original, cover, action } = item;
    const file = original ?? item.file;
    if (!saved || !file || "uri" in file) {
      return;
    }
    item.hasUnsavedFile = true;
    const [isSaved] = await Promise.all([
      saved.saveFile(action.id, original ? findOriginalPart(action) : "file", file),
      cover && saved.saveFile(action.id, "cover", cover),
    ]);
    if (file === (item.original ?? item.file)) {
      item.hasUnsavedFile = !isSaved;
    }
    this.#context.tabs.post("file", { id: action.id });
  }

  /** Returns the file to prepare. This tab has only its own result if another one has taken over just before that was stored. */
  async loadOriginal({ original, file, action }: MessageItem): Promise<File | PickedFile | undefined> {
    return (
      original ?? file ?? (action.file && this.#items.saved?.loadFile(action.id, findOriginalPart(action), action.file))
    );
  }

  /** Gives the item its file and cover from the storage, unless it has them or they are still to be prepared. */
  async loadFile(item: Item | undefined): Promise<void> {
    const described = item?.isMessage() && !item.file && !item.needsPreparation && item.action.file;
    if (!described) {
      return;
    }
    const { saved } = this.#items;
    const { id, preparation } = item.action;
    const file = "uri" in described ? described : await saved?.loadFile(id, "file", described);
    const cover = file && preparation && (await saved?.loadFile(id, "cover", COVER));
    if (file && !item.file && item.needsUpload && this.#items.has(item)) {
      item.setFile(file, cover);
      this.#items.show(item);
    }
  }

  /** Returns the stored state of an action: null if it is gone, and undefined if the storage cannot tell. */
  async read(item: Item): Promise<Action | null | undefined> {
    return (await item.saving) ? this.#items.saved?.load(item.action.id) : undefined;
  }

  /** Handles an action that the storage no longer has, or that another tab has taken without this one learning of it. */
  onLost(item: Item, stored: Action | null): void {
    if (stored) {
      item.notBeforeMs = Date.now() + UNREACHABLE_MS;
      this.#adopt(stored, false);
    } else if (item.found) {
      this.#items.endHere(item, { sent: item.found });
    } else {
      // The browser may have evicted it, so it must not vanish. The user may have discarded it, so it must not be sent.
      const { saving } = item;
      item.delay(EXPLANATION_MS, () => {
        const error = giveUp("lost", "another tab has sent or discarded it, or the storage has lost it");
        if (item.saving === saving) {
          this.#items.failLost(item, error);
        } else {
          // This tab has changed and stored the action since, so the next start would send it.
          this.#items.fail(item, error);
        }
      });
    }
  }

  /** Takes the state of an action from the storage or from another tab. */
  #adopt(action: Action, isAnnounced: boolean, saving = Promise.resolve(true)): void {
    const items = this.#items;
    const known = items.find(action.id);
    const chat = items.findChat(action.channelId, action.channelType);
    if (!chat && action.name !== "send") {
      return;
    }
    const item = known ?? new Item(action, chat, { isOfOtherTab: isAnnounced });
    item.adopt(action);
    item.saving = saving;
    const found = action.name === "send" && chat?.findOwn(action.clientMsgNo);
    if (found) {
      item.onFound(found);
    }
    if (!action.failure && !known && !this.#context.tabs.mayHaveOthers) {
      action.tab = this.#context.tabs.id;
      items.save(item);
    }
    items.put(item);
    const original = action.name === "send" && action.quotedNo && chat?.findOwn(action.quotedNo);
    if (original && item.isMessage() && items.isMine(item)) {
      // The original has already ended. An earlier page may have sent the completed reply, and a repeat must equal it.
      items.completeQuote(item, original, false);
    }
    const obstacle = item.findObstacle(this.#context.connection);
    if (item.found && (action.failure || items.isMine(item))) {
      items.end(item, { sent: item.found });
    } else if (action.failure) {
      items.failHere(item, fromFailure(action.failure));
    } else if (items.isMine(item) && obstacle) {
      items.fail(item, obstacle);
    } else {
      items.advance(item);
      this.#ask();
    }
    void this.loadFile(item);
  }

  #onEnded(id: string, outcome: Outcome): void {
    if (this.isRestoring) {
      this.#endedWhileRestoring.add(id);
    }
    const item = this.#items.find(id);
    if (item) {
      // This tab may have written the action again meanwhile.
      this.#items.saved?.remove(item.action);
      this.#items.endHere(item, outcome);
    }
  }

  /** Asks again and again, for as long as actions of other tabs wait. */
  #ask(): void {
    const { tabs, connection } = this.#context;
    const others = this.#timer.isRunning ? [] : this.#items.all.filter((item) => this.#isOfOther(item));
    if (others.length === 0 || connection.state === "stopped") {
      return;
    }
    this.#unanswered = new Map(others.map(({ action }) => [action.id, action.tab]));
    tabs.post("asked", { isLoggedIn: connection.isLoggedIn });
    this.#timer.start(ANSWER_MS * (1 + Math.random() / 2), () => {
      for (const [id, tab] of this.#unanswered) {
        void this.#takeOver(id, tab);
      }
      this.#ask();
    });
  }

  #isOfOther(item: Item): boolean {
    return !item.error && !this.#items.isMine(item);
  }

  /** A tab without a connection hands its actions to one that has a connection and the same storage. */
  #onAsked(tab: string, isLoggedIn: boolean): void {
    const { storage, tabs, connection } = this.#context;
    const own = this.#items.all.filter((item) => this.#items.isMine(item) && item.saving && !item.error);
    if (own.length > 0) {
      tabs.post("answered", { ids: own.map((item) => item.action.id) });
    }
    for (const item of storage.isShared && isLoggedIn && !connection.isLoggedIn ? own : []) {
      void this.#handOver(item, tab);
    }
  }

  async #handOver(item: Item, tab: string): Promise<void> {
    const stored = await this.read(item);
    const isIdle = this.#items.has(item) && !item.error && !item.attempt && !item.hasUnsavedFile;
    if (isIdle && stored?.tab === this.#context.tabs.id && this.#items.isMine(item)) {
      this.#assign({ ...item.action, tab });
    }
  }

  async #takeOver(id: string, silentTab: string): Promise<void> {
    const item = this.#items.find(id);
    const stored = item && (await this.read(item));
    if (!item || !this.#items.has(item) || !this.#isOfOther(item) || item.action.tab !== silentTab) {
      return;
    }
    if (stored === null || stored?.failure || (stored && stored.tab !== silentTab)) {
      this.onLost(item, stored);
    } else if (Date.now() >= item.notBeforeMs) {
      this.#assign({ ...(stored ?? item.action), tab: this.#context.tabs.id });
    }
  }

  /** Names another tab as the sender. */
  #assign(action: Action): void {
    const item = this.#items.find(action.id) as Item;
    item.action = action;
    this.#items.save(item);
    this.#adopt(action, false, item.saving);
  }
}
