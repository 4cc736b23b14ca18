/** The app's own rules, `allow` and `isMember`, for calls and for the rows of their answers. */
import type { MessageShape, UserCallName } from "../routes.js";
import { CallRefused } from "./errors.js";

export const SYSTEM_UID = "____system";
const PERSON = 1;
const AGENT = 11;
/** Rows that are judged at the same time, because each rule may query the app's database. */
const PARALLEL_ROWS_COUNT = 16;

/** What `allow` decides about. */
export interface Access {
  uid: string;
  /**
   * The name of the call.
   *
   * `sync` comes as "conversations", and `follow` and `unfollow` as "read". `messages`, `file_urls`, `threads`,
   * `replies`, and each chat in a list, in commands and in hits, come as "history". Other calls that return a chat's
   * messages, such as `pins`, and `upload` need both their own name and "history".
   */
  call:
    | "session"
    | "logout"
    | Exclude<UserCallName, "sync" | "messages" | "file_urls" | "threads" | "replies" | "follow" | "unfollow">;
  /** The chat's id, also for a call in one of its threads. Absent for session, logout, conversations, commands, block, unblock, blocked, and a search in all chats. */
  channelId?: string;
  channelType?: number;
  /** The message that edit, recall, react, pin, unpin, report or dismiss concerns. For stop_answer, it is the question. */
  message?: MessageShape;
  /** For block and unblock: the other user. */
  blockedUid?: string;
  /** For mute and unmute: the other member. */
  mutedUid?: string;
  /** For mute: the duration of the mute. */
  seconds?: number;
}

export interface RuleOptions {
  /** Your own rules, asked after the server's checks have passed. It can only refuse more. */
  allow?: AllowRule | undefined;
  /** Replaces the check that the user is a subscriber, for example for public rooms. Not asked for chats of two. */
  isMember?: ((access: { uid: string; channelId: string; channelType: number }) => Verdict) | undefined;
}

type Verdict = boolean | Promise<boolean>;

// The type of a method also accepts functions that were declared for fewer calls.
type AllowRule = { allow(access: Access): Verdict }["allow"];

/** A chat as the user names it. */
export interface ChatName {
  channelId: string;
  channelType: number;
}

/** A row of an answer that belongs to a chat. */
export interface Row {
  channel_id: string;
  channel_type: number;
}

/** The rules for one user. */
export class Rules {
  readonly #uid: string;
  readonly #options: RuleOptions;

  constructor(uid: string, options: RuleOptions) {
    this.#uid = uid;
    this.#options = options;
  }

  get hasAllow(): boolean {
    return Boolean(this.#options.allow);
  }

  get canHide(): boolean {
    return Boolean(this.#options.allow || this.#options.isMember);
  }

  /** Resolves to whether the app vouches that the user is a member. Rejects if the app says that they are none. */
  async checkMember(chat: ChatName): Promise<boolean> {
    const isMember = await this.#askIsMember(chat);
    if (isMember === false) {
      throw new CallRefused(403, "channel_not_accessible", "you are not a member of this chat");
    }
    return isMember === true;
  }

  async checkAllowed(access: Omit<Access, "uid">): Promise<void> {
    if (!(await this.#askAllow(access))) {
      throw new CallRefused(403, "not_allowed", "the backend's rules do not allow this action");
    }
  }

  /** Judges each chat of the rows once. Resolves to a function that returns whether the user may read a row. */
  async judgeRows(rows: readonly Row[]): Promise<(row: Row) => boolean> {
    const waiting = new Map(rows.map((row) => [keyOf(row), row])).values();
    const readable = new Set<string>();
    const judgeWaiting = async () => {
      for (const row of waiting) {
        // Commands of the system account have no channel_id.
        if (await this.mayRead({ channelId: row.channel_id || SYSTEM_UID, channelType: row.channel_type })) {
          readable.add(keyOf(row));
        }
      }
    };
    await Promise.all(Array.from({ length: PARALLEL_ROWS_COUNT }, judgeWaiting));
    return (row) => readable.has(keyOf(row));
  }

  /** Resolves to whether the app shows this chat's messages to the user. */
  async mayRead(chat: ChatName): Promise<boolean> {
    return (await this.#askIsMember(chat)) !== false && (await this.#askAllow({ call: "history", ...chat }));
  }

  /** Resolves to undefined if the server decides. It always does for ids to which it adds the user's uid. */
  async #askIsMember(chat: ChatName): Promise<boolean | undefined> {
    const { isMember } = this.#options;
    if (!isMember || chat.channelType === PERSON || chat.channelType === AGENT) {
      return undefined;
    }
    return Boolean(await isMember({ uid: this.#uid, ...chat }));
  }

  async #askAllow(access: Omit<Access, "uid">): Promise<boolean> {
    const { allow } = this.#options;
    return !allow || Boolean(await allow({ uid: this.#uid, ...access }));
  }
}

function keyOf(row: Row): string {
  return `${row.channel_type}:${row.channel_id}`;
}
