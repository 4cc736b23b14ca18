/** The record of what users and bots have written, and the checks that compare it with the pages and the server. */
import { api } from "../setup.mjs";
import { allChatsOf, isInGroup, toFields, toStoredFields, USERS, withThreadId, withThreads } from "./world.mjs";

/** A message id has the milliseconds since this time above its lowest 22 bits. */
const ID_BASE_MS = 1_288_834_974_657;

export const readStoredMs = (messageId) => Number(BigInt(messageId) >> 22n) + ID_BASE_MS;

/** A read can overtake a snapshot. If that has kept the text's length, the deltas before it seem to continue it. */
function continuesEarlierDraft(text, drafts) {
  const bytes = Buffer.from(text);
  const endsWithDeltasOf = (draft, start) =>
    Buffer.from(draft).subarray(start, bytes.length).equals(bytes.subarray(start));
  const starts = [...bytes.keys()].filter((start) => bytes[start - 1] === " ".charCodeAt(0));
  return starts.some((start) => {
    const index = drafts.findLastIndex((draft) => draft.startsWith(`${bytes.subarray(0, start)}`));
    return drafts.slice(0, Math.max(index, 0)).some((draft) => endsWithDeltasOf(draft, start));
  });
}

class Ledger {
  /** Faults that no later event can repair. */
  faults = new Set();
  /** By number, each stream. Its `drafts` are all texts that its writer has begun, and the last one is the present one. */
  streams = new Map();
  /** Counts the new installations. */
  installation = 0;
  /** Counts those, the restores and the rollbacks. Seqs can be compared only within a generation. */
  generation = 0;
  /** The server has made a change since the last sync of which it tells no client. */
  hasSilentChange = false;
  /** The two uids of each block that a user has ever asked for. */
  blocks = new Set();
  /** The uid and the chat of each deletion that a user has ever asked for. */
  deletedChats = new Set();
  /** The groups that have ever hidden their history from new members. */
  groupsWithHiddenHistory = new Set();
  /** By channel, the rows of its last read. */
  #rows = new Map();
  /** Each stored command, with its `id`, its `chat`, and outside groups the `uid` of its recipient. */
  #commands = [];
  /** By number, each message that a user has sent, in their order. */
  #messages = new Map();
  /** By id, the device of each such message that is stored. An erased one has lost its number. */
  #senders = new Map();
  /** By generation and channel, the last seq that `readChannel` has seen. */
  #lastSeqs = new Map();
  #replacedAtMs = 0;

  onDataReplaced() {
    this.generation++;
    this.#replacedAtMs = Date.now();
  }

  /** Whether a message was stored in the present generation. */
  isOfPresentData(messageId) {
    return readStoredMs(messageId) > this.#replacedAtMs;
  }

  /** Takes a client's warning that the server has lost messages. */
  onWarning(text) {
    if (this.generation === 0) {
      this.faults.add(`a false warning: ${text}`);
    }
  }

  get storedCount() {
    return [...this.#lastSeqs.values()].reduce((sum, seq) => sum + seq, 0);
  }

  /** Takes a report of a page's App. */
  observe(device, page, { type, ...fields }) {
    const { clientMsgNo, text } = fields;
    if (type === "received") {
      page.events.add(fields);
    } else if (type === "started") {
      page.events.onStarted();
    } else if (type === "warned") {
      this.onWarning(text);
    } else if (type === "failed") {
      const message = this.#messages.get(clientMsgNo);
      message.hasFailed ||= message.device === device;
    } else if (type === "waiting") {
      const message = this.#messages.get(clientMsgNo);
      message.page = page === message.device.page ? page : message.page;
    } else if (type === "streamed") {
      const { drafts } = this.streams.get(clientMsgNo);
      if (!drafts.some((draft) => draft.startsWith(text)) && !continuesEarlierDraft(text, drafts)) {
        this.faults.add(`${device.name}: ${clientMsgNo} shows "${text}", which does not begin "${drafts.at(-1)}"`);
      }
    } else {
      this.faults.add(`${device.name}: ${text}`);
    }
  }

  onSend(device, chat, clientMsgNo) {
    const channel = toStoredFields(chat, device.uid).channel_id;
    // Only a page that has synced with this installation is sure to know it.
    const { page } = device;
    const installation = page.installation === this.installation ? this.installation : undefined;
    this.#messages.set(clientMsgNo, { device, page, channel, installation, hasFailed: false, mayBeLost: false });
  }

  /** A message that the present page has not loaded yet has existed only in the storage. */
  onEvicted(device) {
    for (const message of this.#messages.values()) {
      message.mayBeLost ||= message.device === device && message.page !== device.page;
    }
  }

  /** A message that the storage has refused or lost exists only in its page. */
  onPageLeft(device) {
    for (const message of this.#messages.values()) {
      message.mayBeLost ||= message.device === device && device.hasStorageFailed;
    }
  }

  /** Returns all messages of a user's chat, and notes them as stored. A step calls this before it deletes some. */
  async readChannel(chat, uid) {
    // The troll never leaves a group.
    const reader = { ...withThreadId(toFields(chat)), login_uid: isInGroup(chat) ? "troll" : uid };
    const { messages: rows } = await api.channelMessagesync({ ...reader, limit: 10_000 });
    const channel = toStoredFields(chat, uid).channel_id;
    const key = `${this.generation} ${channel}`;
    if (this.#lastSeqs.has(key) && rows[0]?.message_seq > this.#lastSeqs.get(key) + 1) {
      // Retention has deleted a message that came after the previous read.
      for (const message of this.#messages.values()) {
        message.mayBeLost ||= message.channel === channel;
      }
    }
    this.#lastSeqs.set(key, rows.at(-1)?.message_seq ?? 0);
    this.#rows.set(channel, rows);
    for (const row of rows) {
      this.#onStored(row.payload?.clientMsgNo ?? row.client_msg_no, row);
    }
    return rows;
  }

  /** Returns the rows of a user's chat as of its last read. */
  listMessages(chat, uid) {
    return this.#rows.get(toStoredFields(chat, uid).channel_id) ?? [];
  }

  /** Returns the device that has sent a row; nothing if the back end has. */
  findSender(row) {
    return this.#senders.get(row.message_idstr);
  }

  onCommand(id, chat, uid) {
    this.#commands.push({ id, chat, uid });
  }

  /** Retention keeps only the last `count` commands of a user's chat. */
  onRetention(chat, uid, count) {
    const deletedIds = this.listCommands(chat, uid).slice(0, -count);
    this.#commands = this.#commands.filter((each) => !deletedIds.includes(each.id));
  }

  /** Returns the ids of the commands of a user's chat. */
  listCommands(chat, uid) {
    return this.#commands.filter((each) => each.chat === chat && (each.uid ?? uid) === uid).map((each) => each.id);
  }

  /** Returns, by chat and thread, the id of its last message and that of its last command. */
  async readLastIds(uid, chats) {
    const read = async (chat) => [
      [chat, BigInt((await this.readChannel(chat, uid)).at(-1)?.message_idstr ?? 0)],
      [`${chat} commands`, BigInt(this.listCommands(chat, uid).at(-1) ?? 0)],
    ];
    return new Map((await Promise.all(withThreads(uid, chats).map(read))).flat());
  }

  async readAllChannels() {
    const chats = USERS.flatMap((uid) => withThreads(uid, allChatsOf(uid)).map((chat) => [chat, uid]));
    const distinct = new Map(chats.map((each) => [toStoredFields(...each).channel_id, each]));
    await Promise.all([...distinct.values()].map((each) => this.readChannel(...each)));
  }

  #onStored(clientMsgNo, { message_seq: seq, message_idstr: id, payload }) {
    const message = this.#messages.get(clientMsgNo);
    if (!message) {
      return;
    }
    if (message.generation === this.generation && message.seq !== seq) {
      const payloads = JSON.stringify([message.payload, payload]);
      this.faults.add(`${message.device.name}: ${clientMsgNo} is stored twice, as ${payloads}`);
    }
    if (message.installation < this.installation && !message.hasFailed) {
      this.faults.add(`${message.device.name}: ${clientMsgNo} was sent to another installation`);
    }
    message.generation = this.generation;
    this.#senders.set(id, message.device);
    message.seq = seq;
    message.payload = payload;
  }

  /** Yields a problem for each message of a device that has neither failed visibly nor been stored in its order. */
  *checkMessages(device) {
    const lastSeqs = new Map();
    for (const [clientMsgNo, { seq, channel, generation, ...message }] of this.#messages) {
      if (message.device !== device || message.hasFailed) {
        continue;
      }
      if (!seq && !message.mayBeLost) {
        yield `${clientMsgNo} is not stored, and has not failed visibly`;
      } else if (generation === this.generation) {
        if (seq < lastSeqs.get(channel)) {
          yield `${clientMsgNo} has overtaken an earlier message`;
        }
        lastSeqs.set(channel, seq);
      }
    }
  }
}

export const ledger = new Ledger();
