/** PNG: keeps the chunks that decide how the picture or its animation looks. */
import { type Bytes, check, joinBytes, readNumber, readText, writeNumber, writeText } from "../bytes.js";
import type { Parser } from "../findings.js";
import { readOrientation, writeOrientation } from "./exif.js";

const SIGNATURE_BYTES = 8;
/** A decoder needs each chunk whose name begins with a capital. */
const KEPT_CHUNK = /^([A-Z]...|tRNS|gAMA|cHRM|sRGB|iCCP|cICP|mDC[Vv]|cLL[Ii]|sBIT|bKGD|pHYs|acTL|fcTL|fdAT)$/;
const EXIF_LIMIT_BYTES = 1024 * 1024;

export const parsePng: Parser = async (file, findings) => {
  let hasPixels = false;
  for (let start = SIGNATURE_BYTES; start < file.size;) {
    const header = await file.read(start, 8);
    const length = readNumber(header, 0, 4);
    const name = readText(header, 4, 4);
    const end = start + 12 + length;
    check(/^[a-z]{4}$/i.test(name) && end <= file.size);
    hasPixels ||= name === "IDAT";
    findings.isAnimated ||= name === "acTL";
    if (name === "IEND") {
      return findings.replace(end, file.size);
    }
    if (name === "IHDR") {
      const body = await file.read(start + 8, 8);
      findings.storedSize = { width: readNumber(body, 0, 4), height: readNumber(body, 4, 4) };
    } else if (name === "eXIf") {
      const orientation = readOrientation(await file.read(start + 8, Math.min(length, EXIF_LIMIT_BYTES)));
      findings.replace(start, end, ...(orientation > 1 ? [writeChunk(name, writeOrientation(orientation))] : []));
      // Browsers ignore an orientation that follows the pixels.
      findings.orientation = hasPixels ? findings.orientation : orientation;
    } else if (!KEPT_CHUNK.test(name)) {
      findings.replace(start, end);
    }
    start = end;
  }
};

function writeChunk(name: string, body: Bytes): Bytes {
  const checked = joinBytes(writeText(name), body);
  return joinBytes(writeNumber(body.length, 4), checked, writeNumber(computeCrc32(checked), 4));
}

function computeCrc32(bytes: Bytes): number {
  let crc = ~0;
  for (const byte of bytes) {
    crc ^= byte;
    for (let bit = 0; bit < 8; bit++) {
      crc = (crc >>> 1) ^ (crc & 1 ? 0xedb88320 : 0);
    }
  }
  return ~crc >>> 0;
}
