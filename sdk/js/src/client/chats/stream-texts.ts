/**
 * The texts that one chat assembles from the events of unfinished streams.
 *
 * Events can get lost, so these texts are guesses. They are laid over the messages for display, and never reach the
 * MessageStore or the storage. Invariant: each text is a beginning of one that the server has had. So a delta is shown
 * only if it is known to continue the text. Otherwise the chat has to read the message.
 *
 * This class makes no call and has no timer.
 */
import type { Events } from "../events.js";
import { createMessage, type Message } from "../message.js";
import { dropOldest } from "../util.js";

const STREAMS_LIMIT_COUNT = 100;
const END_TYPES = ["stream.finish", "stream.close", "stream.error", "stream.cancel"];

/** Deltas that have followed each other without a gap, with their place in the whole text in UTF-8. */
interface Run {
  text: string;
  startBytes: number;
  endBytes: number;
}

interface Stream {
  /** Undefined while the chat shows the message as the store has it. */
  shown?: string | undefined;
  /** The latest deltas of this connection. Undefined if their place is unknown. */
  run?: Run | undefined;
}

/** "gap": the event cannot be shown before the message is read. "ended": the history may have the final text. */
export type StreamEffect = "shown" | "gap" | "ended" | "ignored";

export function isStreamEnd({ type }: Events["stream"]): boolean {
  return END_TYPES.includes(type.trim().toLowerCase());
}

export class StreamTexts {
  /** By clientMsgNo, because an event may come before its message. */
  #streams = new Map<string, Stream>();
  /** A message stays the same object while its text does, so that pages need not draw it again. */
  #shown = new WeakMap<Message, Message>();

  /** Whether the server has pushed this unfinished message, or an event of it. */
  has({ clientMsgNo }: Message): boolean {
    return this.#streams.has(clientMsgNo);
  }

  /** Whether the events have brought the whole text so far. */
  isWhole({ clientMsgNo }: Message): boolean {
    return this.#streams.get(clientMsgNo)?.run?.startBytes === 0;
  }

  /** Returns the message with the text of its events. */
  applyTo(message: Message): Message {
    const streamed = message.isStreaming ? this.#streams.get(message.clientMsgNo)?.shown : undefined;
    if (streamed === undefined) {
      return message;
    }
    let shown = this.#shown.get(message);
    if (shown?.streamed !== streamed) {
      shown = createMessage({ ...message, streamed });
      this.#shown.set(message, shown);
    }
    return shown;
  }

  /** Takes a pushed message. Unless an event has overtaken it, all deltas of its stream follow on this connection. */
  onPushed(message: Message): void {
    if (message.isStreaming && !this.has(message)) {
      this.#findOrAdd(message.clientMsgNo).run = createRun("");
    }
  }

  onEvent(event: Events["stream"]): StreamEffect {
    const { client_msg_no: clientMsgNo, payload, text_offset: offset } = event;
    // The server pushes the type as the writer has spelled it.
    const type = event.type.trim().toLowerCase();
    if (isStreamEnd(event)) {
      this.#findOrAdd(clientMsgNo);
      return "ended";
    }
    // The server keeps other lanes and other kinds of content out of the text.
    if (event.event_key !== "main" || payload?.kind !== "text") {
      return "ignored";
    }
    if (type === "stream.snapshot" && typeof payload.text === "string") {
      const stream = this.#findOrAdd(clientMsgNo);
      stream.run = createRun(payload.text);
      stream.shown = payload.text;
      return "shown";
    }
    if (type === "stream.delta" && typeof payload.delta === "string" && typeof offset === "number") {
      return append(this.#findOrAdd(clientMsgNo), payload.delta, offset);
    }
    return "ignored";
  }

  /** Takes a message from the history, whose text may be behind the events or ahead of them. */
  onRead({ clientMsgNo, isStreaming, streamed }: Message): void {
    const stream = this.#streams.get(clientMsgNo);
    if (!stream || !isStreaming) {
      this.#streams.delete(clientMsgNo);
      return;
    }
    const read = streamed ?? "";
    const head = stream.run && takeBytes(read, stream.run.startBytes);
    stream.shown = streamed;
    if (!stream.run || head === undefined) {
      return;
    }
    const joined = head + stream.run.text;
    if (joined.startsWith(read)) {
      stream.run = createRun(joined);
      stream.shown = joined || undefined;
    } else {
      // If the two texts contradict each other, an event was lost.
      stream.run = read.startsWith(joined) ? createRun(joined) : undefined;
    }
  }

  /** The texts stay on the screen, but no later delta may continue them. */
  onDisconnected(): void {
    for (const stream of this.#streams.values()) {
      stream.run = undefined;
    }
  }

  clear(): void {
    this.#streams.clear();
  }

  #findOrAdd(clientMsgNo: string): Stream {
    const stream = this.#streams.get(clientMsgNo) ?? {};
    this.#streams.set(clientMsgNo, stream);
    dropOldest(this.#streams, STREAMS_LIMIT_COUNT);
    return stream;
  }
}

/** offsetBytes: the size of the text before the delta. */
function append(stream: Stream, delta: string, offsetBytes: number): StreamEffect {
  if (offsetBytes !== stream.run?.endBytes) {
    stream.run = { text: "", startBytes: offsetBytes, endBytes: offsetBytes };
  }
  const { run } = stream;
  run.text += delta;
  run.endBytes += countUtf8Bytes(delta);
  if (run.startBytes > 0) {
    return "gap";
  }
  // A read may have brought this delta already.
  if (!stream.shown?.startsWith(run.text)) {
    stream.shown = run.text;
  }
  return "shown";
}

function createRun(wholeText: string): Run {
  return { text: wholeText, startBytes: 0, endBytes: countUtf8Bytes(wholeText) };
}

function countUtf8Bytes(text: string): number {
  let sizeBytes = 0;
  for (const character of text) {
    const code = character.codePointAt(0) ?? 0;
    sizeBytes += 1 + Number(code >= 0x80) + Number(code >= 0x800) + Number(code >= 0x10000);
  }
  return sizeBytes;
}

/** Returns the beginning of the text that has exactly this size in UTF-8, if there is one. */
function takeBytes(text: string, sizeBytes: number): string | undefined {
  let leftBytes = sizeBytes;
  let length = 0;
  for (const character of text) {
    if (leftBytes <= 0) {
      break;
    }
    leftBytes -= countUtf8Bytes(character);
    length += character.length;
  }
  return leftBytes === 0 ? text.slice(0, length) : undefined;
}
