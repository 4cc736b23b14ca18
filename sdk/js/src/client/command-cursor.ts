/**
 * The command messages that a program has received: the body of the call `commands`, and its part of `positions`.
 *
 * Ids rise within a slot of the server, and name it. So one id per slot says how far the program has got.
 */
import { type Positions, readId, writeId } from "./chats/positions.js";
import { isLaterId } from "./message.js";

const SINCE_KEY = "0:commands:since";
const UNREAD_KEY = "0:commands:unread";
/** Before a slot's number. */
const SLOT_PREFIX = "0:commands:";
const SLOT_KEY = /^0:commands:\d+(?=:1$)/;
const SLOT_UNIT = 2 ** 12;
const SLOTS_COUNT = 2 ** 10;

function toSlot(id: string): string {
  const lowBits = [...id].reduce((rest, digit) => (rest * 10 + Number(digit)) % (SLOT_UNIT * SLOTS_COUNT), 0);
  return `${Math.floor(lowBits / SLOT_UNIT)}`;
}

export class CommandCursor {
  /** The highest message id at the program's first start. */
  readonly since: string;
  /** The program also gets the earlier commands that the user has not acknowledged. */
  readonly wantsUnread: boolean;
  #lastIds = new Map<string, string>();

  constructor(since: string, wantsUnread: boolean) {
    this.since = since;
    this.wantsUnread = wantsUnread;
  }

  /** Returns the cursor in saved positions, if they have one. */
  static load(positions: Positions): CommandCursor | undefined {
    const since = readId(positions, SINCE_KEY);
    if (!since) {
      return undefined;
    }
    const cursor = new CommandCursor(since, Boolean(positions[UNREAD_KEY]));
    for (const key of Object.keys(positions).flatMap((each) => SLOT_KEY.exec(each) ?? [])) {
      cursor.advance(readId(positions, key) ?? "");
    }
    return cursor;
  }

  get positions(): Positions {
    const ofSlots = [...this.#lastIds].flatMap(([slot, id]) => writeId(SLOT_PREFIX + slot, id));
    return Object.fromEntries([...writeId(SINCE_KEY, this.since), [UNREAD_KEY, Number(this.wantsUnread)], ...ofSlots]);
  }

  get fields(): { since: string; after: string[]; unread: boolean } {
    return { since: this.since, after: [...this.#lastIds.values()], unread: this.wantsUnread };
  }

  /** Whether an unacknowledged command is for this program. */
  isWanted(id: string): boolean {
    return this.wantsUnread || isLaterId(id, this.since);
  }

  /** Whether an unacknowledged command is for this program, which has not received it. */
  lacks(id: string): boolean {
    return this.isWanted(id) && isLaterId(id, this.#lastIds.get(toSlot(id)) ?? "");
  }

  /** The program has received this command, and all before it in its slot. */
  advance(id: string): void {
    const slot = toSlot(id);
    if (isLaterId(id, this.#lastIds.get(slot) ?? "")) {
      this.#lastIds.set(slot, id);
    }
  }
}
