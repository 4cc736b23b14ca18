/**
 * The numbers with which a program resumes: the property and the option `positions`.
 *
 * A chat's key is its type and id. No channel has the type 0, so keys that begin with "0:" hold everything else. All
 * values have at most 31 bits, so that they fit wherever a program stores seqs.
 */
import { IDS_PER_MS } from "../message.js";
import type { Mark } from "./checkpoint.js";

/** The key of `DeliveryStart.id`. */
export const START_KEY = "0:start";
/** After the key of a message id: its digits, in three groups. */
const GROUP_SUFFIXES = [":1", ":2", ":3"];
const GROUP_DIGITS_COUNT = 7;
/** The key of `DeliveryStart.listStartS`. */
export const SINCE_KEY = "0:since";
export const INSTALLATION_KEY = "0:installation";
/** Before a chat's key: the position as the client has returned it, which shows whether the program has changed it. */
const SEQ_PREFIX = "0:seq:";
/** Before a chat's key: the highest id up to that position, rounded up to a second. */
const TIME_PREFIX = "0:time:";
/** Before a chat's key: how far that id was rounded up, in units of 4. */
const EXCESS_PREFIX = "0:excess:";
/** Before a chat's key: the id of the last delivered reply in any of its threads. */
const REPLIES_PREFIX = "0:replies:";
const EXCESS_UNIT = 4;
const IDS_PER_S = 1000 * IDS_PER_MS;

export type Positions = Readonly<Record<string, number>>;

/** Where a chat continues. */
export interface Resumption {
  position: number;
  /** Missing if the client does not know the ids up to the position. */
  maxId: number | undefined;
}

export interface SavedPosition extends Resumption {
  id: string;
  type: number;
  /** The program has saved the position as the client had returned it. */
  isUnchanged: boolean;
}

/** A mark says nothing about the messages after its seq. */
export function toResumption(position: number, mark: Mark | undefined): Resumption {
  return { position, maxId: mark && mark.seq >= position ? mark.maxId : undefined };
}

/** Returns the keys and values of one chat. */
export function writePosition(key: string, { position, maxId }: Resumption): [string, number][] {
  if (!maxId || position === 0) {
    return [[key, position]];
  }
  const time = Math.ceil(maxId / IDS_PER_S);
  return [
    [key, position],
    [SEQ_PREFIX + key, position],
    [TIME_PREFIX + key, time],
    [EXCESS_PREFIX + key, Math.floor((time * IDS_PER_S - maxId) / EXCESS_UNIT)],
  ];
}

export function readPositions(positions: Positions): SavedPosition[] {
  const ofChats = Object.entries(positions).filter(([key]) => !key.startsWith("0:"));
  return ofChats.map(([key, position]) => {
    const { [SEQ_PREFIX + key]: seq = 0, [TIME_PREFIX + key]: time, [EXCESS_PREFIX + key]: excess = 0 } = positions;
    return {
      ...parseKey(key),
      position,
      // A raised position covers messages with higher ids, which would look like new ones.
      maxId: time && position <= seq ? time * IDS_PER_S - excess * EXCESS_UNIT : undefined,
      isUnchanged: position === seq,
    };
  });
}

export function writeReplyPosition(key: string, replyId: string): [string, number][] {
  return writeId(REPLIES_PREFIX + key, replyId);
}

export function readReplyPositions(positions: Positions): { id: string; type: number; replyId: string }[] {
  const [suffix = ""] = GROUP_SUFFIXES;
  const firstKeys = Object.keys(positions).filter((key) => key.startsWith(REPLIES_PREFIX) && key.endsWith(suffix));
  return firstKeys.flatMap((firstKey) => {
    const key = firstKey.slice(0, -suffix.length);
    const replyId = readId(positions, key);
    return replyId ? { ...parseKey(key.slice(REPLIES_PREFIX.length)), replyId } : [];
  });
}

function parseKey(key: string): { id: string; type: number } {
  return { id: key.slice(key.indexOf(":") + 1), type: Number.parseInt(key, 10) };
}

export function writeId(key: string, id: string): [string, number][] {
  const digits = id.padStart(GROUP_SUFFIXES.length * GROUP_DIGITS_COUNT, "0");
  const readGroup = (index: number) => digits.slice(index * GROUP_DIGITS_COUNT, (index + 1) * GROUP_DIGITS_COUNT);
  return GROUP_SUFFIXES.map((suffix, index) => [key + suffix, Number(readGroup(index))]);
}

export function readId(positions: Positions, key: string): string | undefined {
  const groups = GROUP_SUFFIXES.map((suffix) => positions[key + suffix]);
  const digits = groups.map((each) => `${each}`.padStart(GROUP_DIGITS_COUNT, "0")).join("");
  return groups.includes(undefined) ? undefined : digits.replace(/^0+(?=.)/, "");
}
