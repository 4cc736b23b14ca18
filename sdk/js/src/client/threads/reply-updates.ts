/** The event "update" for the replies that the program has got, whose threads keep no messages while they are closed. */
import type { Entry } from "../answers.js";
import { isLaterId, type Message, pickLaterId } from "../message.js";
import { dropOldest } from "../util.js";
import type { ParentChat, ThreadsContext } from "./thread-context.js";
import { THREAD, toMessage } from "./thread-ids.js";

/** As many as a chat keeps of its own messages. */
const HEARD_LIMIT_COUNT = 1_000;
const PAGE_COUNT = 100;
const SEQS_LIMIT_COUNT = 100;

type Heard = Pick<Message, "channelId" | "messageSeq"> & { version: number; isStreaming: boolean };

export class ReplyUpdates {
  #chat: ParentChat;
  #context: ThreadsContext;
  /** By the id of a reply, the state that the program has. */
  #heard = new Map<string, Heard>();
  #lastHeardId = "0";
  /** The replies have all changes up to this number. */
  #changeNumber = 0;
  #entryNumber = 0;
  #mayHaveChanges = false;
  #mayHaveEnded = false;

  constructor(chat: ParentChat, context: ThreadsContext) {
    this.#chat = chat;
    this.#context = context;
  }

  onEntry({ reply_changes: number = 0 }: Entry): void {
    this.#entryNumber = number;
    this.#mayHaveChanges ||= number !== this.#changeNumber;
  }

  /** The server uses the numbers of lost changes again. */
  onLoss(): void {
    this.#changeNumber = this.#entryNumber = 0;
    this.#mayHaveChanges = true;
  }

  onHint(): void {
    this.#mayHaveChanges = true;
  }

  /** The changes do not report the end of a stream. */
  onStreamEnded(): void {
    this.#mayHaveEnded = true;
  }

  /** Hints may have been lost. */
  markStale(): void {
    this.#mayHaveEnded = true;
    this.#mayHaveChanges ||= !this.#chat.entry.server && !this.#chat.entry.unlisted;
  }

  onDelivered({ messageId, channelId, messageSeq, version, isStreaming }: Message): void {
    if (this.#context.hasUpdateListeners()) {
      // A reply that comes after an entry has the changes up to that entry.
      this.#changeNumber = this.#heard.size === 0 ? this.#entryNumber : this.#changeNumber;
      this.#lastHeardId = pickLaterId(this.#lastHeardId, messageId);
      dropOldest(this.#heard.set(messageId, { channelId, messageSeq, version, isStreaming }), HEARD_LIMIT_COUNT);
    }
  }

  /** Emits a state of a reply unless the program has it. An open thread and `read` may both find a change. */
  report(reply: Message): void {
    const heard = this.#heard.get(reply.messageId);
    // A hook can rewrite the user's own reply without a new version.
    const mayBeRewritten = reply.version === 0 && reply.fromUid === this.#context.connection.uid;
    if (!heard || isLater(reply, heard) || mayBeRewritten) {
      Object.assign(heard ?? {}, { version: reply.version, isStreaming: reply.isStreaming });
      if (this.#chat.view.isShown(reply)) {
        this.#context.emit("update", reply);
      }
    }
  }

  /** Call it when the program has all replies, so that no change comes before its reply. */
  async read(): Promise<void> {
    const { background } = this.#context;
    const mayHaveChanges = this.#mayHaveChanges;
    const mayHaveEnded = this.#mayHaveEnded;
    this.#mayHaveChanges = this.#mayHaveEnded = false;
    try {
      if (mayHaveChanges && this.#heard.size > 0 && !this.#context.calls.lacks("replies")) {
        await this.#readChanges();
      }
      if (mayHaveEnded) {
        await this.#readStreams();
      }
    } catch (error) {
      if (!background.isFinal(error)) {
        this.#mayHaveChanges ||= mayHaveChanges;
        this.#mayHaveEnded ||= mayHaveEnded;
        throw error;
      }
    }
  }

  async #readChanges(): Promise<void> {
    let after = this.#changeNumber;
    let hasOvertakenPush = false;
    for (let hasMore = true; hasMore;) {
      const body = this.#chat.toBody<"replies">({ changed_after: after, limit: PAGE_COUNT });
      const page = await this.#context.background.read("replies", body);
      // Such a push lacks its change, and its hint follows it.
      hasOvertakenPush ||= page.messages.some((row) => isLaterId(row.message_idstr, this.#lastHeardId));
      await this.#reportLater(page.messages.map((row) => toMessage(row, this.#chat)));
      const isRolledBack = Number(page.after) < after;
      after = isRolledBack ? 0 : Number(page.after);
      this.#changeNumber = hasOvertakenPush ? Math.min(this.#changeNumber, after) : after;
      hasMore = page.more || isRolledBack;
    }
  }

  async #readStreams(): Promise<void> {
    const unfinished = [...this.#heard.values()].filter((each) => each.isStreaming);
    for (const id of new Set(unfinished.map((each) => each.channelId))) {
      const asked = unfinished.filter((each) => each.channelId === id).slice(-SEQS_LIMIT_COUNT);
      const replies = await this.#fetch(
        id,
        asked.map((each) => each.messageSeq),
      );
      await this.#reportLater(replies);
      const found = replies.map((each) => this.#heard.get(each.messageId));
      // The others are deleted or lost, so they never end.
      for (const heard of asked.filter((each) => !found.includes(each))) {
        heard.isStreaming = false;
      }
    }
  }

  /** A thread that is refused has no replies, so that it doesn't keep the others from being read. */
  async #fetch(threadId: string, seqs: number[]): Promise<Message[]> {
    const { background, list } = this.#context;
    const request = list.peek(threadId, THREAD).reader.fetchMessages(seqs);
    return request.catch((error) => (background.isFinal(error) ? [] : Promise.reject(error)));
  }

  async #reportLater(replies: Message[]): Promise<void> {
    for (const reply of replies) {
      const heard = this.#heard.get(reply.messageId);
      if (heard && isLater(reply, heard)) {
        const isLoading = reply.reply?.state === "loading";
        const [completed = reply] = isLoading
          ? await this.#context.list.peek(reply.channelId, THREAD).reader.addOriginals([reply])
          : [];
        this.#context.background.requireRunning();
        this.report(this.#chat.keyed.show(completed));
      }
    }
  }
}

function isLater(reply: Message, heard: Heard): boolean {
  return reply.version === heard.version ? heard.isStreaming && !reply.isStreaming : reply.version > heard.version;
}
