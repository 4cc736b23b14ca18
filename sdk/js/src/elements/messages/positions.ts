/** Searches in a chat's messages. Each drawing makes several, so none of them walks through the loaded history. */
import type { Message } from "../../wukong-client.js";

/** Returns the index of the first message that has at least this seq or is not stored; without one, the length. */
export function findIndexFrom(messages: readonly Message[], seq: number): number {
  let [low, high] = [0, messages.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if ((messages[middle]?.messageSeq || Infinity) < seq) {
      low = middle + 1;
    } else {
      high = middle;
    }
  }
  return low;
}

/** Returns the index of the message, or if it is gone, that of the next one or else the last. */
export function locate(messages: readonly Message[], { key, messageSeq }: Message): number {
  const index = findIndexFrom(messages, messageSeq || Infinity);
  if (messages[index]?.key === key) {
    return index;
  }
  // The user's own message gets its seq later, and keeps its place among the waiting ones until it is delivered.
  const ownIndex = messages.findLastIndex((each) => each.key === key);
  return ownIndex >= 0 ? ownIndex : Math.min(messageSeq ? index : Infinity, messages.length - 1);
}

/** Returns the present state of a message, if the chat still has it. */
export function findCurrent(messages: readonly Message[], message: Message): Message | undefined {
  const found = messages[locate(messages, message)];
  return found?.key === message.key ? found : undefined;
}

export function findLastStored(messages: readonly Message[]): Message | undefined {
  return messages.findLast((each) => each.messageSeq > 0);
}
