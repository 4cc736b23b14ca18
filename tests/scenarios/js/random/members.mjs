/** The record of who was a member of which group at which time. */

const toKey = (uid, chat) => `${uid} ${chat}`;

/** In all answers, undefined means that the test cannot know. */
class Members {
  /** By user and group, each `{ fromMs, isMember }` in order. All users begin as members. */
  #changes = new Map();

  #add(key, fromMs, isMember) {
    this.#changes.set(key, [...(this.#changes.get(key) ?? []), { fromMs, isMember }]);
  }

  /** Makes a request that adds or removes a member. After a failed one, only the next request ends the doubt. */
  async change(uid, chat, isMember, request) {
    if (isMember !== undefined && isMember === this.isMemberAt(uid, chat, Infinity)) {
      return request();
    }
    this.#add(toKey(uid, chat), Date.now(), undefined);
    await request();
    this.#add(toKey(uid, chat), Date.now() + 1, isMember);
  }

  isMemberAt(uid, chat, timeMs) {
    const change = this.#changes.get(toKey(uid, chat))?.findLast(({ fromMs }) => fromMs <= timeMs);
    return change ? change.isMember : true;
  }

  mayHaveLeftSince(uid, chat, timeMs) {
    return this.#changes.get(toKey(uid, chat))?.some(({ fromMs, isMember }) => fromMs > timeMs && !isMember) ?? false;
  }

  /** Returns the present members, for `restore`. */
  copy() {
    return new Map([...this.#changes].map(([key, changes]) => [key, changes.at(-1).isMember]));
  }

  /** Without a copy, all users are members again. */
  restore(copy = new Map()) {
    for (const key of this.#changes.keys()) {
      this.#add(key, Date.now() + 1, copy.has(key) ? copy.get(key) : true);
    }
  }
}

export const members = new Members();
