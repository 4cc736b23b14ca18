/** GIF: removes comments and the extensions of applications, such as XMP. Loops and the colour profile stay. */
import { check, type FileWindow, readNumber, readText } from "../bytes.js";
import type { Parser } from "../findings.js";

const HEADER_BYTES = 13;
const DESCRIPTOR_BYTES = 10;
const EXTENSION = 0x21;
const IMAGE = 0x2c;
const TRAILER = 0x3b;
const FRAME_CONTROL = 0xf9;
const PLAIN_TEXT = 0x01;
const KEPT_APPLICATIONS = ["NETSCAPE2.0", "ANIMEXTS1.0", "ICCRGBG1012"];

export const parseGif: Parser = async (file, findings) => {
  const header = await file.read(0, HEADER_BYTES);
  findings.storedSize = { width: readNumber(header, 6, 2, true), height: readNumber(header, 8, 2, true) };
  let framesCount = 0;
  for (let start = HEADER_BYTES + measurePalette(readNumber(header, 10, 1)); start < file.size;) {
    const block = await file.readUpTo(start, 14);
    if (block[0] === TRAILER) {
      return findings.replace(start + 1, file.size);
    }
    if (block[0] === IMAGE) {
      findings.isAnimated = ++framesCount > 1;
      start = await skipData(file, start + DESCRIPTOR_BYTES + measurePalette(readNumber(block, 9, 1)) + 1);
      continue;
    }
    check(block[0] === EXTENSION);
    const end = await skipData(file, start + 2);
    if (block[1] !== FRAME_CONTROL && block[1] !== PLAIN_TEXT && !KEPT_APPLICATIONS.includes(readText(block, 3, 11))) {
      findings.replace(start, end);
    }
    start = end;
  }
};

function measurePalette(flags: number): number {
  return flags & 0x80 ? 3 * 2 ** ((flags & 7) + 1) : 0;
}

/** Returns the end of a run of parts, each of which begins with its length. */
async function skipData(file: FileWindow, start: number): Promise<number> {
  let position = start;
  let length: number;
  do {
    length = readNumber(await file.read(position, 1), 0, 1);
    position += 1 + length;
  } while (length > 0);
  return position;
}
