/** JPEG: keeps the image data, the colour segments and the orientation. */
import {
  type Bytes,
  check,
  type FileWindow,
  joinBytes,
  readNumber,
  readText,
  writeNumber,
  writeText,
} from "../bytes.js";
import type { Findings, Parser } from "../findings.js";
import { EXIF_PREFIX, readOrientation, writeOrientation } from "./exif.js";

const FIRST_MARKER = 0xc0;
const START_OF_IMAGE = 0xd8;
const END_OF_IMAGE = 0xd9;
const START_OF_SCAN = 0xda;
const APP0 = 0xe0;
const APP1 = 0xe1;
const APP2 = 0xe2;
const APP14 = 0xee;
const FRAME_MARKERS = [0xc0, 0xc1, 0xc2, 0xc3, 0xc9, 0xca, 0xcb];
/** The fields of JFIF before the size of its thumbnail. */
const JFIF_BYTES = 12;
const SEARCH_BYTES = 64 * 1024;

export const parseJpeg: Parser = async (file, findings) => {
  let position = 2;
  let isInScan = false;
  let hasScan = false;
  let hasExif = false;
  for (;;) {
    const start = await findMarker(file, position);
    if (!isInScan) {
      // Decoders skip bytes between segments.
      findings.replace(position, start);
    }
    if (start === file.size) {
      // The end marker is missing, which decoders forgive.
      return check(hasScan);
    }
    const marker = readNumber(await file.read(start, 2), 1, 1);
    if (marker === END_OF_IMAGE) {
      check(hasScan);
      // Further pictures and the videos of motion photos follow here, each with metadata of its own.
      return findings.replace(start + 2, file.size);
    }
    check(marker >= FIRST_MARKER && marker !== START_OF_IMAGE);
    const body = await file.read(start + 4, readNumber(await file.read(start + 2, 2), 0, 2) - 2);
    position = start + 4 + body.length;
    isInScan = marker === START_OF_SCAN;
    hasScan ||= isInScan;
    if (FRAME_MARKERS.includes(marker)) {
      findings.storedSize ??= { width: readNumber(body, 3, 2), height: readNumber(body, 1, 2) };
    } else if (marker === APP1 && readText(body, 0, 5) === "Exif\0" && !hasExif && !hasScan) {
      hasExif = true;
      keepOrientation(findings, start, position, body);
    } else if (marker === APP0 && readText(body, 0, 5) === "JFIF\0") {
      if (body.length > JFIF_BYTES + 2) {
        findings.replace(start, position, writeSegment(APP0, body.subarray(0, JFIF_BYTES), writeNumber(0, 2)));
      }
    } else if (marker >= APP0 && !describesColours(marker, body)) {
      findings.replace(start, position);
    }
  }
};

function describesColours(marker: number, body: Bytes): boolean {
  const name = readText(body, 0, 12);
  return (marker === APP2 && name === "ICC_PROFILE\0") || (marker === APP14 && name.startsWith("Adobe"));
}

function keepOrientation(findings: Findings, start: number, end: number, exif: Bytes): void {
  findings.orientation = readOrientation(exif);
  const segment = writeSegment(APP1, writeText(EXIF_PREFIX), writeOrientation(findings.orientation));
  findings.replace(start, end, ...(findings.orientation > 1 ? [segment] : []));
}

function writeSegment(marker: number, ...parts: Bytes[]): Bytes {
  const body = joinBytes(...parts);
  return joinBytes(Uint8Array.of(0xff, marker), writeNumber(body.length + 2, 2), body);
}

/** Returns where the next marker begins, or the file's size. Escaped bytes, fill bytes and restarts belong to a scan. */
async function findMarker(file: FileWindow, from: number): Promise<number> {
  for (let start = from; start < file.size; start += SEARCH_BYTES) {
    const bytes = await file.readUpTo(start, SEARCH_BYTES + 1);
    for (let index = bytes.indexOf(0xff); index >= 0; index = bytes.indexOf(0xff, index + 1)) {
      const next = bytes[index + 1] ?? 0;
      if (next !== 0 && next !== 0xff && (next < 0xd0 || next > 0xd7)) {
        return start + index;
      }
    }
  }
  return file.size;
}
