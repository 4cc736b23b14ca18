/** The search for a GPS position, in files that can't be cleaned. It needs no Blob, so it runs on all platforms. */
import { type ByteSource, FileWindow, readNumber, readText } from "./bytes.js";
import { Findings, type Parser } from "./findings.js";
import type { Range } from "./formats/boxes.js";
import { parseHeif } from "./formats/heif.js";
import { parseMp4 } from "./formats/mp4.js";
import { searchMatroskaTags, showsPosition } from "./formats/tags.js";
import { findFormat, HEAD_BYTES, type Layout } from "./signatures.js";

/** Pictures have their metadata before or after their pixels. */
const END_BYTES = 256 * 1024;
const WINDOW_BYTES = 8 * 1024;
const TIFF_HEADER = /II\*\0|MM\0\*/g;
/** The location of 3GP and MP4, and metadata in PNG that is compressed or encoded, and so may hide one. */
const OTHER_POSITION = /\0\0[\s\S]{2}loci\0|Raw profile type (exif|APP1|xmp)|zTXtXML:|adobe\.xmp\0[^\0<]\0/;
const GPS_TAG = 0x8825;
const COORDINATE_TAGS = [2, 4];
const ENTRY_BYTES = 12;
const COORDINATE_BYTES = 24;

/** These formats may have their metadata anywhere. */
const PARSERS: { [Name in Layout]?: Parser } = { heif: parseHeif, mp4: parseMp4, matroska: searchMatroskaTags };

/**
 * Returns true also for a format whose metadata can't be read. Rejects if the file can't be read.
 *
 * claimsMedia: the file is searched even if its format is unknown. Otherwise it counts as a document or an archive.
 */
export async function hasPosition(source: ByteSource, claimsMedia: boolean): Promise<boolean> {
  const file = new FileWindow(source, WINDOW_BYTES);
  const [, layout] = findFormat(await file.readUpTo(0, HEAD_BYTES), file.size);
  if (!layout && !claimsMedia) {
    return false;
  }
  const findings = new Findings();
  await (layout && PARSERS[layout])?.(file, findings).catch(ignoreDamage);
  if (layout === "opaque" || findings.mayKeepPosition) {
    return true;
  }
  for (const range of [...findings.edits, { start: 0, end: file.size }]) {
    if (await searchRange(file, range)) {
      return true;
    }
  }
  return false;
}

/** Searches the beginning and the end of a range for coordinates, as text or in EXIF data. */
export async function searchRange(file: FileWindow, { start, end }: Range): Promise<boolean> {
  const length = end - start <= 2 * END_BYTES ? end - start : END_BYTES;
  for (const from of new Set([start, end - length])) {
    const text = readText(await file.read(from, length));
    if (showsPosition(text) || OTHER_POSITION.test(text)) {
      return true;
    }
    const headers = new RegExp(TIFF_HEADER);
    for (let header = headers.exec(text); header; header = headers.exec(text)) {
      if (await hasCoordinates(file, from + header.index, header[0].startsWith("II")).catch(ignoreDamage)) {
        return true;
      }
    }
  }
  return false;
}

/** Cameras without a signal write GPS data that has no coordinates, and Android's picker replaces them by zeros. */
async function hasCoordinates(file: FileWindow, tiffStart: number, isLittleEndian: boolean): Promise<boolean> {
  const readAt = async (offset: number, length: number) =>
    readNumber(await file.read(tiffStart + offset, length), 0, length, isLittleEndian);
  const findValues = async (directory: number, tags: number[]) => {
    const entries = await file.readUpTo(tiffStart + directory + 2, (await readAt(directory, 2)) * ENTRY_BYTES);
    const values: number[] = [];
    for (let start = 0; start + ENTRY_BYTES <= entries.length; start += ENTRY_BYTES) {
      if (tags.includes(readNumber(entries, start, 2, isLittleEndian))) {
        values.push(readNumber(entries, start + 8, 4, isLittleEndian));
      }
    }
    return values;
  };
  const [gps] = await findValues(await readAt(4, 4), [GPS_TAG]);
  for (const offset of gps ? await findValues(gps, COORDINATE_TAGS) : []) {
    // The degrees, minutes and seconds are fractions.
    const fractions = await file.read(tiffStart + offset, COORDINATE_BYTES);
    if ([0, 8, 16].some((start) => readNumber(fractions, start, 4) > 0)) {
      return true;
    }
  }
  return false;
}

function ignoreDamage(error: unknown): void {
  if (!(error instanceof RangeError)) {
    throw error;
  }
}
