/** The answers that bots still owe in a chat. The server repeats the state of each, and stores none. */

/** Three repetitions. A state then ends by itself, because its node or the connection may have failed. */
const LIFETIME_MS = 6_000;
const ANSWERS_LIMIT_COUNT = 20;
const STATES = ["thinking", "writing", "failed"] as const;

/** A bot's answer that is not complete yet. */
export interface PendingAnswer {
  readonly botUid: string;
  /** The `messageId` of the question. */
  readonly questionId: string;
  /** The answer's state. "thinking": no text yet. "writing": its message is streamed. "failed": the server will try again. */
  readonly state: (typeof STATES)[number];
  /** Whether the user has asked the question, and has the grant for `stopAnswer`. */
  readonly mayStop: boolean;
}

/** @internal */
export class PendingAnswers {
  /** Oldest first. A new array after every change. */
  list: readonly PendingAnswer[] = [];
  #entries = new Map<string, { answer: PendingAnswer; timer: ReturnType<typeof setTimeout> }>();
  #onChange: () => void;

  constructor(onChange: () => void) {
    this.#onChange = onChange;
  }

  /** Takes a state from the server. An unknown one ends the answer, as "ended" does. */
  set(fields: Omit<PendingAnswer, "state">, name: string): void {
    const key = `${fields.questionId} ${fields.botUid}`;
    const state = STATES.find((each) => each === name);
    const old = this.#entries.get(key);
    clearTimeout(old?.timer);
    if (!state) {
      this.#entries.delete(key);
    } else if (old || this.#makeRoom(fields.mayStop)) {
      const isSame = old?.answer.state === state && old.answer.mayStop === fields.mayStop;
      const timer = setTimeout(() => this.set(fields, "ended"), LIFETIME_MS);
      // The timer must not keep a Node process alive.
      timer.unref?.();
      this.#entries.set(key, { answer: isSame ? old.answer : { ...fields, state }, timer });
    }
    if (this.#entries.get(key)?.answer !== old?.answer) {
      this.list = [...this.#entries.values()].map((each) => each.answer);
      this.#onChange();
    }
  }

  /** Returns whether a new answer fits. At the limit, the questions of others give way to the user's own. */
  #makeRoom(isOwn: boolean): boolean {
    const other = isOwn && this.#entries.size >= ANSWERS_LIMIT_COUNT && this.list.find((each) => !each.mayStop);
    if (other) {
      this.set(other, "ended");
    }
    return this.#entries.size < ANSWERS_LIMIT_COUNT;
  }
}
