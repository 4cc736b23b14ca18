/** Reading and editing a file in parts, so that a large one is never in memory. Each read beyond its end throws. */

export type Bytes = Uint8Array<ArrayBuffer>;

/** Real files need far fewer reads. A GIF needs the most: one for each 255 bytes. */
const READS_LIMIT_COUNT = 1_000_000;
const FILLER_BYTES = 1024 * 1024;
/** Engines limit the number of a call's arguments. */
const TEXT_STEP_BYTES = 8 * 1024;

/** The part of Blob that reading needs. */
export interface ByteSource {
  readonly size: number;
  slice(start: number, end: number): { arrayBuffer(): Promise<ArrayBuffer> };
}

/** A run of one byte. */
export interface Filler {
  length: number;
  byte: number;
}

/** Replaces the bytes from `start` up to `end`. */
export interface Edit {
  start: number;
  end: number;
  parts: (Bytes | Filler)[];
}

export class FileWindow {
  readonly size: number;
  readonly #file: ByteSource;
  readonly #windowBytes: number;
  #start = 0;
  #bytes = new Uint8Array();
  #readsCount = 0;

  /** windowBytes: the least that one access to the file reads. */
  constructor(file: ByteSource, windowBytes: number) {
    this.size = file.size;
    this.#file = file;
    this.#windowBytes = windowBytes;
  }

  async read(start: number, length: number): Promise<Bytes> {
    check(length >= 0 && start + length <= this.size && ++this.#readsCount <= READS_LIMIT_COUNT);
    if (start < this.#start || start + length > this.#start + this.#bytes.length) {
      const part = this.#file.slice(start, Math.min(start + Math.max(length, this.#windowBytes), this.size));
      this.#bytes = new Uint8Array(await part.arrayBuffer());
      this.#start = start;
    }
    return this.#bytes.subarray(start - this.#start, start - this.#start + length);
  }

  /** Returns fewer bytes at the end of the file. */
  readUpTo(start: number, length: number): Promise<Bytes> {
    return this.read(start, Math.min(length, this.size - start));
  }
}

/** Ends the parsing of a file that breaks a rule of its format. */
export function check(condition: unknown): asserts condition {
  if (!condition) {
    throw new RangeError("cannot parse the media file: it is damaged or has an unexpected structure");
  }
}

export function readNumber(bytes: Bytes, start: number, length: number, isLittleEndian = false): number {
  check(start + length <= bytes.length);
  let value = 0;
  for (let index = 0; index < length; index++) {
    value = value * 256 + (bytes[start + (isLittleEndian ? length - 1 - index : index)] ?? 0);
  }
  return value;
}

export function writeNumber(value: number, length: number, isLittleEndian = false): Bytes {
  const bytes = Uint8Array.from({ length }, (_, index) => Math.floor(value / 256 ** index) % 256);
  return isLittleEndian ? bytes : bytes.reverse();
}

/** Returns one character for each byte. */
export function readText(bytes: Bytes, start = 0, length = bytes.length): string {
  const part = bytes.subarray(start, start + length);
  let text = "";
  for (let from = 0; from < part.length; from += TEXT_STEP_BYTES) {
    text += Reflect.apply(String.fromCharCode, undefined, part.subarray(from, from + TEXT_STEP_BYTES));
  }
  return text;
}

export function writeText(text: string): Bytes {
  return Uint8Array.from(text, (character) => character.charCodeAt(0));
}

export function joinBytes(...parts: Bytes[]): Bytes {
  return Uint8Array.from(parts.flatMap((part) => [...part]));
}

/** The result takes little memory however long it is. */
function createFiller({ length, byte }: Filler): Blob {
  const block = new Blob([new Uint8Array(Math.min(length, FILLER_BYTES)).fill(byte)]);
  return new Blob(Array(Math.ceil(length / FILLER_BYTES)).fill(block)).slice(0, length);
}

/** The edits must not overlap. */
export function applyEdits(file: Blob, edits: Edit[]): Blob {
  const result: (Bytes | Blob)[] = [];
  let position = 0;
  for (const { start, end, parts } of [...edits].sort((one, other) => one.start - other.start)) {
    result.push(file.slice(position, start), ...parts.map((part) => ("byte" in part ? createFiller(part) : part)));
    position = end;
  }
  return edits.length > 0 ? new Blob([...result, file.slice(position)]) : file;
}
