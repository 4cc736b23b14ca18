/** Cache of the names and avatars that the app provides. It requests them in batches. */
import { PERSON } from "./channel.js";
import { toError } from "./errors.js";
import type { Emit, State } from "./events.js";
import { type Batch, ProfileRetries } from "./profile-retries.js";
import { APP_TIMEOUT_MS, Backoff, dropOldest, runSoon, Timer, withTimeLimit } from "./util.js";

const BATCH_LIMIT_COUNT = 100;
/** Beyond this, the cache drops old profiles. If none is old, it takes only the ids that the server has named. */
const CACHE_LIMIT_COUNT = 10_000;
const CONFIRMED_LIMIT_COUNT = 50_000;
const KEY_LIMIT_CHARS = 1_024;
const LIFETIME_MS = 600_000;
/** After a failure without a connection, `get` requests a profile again no sooner than this. */
const RETRY_MS = 10_000;
const RETRY_MAX_MS = 60_000;

export interface Profile {
  readonly name: string;
  /** The address of a picture. */
  readonly avatar?: string | undefined;
}

type ProfilesById = Readonly<Record<string, Profile | undefined>>;

/** Returns the profiles of up to 100 ids. They are uids if `channelType` is PERSON. Unknown ids may be left out. */
export type ProfileLoader = (ids: string[], channelType: number) => ProfilesById | Promise<ProfilesById>;

interface CachedProfile {
  id: string;
  type: number;
  profile: Profile;
  /** `get` requests the profile again after this time. */
  expiresAtMs: number;
  requestedAtMs?: number;
  /** Its repeats have failed before, so the next pause is longer. */
  wasGivenUp?: boolean;
}

/** @internal */
export class Profiles {
  #load: ProfileLoader | undefined;
  #emit: Emit;
  #onChange: () => void;
  #listUsers: (() => Set<string>) | undefined;
  /** The result of `#listUsers` during one drawing. */
  #users: Set<string> | undefined;
  /** The profile with the oldest request comes first. */
  #cache = new Map<string, CachedProfile>();
  /** By channel type, the profiles that the next batches request. */
  #wanted = new Map<number, CachedProfile[]>();
  /** The next login requests these again, in whole batches. */
  #failedOffline = new Set<CachedProfile>();
  #retries = new ProfileRetries<CachedProfile>((cached) => this.#isConfirmed(cached), giveUp);
  #isConnected = false;
  #retryTimer = new Timer();
  #backoff = new Backoff(RETRY_MAX_MS);

  /** listUsers: returns the uids that the server has named, unlike those that a member has written into a payload. */
  constructor(load: ProfileLoader | undefined, emit: Emit, onChange: () => void, listUsers?: () => Set<string>) {
    this.#load = load;
    this.#emit = emit;
    this.#onChange = onChange;
    this.#listUsers = listUsers;
  }

  /** Returns the cached profile, or one with the id as its name. Requests a missing or old one in the background. */
  get(id: string, type: number): Profile {
    const cached = this.#findOrAdd(id, type);
    if (cached && this.#load && id && cached.expiresAtMs < Date.now()) {
      this.#request(cached);
    }
    return cached?.profile ?? { name: id };
  }

  /** Returns the profile if the app has provided one, and requests nothing. */
  peek(id: string, type: number): Profile | undefined {
    const profile = this.#cache.get(`${type}:${id}`)?.profile;
    return profile?.name === id && !profile.avatar ? undefined : profile;
  }

  /** Shows a stored profile until the app has provided the present one. */
  preset(id: string, type: number, profile: Profile): void {
    const cached = this.#load && !this.peek(id, type) && this.#findOrAdd(id, type);
    if (cached) {
      cached.profile = profile;
    }
  }

  /** Failed requests are repeated while the client is connected, and at once after each login. */
  onState(state: State): void {
    this.#isConnected = state === "connected";
    this.#retryTimer.stop();
    if (this.#isConnected) {
      for (const cached of this.#failedOffline) {
        this.#request(cached);
      }
      this.#scheduleRetry(0);
    }
  }

  /** A profile stays for its lifetime. Otherwise a page with too many ids would request them again after each answer. */
  #findOrAdd(id: string, type: number): CachedProfile | undefined {
    const key = `${type}:${id}`;
    const known = this.#cache.get(key);
    if (known) {
      return known;
    }
    for (const [oldKey, { requestedAtMs = 0 }] of this.#cache) {
      if (this.#cache.size < CACHE_LIMIT_COUNT || Date.now() - requestedAtMs <= LIFETIME_MS) {
        break;
      }
      this.#cache.delete(oldKey);
    }
    const cached = { id, type, profile: { name: id }, expiresAtMs: 0 };
    const { size } = this.#cache;
    const isCheap = size < CACHE_LIMIT_COUNT && key.length <= KEY_LIMIT_CHARS;
    const hasRoom = isCheap || (size < CONFIRMED_LIMIT_COUNT && this.#isConfirmed(cached));
    return hasRoom ? this.#cache.set(key, cached).get(key) : undefined;
  }

  /** Only chats request the profiles of channels, so their ids are not made up. */
  #isConfirmed({ id, type }: CachedProfile): boolean {
    if (type !== PERSON || !this.#listUsers) {
      return true;
    }
    if (!this.#users) {
      this.#users = this.#listUsers();
      runSoon(() => {
        this.#users = undefined;
      });
    }
    return this.#users.has(id);
  }

  #request(cached: CachedProfile): void {
    const { id, type } = cached;
    this.#failedOffline.delete(cached);
    cached.requestedAtMs = Date.now();
    cached.expiresAtMs = Date.now() + LIFETIME_MS;
    if (this.#cache.delete(`${type}:${id}`)) {
      this.#cache.set(`${type}:${id}`, cached);
    }
    const wanted = this.#wanted.get(type) ?? [];
    this.#wanted.set(type, wanted);
    // One drawing of the page requests many profiles, so the batch waits for its end.
    if (wanted.push(cached) === 1) {
      setTimeout(() => {
        while (wanted.length > 0) {
          void this.#loadBatch({ items: wanted.splice(0, BATCH_LIMIT_COUNT), failuresCount: 0 });
        }
      }, 0);
    }
  }

  async #loadBatch(batch: Batch<CachedProfile>): Promise<void> {
    try {
      const ids = batch.items.map((each) => each.id);
      const { type } = batch.items[0] as CachedProfile;
      const answer = await withTimeLimit("the request for profiles", APP_TIMEOUT_MS, () => this.#load?.(ids, type));
      // A user may be named "constructor", so inherited properties must not count.
      const found = new Map(Object.entries(answer ?? {}));
      for (const cached of batch.items) {
        cached.profile = found.get(cached.id) ?? { name: cached.id };
      }
      if (batch.failuresCount > 0 || this.#retries.isEmpty) {
        // The back end works, so the other repeats need no long delay.
        this.#backoff.reset();
        this.#retryTimer.stop();
        this.#scheduleRetry();
      }
      this.#onChange();
    } catch (error) {
      this.#onFailure(batch);
      this.#emit("error", toError(error));
    }
  }

  #onFailure(batch: Batch<CachedProfile>): void {
    if (this.#isConnected) {
      this.#retries.add(batch);
      this.#scheduleRetry();
      return;
    }
    for (const cached of batch.items) {
      cached.expiresAtMs = Date.now() + RETRY_MS;
      this.#failedOffline.add(cached);
      dropOldest(this.#failedOffline, CACHE_LIMIT_COUNT);
    }
  }

  #scheduleRetry(delayMs?: number): void {
    if (this.#isConnected && !this.#retries.isEmpty && !this.#retryTimer.isRunning) {
      this.#retryTimer.start(delayMs ?? this.#backoff.nextDelayMs(), () => {
        for (const batch of this.#retries.takeRound()) {
          void this.#loadBatch(batch);
        }
      });
    }
  }
}

/** Leaves the next request to a drawing that still needs these profiles. */
function giveUp(profiles: CachedProfile[]): void {
  for (const cached of profiles) {
    cached.expiresAtMs = Date.now() + (cached.wasGivenUp ? LIFETIME_MS : RETRY_MAX_MS);
    cached.wasGivenUp = true;
  }
}
