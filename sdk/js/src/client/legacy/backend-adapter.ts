/** Makes a back end that has only the calls of version 0.4, and so no `sync`, answer like a current one. */
import type { Answers, Bodies, ChatSwitches, ConversationShape, Entry } from "../answers.js";
import { CHAT_SWITCHES } from "../answers.js";
import type { Backend } from "../calls.js";
import { toChannelFields } from "../channel.js";
import { type FindRefresh, findRefresh } from "../chats/reads.js";
import { isRefusal } from "../errors.js";
import { createRandomId } from "../util.js";

const TAG_CHARS = 12;

/** What an adapted answer cannot provide. */
export interface Limitations {
  /** Its messages have no reactions, pins and read counts, although the call asks for them. */
  lacksExtras?: boolean;
  /** Its list may end before the user's last chat, without a sign. */
  lacksEnd?: boolean;
}

export class BackendAdapter {
  /** False once a login has named the call `sync`: then all calls pass unchanged. Undefined before the first login. */
  isNeeded: boolean | undefined;
  #backend: Backend;
  #readSince: () => number;

  /** readSince: returns the unix second after which a chat is new to the client. */
  constructor(backend: Backend, readSince: () => number) {
    this.#backend = backend;
    this.#readSince = readSince;
  }

  readonly call: Backend = (...args) => {
    const [name, body] = args as [string, never];
    switch (this.isNeeded !== false && name) {
      case "sync":
        return this.#sync(body);
      case "history":
        return this.#history(body);
      case "changes":
        return this.#changes(body);
      case "pins":
        return this.#pins(body);
      default:
        return this.#backend(...args);
    }
  };

  /** An old back end's `changes` reports only edits, so the chat reads its messages again for any other change. */
  readonly findRefresh: FindRefresh = (cause, seq, chat) => {
    switch (this.isNeeded === true && cause) {
      case false:
        return findRefresh(cause, seq, chat);
      case "stale":
        return { changes: true, pins: true, reread: [seq, Infinity] };
      case "unlisted":
        return { newest: true };
      case "message_updated":
        return { changes: true, pins: chat.hasPins };
      case "chat_changed":
        return {};
      case "message_read":
        return { reread: [seq, Infinity] };
      default:
        return { reread: [seq, seq], pins: cause === "message_pinned" };
    }
  };

  /** `conversations` does not report what has changed. So every entry gets a new tag, and replaces the client's. */
  async #sync({ have, chats, channel_id, channel_type }: Bodies["sync"]): Promise<Answers["sync"] & Limitations> {
    const conversations: ConversationShape[] = await this.#backend("conversations", { since: this.#readSince() });
    const names = chats ?? (channel_id ? [{ channel_id, channel_type: channel_type ?? 0 }] : undefined);
    const named = names && new Set(names.map(toKey));
    const tag = createRandomId().slice(0, TAG_CHARS);
    return {
      chats: conversations.filter((each) => named?.has(toKey(each)) ?? true).map((each) => toEntry(each, tag)),
      gone: have?.match(new RegExp(`.{${TAG_CHARS}}`, "g")) ?? [],
      rest: [],
      more: false,
      lacksEnd: true,
    };
  }

  async #history({ around, counts, ...fields }: Bodies["history"]): Promise<Answers["history"]> {
    if (around) {
      const page = await this.#backend("history", { ...fields, above: around - 1 });
      return { ...page, more: true, more_above: page.more };
    }
    if ((fields.above ?? fields.below) !== undefined) {
      return this.#backend("history", fields);
    }
    // The cursor is taken first, so that no edit falls between it and the page.
    const { limit, ...chat } = fields;
    const { next_update_cursor: cursor } = await this.#changes({ ...chat, cursor: "" });
    return { ...(await this.#backend("history", fields)), ...(cursor && { cursor }) };
  }

  async #changes({
    extras,
    counts,
    preview_bytes,
    ...fields
  }: Bodies["changes"]): Promise<Answers["changes"] & Limitations> {
    try {
      return { ...(await this.#backend("changes", fields)), lacksExtras: true };
    } catch (error) {
      if (!isRefusal(error)) {
        throw error;
      }
      // A back end need not offer edits.
      return { updates: [], next_update_cursor: fields.cursor ?? "", more: false, reset_required: false };
    }
  }

  async #pins({ above, preview_bytes, ...fields }: Bodies["pins"]): Promise<Answers["pins"] & Limitations> {
    return { ...(await this.#backend("pins", fields)), more: false, lacksExtras: true };
  }
}

function toKey({ channel_id: id, channel_type: type }: { channel_id: string; channel_type: number }): string {
  return `${type}:${toChannelFields(id, type).channel_id}`;
}

function toEntry(conversation: ConversationShape, tag: string): Entry {
  const { last_msg_seq: lastSeq, readed_to_msg_seq: readSeq, recents, ...fields } = conversation;
  const switches = Object.fromEntries(CHAT_SWITCHES.map((name) => [name, Boolean(conversation[name])]));
  return {
    ...fields,
    ...(switches as Record<keyof ChatSwitches, boolean>),
    tag,
    message: recents[0] ?? null,
    first_seq: 1,
    last_seq: lastSeq,
    begin_seq: conversation.begin_msg_seq ?? readSeq,
    read_seq: readSeq,
    marked_unread: Boolean(conversation.marked_unread),
  };
}
