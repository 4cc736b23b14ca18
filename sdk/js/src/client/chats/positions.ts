/**
 * The numbers with which a program resumes: the property and the option `positions`.
 *
 * A chat's key is its type and id. No channel has the type 0, so keys that begin with "0:" hold everything else. All
 * values have at most 31 bits, so that they fit wherever a program stores seqs.
 */
import { IDS_PER_MS } from "../message.js";
import type { Mark } from "./checkpoint.js";

/** The key of `DeliveryStart.firstSince`. */
export const SINCE_KEY = "0:since";
export const INSTALLATION_KEY = "0:installation";
/** Before a chat's key: the position as the client has returned it, which shows whether the program has changed it. */
const SEQ_PREFIX = "0:seq:";
/** Before a chat's key: the highest id up to that position, rounded up to a second. */
const TIME_PREFIX = "0:time:";
const IDS_PER_S = 1000 * IDS_PER_MS;

type Positions = Readonly<Record<string, number>>;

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
export function writePosition(key: string, { position, maxId }: Resumption, hasIds: boolean): [string, number][] {
  const pairs: [string, number][] = [[key, position]];
  if (hasIds && maxId && position > 0) {
    pairs.push([SEQ_PREFIX + key, position], [TIME_PREFIX + key, Math.ceil(maxId / IDS_PER_S)]);
  }
  return pairs;
}

export function readPositions(positions: Positions): SavedPosition[] {
  const ofChats = Object.entries(positions).filter(([key]) => !key.startsWith("0:"));
  return ofChats.map(([key, position]) => {
    const { [SEQ_PREFIX + key]: seq = 0, [TIME_PREFIX + key]: time } = positions;
    return {
      id: key.slice(key.indexOf(":") + 1),
      type: Number.parseInt(key, 10),
      position,
      // A raised position covers messages with higher ids, which would look like new ones.
      maxId: time && position <= seq ? time * IDS_PER_S : undefined,
      isUnchanged: position === seq,
    };
  });
}
