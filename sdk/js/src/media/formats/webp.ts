/** WebP: keeps the pixels, the animation, the colour profile and the orientation. */
import { type Bytes, check, type Edit, joinBytes, readNumber, readText, writeNumber, writeText } from "../bytes.js";
import type { Parser, Size } from "../findings.js";
import { readOrientation, writeOrientation } from "./exif.js";

const HEADER_BYTES = 12;
const KEPT_CHUNK = /^(VP8[ LX]|A(LPH|NIM|NMF)|ICCP)$/;
/** The flags are the first byte of the chunk VP8X, which comes first if the file has it. */
const FLAGS_OFFSET = 20;
const EXIF_FLAG = 0x08;
const XMP_FLAG = 0x04;
const EXIF_LIMIT_BYTES = 1024 * 1024;

export const parseWebp: Parser = async (file, findings) => {
  const head = await file.readUpTo(0, HEADER_BYTES + 18);
  const riffEnd = 8 + readNumber(head, 4, 4, true);
  check(riffEnd <= file.size && riffEnd > FLAGS_OFFSET);
  findings.storedSize = readSize(head);
  // The header states the size of all chunks, so a damaged file gets none of these edits.
  const edits: Edit[] = [];
  let keptBytes = HEADER_BYTES;
  let hasOrientation = false;
  for (let start = HEADER_BYTES; start < riffEnd;) {
    const header = await file.read(start, 8);
    const name = readText(header, 0, 4);
    const length = readNumber(header, 4, 4, true);
    check(start + 8 + length <= riffEnd);
    const end = Math.min(start + 8 + length + (length % 2), riffEnd);
    findings.isAnimated ||= name === "ANIM";
    if (KEPT_CHUNK.test(name)) {
      keptBytes += end - start;
    } else {
      const exif = name === "EXIF" && (await file.read(start + 8, Math.min(length, EXIF_LIMIT_BYTES)));
      const orientation = exif ? readOrientation(exif) : 1;
      const chunk = orientation > 1 ? writeChunk(name, writeOrientation(orientation)) : new Uint8Array();
      hasOrientation ||= orientation > 1;
      keptBytes += chunk.length;
      edits.push({ start, end, parts: [chunk] });
    }
    start = end;
  }
  for (const { start, end, parts } of edits) {
    findings.replace(start, end, ...parts);
  }
  findings.replace(riffEnd, file.size);
  findings.replace(4, 8, writeNumber(keptBytes - 8, 4, true));
  if (readText(head, HEADER_BYTES, 4) === "VP8X") {
    const flags = readNumber(head, FLAGS_OFFSET, 1) & ~XMP_FLAG & ~(hasOrientation ? 0 : EXIF_FLAG);
    findings.replace(FLAGS_OFFSET, FLAGS_OFFSET + 1, Uint8Array.of(flags));
  }
};

function readSize(head: Bytes): Size {
  const read = (start: number, length: number) => readNumber(head, HEADER_BYTES + 8 + start, length, true);
  switch (readText(head, HEADER_BYTES, 4)) {
    case "VP8X":
      return { width: read(4, 3) + 1, height: read(7, 3) + 1 };
    case "VP8L":
      return { width: (read(1, 4) & 0x3fff) + 1, height: ((read(1, 4) >> 14) & 0x3fff) + 1 };
    default:
      return { width: read(6, 2) & 0x3fff, height: read(8, 2) & 0x3fff };
  }
}

function writeChunk(name: string, body: Bytes): Bytes {
  return joinBytes(writeText(name), writeNumber(body.length, 4, true), body);
}
