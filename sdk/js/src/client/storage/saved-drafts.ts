/**
 * The texts that a user has begun in the message fields of the elements.
 *
 * The elements load and save them. The client removes them, because a page without elements may log the user out or
 * delete a chat. Each draft has a key of its own, so tabs overwrite each other's only in the same chat.
 */

import { toJsonWithoutKeys } from "../../key-stripping.js";
import type { RawContent } from "../content.js";
import { tryOptional } from "../platform/failures.js";
import { SafeStorage } from "../platform/safe-storage.js";
import type { ClientStorage, OutboxStorage } from "./storage.js";

const PREFIX = "wukong-draft:";
/** Of one user. The draft that was changed longest ago is removed. */
const DRAFTS_LIMIT_COUNT = 100;
/** A longer text is not saved, because each keystroke writes all of it. */
const TEXT_LIMIT_CHARS = 50_000;

/** The fields of a text message that a draft has. */
export interface DraftContent extends RawContent {
  content: string;
}

interface Saved extends DraftContent {
  savedAtMs: number;
  /** The chat has been in the user's list. Only then does its absence mean that the user has deleted or left it. */
  wasListed: boolean;
}

/** What a draft needs of its chat. */
export interface DraftChat {
  readonly id: string;
  readonly type: number;
  /** The chat that has the entry. A thread's draft ends with it. */
  readonly home: { readonly entry: { readonly server: object | undefined } };
  readonly error: Error | undefined;
  readonly isDisbanded: boolean;
}

interface Owner {
  readonly uid: string;
  readonly state: string;
}

interface DraftsListener {
  /** The drafts can be loaded from now on. */
  onAvailable(): void;
  /** The chat was deleted or has become inaccessible. */
  onDropped(chat: DraftChat): void;
}

export class SavedDrafts {
  #listener: DraftsListener | undefined;
  #storage: SafeStorage;
  #owner: Owner;
  /** By key, the drafts that this tab has read or written. The one that was changed last is at the end. */
  #known = new Map<string, { wasListed: boolean }>();
  /** Resolves when the stored drafts are known, and an erasure has ended. */
  #ready: Promise<unknown> = Promise.resolve();
  #erasuresCount = 0;
  /** False from a failure until a write succeeds, or a full storage would cause an error at each keystroke. */
  #reportsFailure = true;

  constructor(storage: ClientStorage | OutboxStorage | undefined, owner: Owner, onError: (error: Error) => void) {
    this.#owner = owner;
    this.#storage = new SafeStorage(storage, (error) => {
      if (this.#reportsFailure) {
        this.#reportsFailure = false;
        onError(error);
      }
    });
  }

  /** Whether the client runs, and knows its user. */
  get isAvailable(): boolean {
    return this.#owner.uid !== "" && this.#owner.state !== "stopped";
  }

  /** Sets the listener. All elements of a client share one. */
  listen(listener: DraftsListener): void {
    this.#listener = listener;
  }

  /** Call it when the user is known, and at each later start. */
  start(): void {
    this.#ready = this.#readAll();
    this.#listener?.onAvailable();
  }

  /** Reads a chat's draft from the storage, where another tab may have changed it since the start. */
  async load(chat: DraftChat): Promise<DraftContent | undefined> {
    const key = this.#toKey(chat);
    const erasuresCount = this.#erasuresCount;
    await this.#ready;
    const saved = parse(await this.#storage.get(key));
    if (!saved || erasuresCount !== this.#erasuresCount) {
      return undefined;
    }
    this.#known.set(key, this.#known.get(key) ?? { wasListed: saved.wasListed || Boolean(chat.home.entry.server) });
    return saved;
  }

  /** Writes at once, because the page may be left after any keystroke. A blank text removes the draft. */
  save(chat: DraftChat, draft: DraftContent): void {
    const key = this.#toKey(chat);
    if (!draft.content.trim() || chat.error || chat.isDisbanded) {
      void this.#remove(key);
      return;
    }
    const wasListed = Boolean(chat.home.entry.server || this.#known.get(key)?.wasListed);
    this.#remember(key, wasListed);
    if (draft.content.length > TEXT_LIMIT_CHARS) {
      void this.#storage.remove(key);
      return;
    }
    const saved: Saved = { ...draft, savedAtMs: Date.now(), wasListed };
    void this.#storage.set(key, toJsonWithoutKeys(saved)).then((isWritten) => {
      this.#reportsFailure ||= isWritten;
    });
  }

  /** Call it when the page may end. */
  flush(): void {
    this.#storage.flush();
  }

  /** Removes the draft of a chat that was deleted or has become inaccessible, also from its message field. */
  drop(chat: DraftChat): void {
    void this.#remove(this.#toKey(chat));
    this.#listener?.onDropped(chat);
  }

  /** Drops the drafts of the chats that have ended. isCovered: whether the sync would have brought a chat's entry. */
  async onSynced<Chat extends DraftChat>(
    list: { peek(id: string, type: number): Chat },
    isCovered: (chat: Chat["home"]) => boolean,
  ): Promise<void> {
    await this.#ready;
    for (const [key, draft] of this.#known) {
      const chat = tryOptional(() => {
        const [, id, type] = JSON.parse(key.slice(PREFIX.length));
        return list.peek(id, type);
      });
      if (chat?.home.entry.server && !chat.isDisbanded) {
        draft.wasListed = true;
      } else if (chat && (chat.isDisbanded || (draft.wasListed && isCovered(chat.home)))) {
        this.drop(chat);
      }
    }
  }

  /** Removes the user's drafts from the storage. Before the first login through a back end, any may be the user's. */
  async erase(): Promise<void> {
    this.#erasuresCount++;
    // The page may be gone before the storage has listed its keys.
    const removals = [...this.#known.keys()].map((key) => this.#remove(key));
    this.#ready = Promise.all([...removals, this.#storage.removeAll(this.#owner.uid ? this.#userPrefix : PREFIX)]);
    await this.#ready;
  }

  async #readAll(): Promise<void> {
    const erasuresCount = this.#erasuresCount;
    await this.#ready;
    // The outbox reads its keys now too, and reports a broken storage.
    this.#reportsFailure = false;
    const texts = await this.#storage.getAll(this.#userPrefix);
    this.#reportsFailure = true;
    if (erasuresCount !== this.#erasuresCount) {
      return;
    }
    this.#known.clear();
    const drafts = [...texts].map(([key, text]) => ({ key, saved: parse(text) }));
    for (const { key, saved } of drafts.sort((a, b) => (a.saved?.savedAtMs ?? 0) - (b.saved?.savedAtMs ?? 0))) {
      this.#remember(key, Boolean(saved?.wasListed));
    }
  }

  #remember(key: string, wasListed: boolean): void {
    this.#known.delete(key);
    this.#known.set(key, { wasListed });
    for (const oldest of [...this.#known.keys()].slice(0, -DRAFTS_LIMIT_COUNT)) {
      void this.#remove(oldest);
    }
  }

  #remove(key: string): Promise<unknown> {
    this.#known.delete(key);
    return this.#storage.remove(key);
  }

  get #userPrefix(): string {
    return `${PREFIX}[${JSON.stringify(this.#owner.uid)},`;
  }

  #toKey({ id, type }: DraftChat): string {
    return `${PREFIX}${JSON.stringify([this.#owner.uid, id, type])}`;
  }
}

/** Returns nothing for a missing or damaged value. */
function parse(text: string | null | undefined): Saved | undefined {
  const saved = tryOptional(() => JSON.parse(text ?? "null"));
  return typeof saved?.content === "string" && typeof saved.savedAtMs === "number" ? saved : undefined;
}
