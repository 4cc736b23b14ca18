/** The boxes of MP4, QuickTime, HEIC and AVIF. Their tables have offsets into the file, so no edit may move a byte. */
import { check, type FileWindow, readNumber, readText, writeText } from "../bytes.js";
import type { Findings } from "../findings.js";

const PADDING_LIMIT_BYTES = 1024 * 1024;

export interface Range {
  start: number;
  end: number;
}

export interface Box extends Range {
  type: string;
  /** Where the header ends. */
  bodyStart: number;
}

/** Lists the boxes in a range of the file. */
export async function* readBoxes(file: FileWindow, from: number, to: number): AsyncGenerator<Box> {
  // QuickTime may end a list with four zero bytes.
  for (let start = from; start + 8 <= to;) {
    const header = await file.readUpTo(start, 16);
    const type = readText(header, 4, 4);
    if (!/^[ -~\xa9]{4}$/.test(type)) {
      return check(to - start <= PADDING_LIMIT_BYTES && (await file.read(start, to - start)).every((byte) => !byte));
    }
    const stated = readNumber(header, 0, 4);
    const bodyStart = start + (stated === 1 ? 16 : 8);
    const end = stated === 0 ? to : start + (stated === 1 ? readNumber(header, 8, 8) : stated);
    check(end >= bodyStart && end <= to);
    yield { type, start, bodyStart, end };
    start = end;
  }
}

/** Turns a box into an empty one of the same size, which readers skip. */
export function blankBox(findings: Findings, { start, bodyStart, end }: Box): void {
  findings.replace(start + 4, start + 8, writeText("free"));
  findings.replace(bodyStart, end, { length: end - bodyStart, byte: 0 });
}
