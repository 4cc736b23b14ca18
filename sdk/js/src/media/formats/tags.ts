/** Sounds and videos whose tags are not removed. Few have a position, so only those count whose tags show one. */
import { type Bytes, check, readNumber, readText } from "../bytes.js";
import type { Parser } from "../findings.js";

const FIRST_TAGS_BYTES = 64 * 1024;
const TAGS_LIMIT_BYTES = 1024 * 1024;
/** Coordinates as in ISO 6709, and the names of XMP and Matroska. */
const POSITION = /[+-]\d\d(\d\d){0,2}\.\d+[+-]\d{1,7}\.\d|GPS(Latitude|Coordinates)|(RECORDING|GEO)_LOCATION/;
const SEGMENT = 0x18538067;
const TAGS = 0x1254c367;
const TRACKS = 0x1654ae6b;
/** Drones write their way into subtitles. */
const SUBTITLES_CODEC = /S_TEXT\/|D_WEBVTT\//;

export function showsPosition(text: string): boolean {
  // Without its zero bytes, UTF-16 reads like ASCII.
  return POSITION.test(text.replace(/\0/g, ""));
}

/** For formats that have their tags at the beginning. */
export const searchFirstTags: Parser = async (file, findings) => {
  findings.mayKeepPosition = showsPosition(readText(await file.readUpTo(0, FIRST_TAGS_BYTES)));
};

/** Matroska and WebM may have their tags anywhere between the clusters of frames. */
export const searchMatroskaTags: Parser = async (file, findings) => {
  for (let start = 0; start < file.size;) {
    const header = await file.readUpTo(start, 12);
    const idBytes = measureNumber(header, 0);
    const sizeBytes = measureNumber(header, idBytes);
    const id = readNumber(header, 0, idBytes);
    const size = header.slice(idBytes, idBytes + sizeBytes);
    const mask = 0xff >> sizeBytes;
    size[0] = readNumber(size, 0, 1) & mask;
    start += idBytes + sizeBytes;
    if (id === SEGMENT) {
      continue;
    }
    if (size.every((byte, index) => byte === (index === 0 ? mask : 0xff))) {
      // The size is unknown, as in a live recording, which has written its tags before its frames.
      return;
    }
    const length = readNumber(size, 0, sizeBytes);
    if (id === TAGS) {
      check(length <= TAGS_LIMIT_BYTES);
      findings.mayKeepPosition ||= showsPosition(readText(await file.read(start, length)));
    } else if (id === TRACKS) {
      const tracks = await file.read(start, Math.min(length, TAGS_LIMIT_BYTES));
      findings.mayKeepPosition ||= SUBTITLES_CODEC.test(readText(tracks));
    }
    start += length;
  }
};

/** The leading zero bits of a number tell its length. */
function measureNumber(bytes: Bytes, start: number): number {
  const length = Math.clz32(readNumber(bytes, start, 1)) - 23;
  check(length <= 8);
  return length;
}
