/** MP4, QuickTime and 3GP: blanks the boxes with metadata. The tracks stay, with their rotation and colours. */
import { type Bytes, check, type FileWindow, readNumber, readText } from "../bytes.js";
import type { Findings, Parser } from "../findings.js";
import { type Box, blankBox, readBoxes } from "./boxes.js";

const CONTAINERS = ["moov", "trak", "mdia", "minf", "stbl", "moof", "traf"];
const DEPTH_LIMIT_COUNT = 8;
/** An editor may leave the earlier metadata in `free` or `skip`. Samsung's phones append `sefd`. */
const METADATA = ["udta", "meta", "meco", "uuid", "XMP_", "free", "skip", "sefd"];
/** How the ids of those boxes `uuid` begin that players need: for 360° video, and for the fragments and keys of PIFF. */
const PLAYERS_UUIDS = [0xffcc8263, 0x6d1d9b05, 0xd4807ef2, 0xa2394f52, 0x8974dbce, 0xd08a4f18];
/** The index of a dashboard camera's positions, and a compressed `moov`. */
const UNCLEANED = ["gps ", "cmov"];
/**
 * The tracks in which cameras record their way: GoPro's, Google's, Sony's, DJI's and Apple's. Drones also write it into
 * subtitles, and frames of Motion JPEG may have EXIF.
 */
const POSITION_TRACK = /^(gpmd|camm|rtmd|djmd|mebx.*location|tx3g|text|wvtt|jpeg|mjp[ab])/s;
const DESCRIPTION_LIMIT_BYTES = 8 * 1024;

export const parseMp4: Parser = async (file, findings) => {
  let hasMovie = false;
  for await (const box of readBoxes(file, 0, file.size)) {
    hasMovie ||= box.type === "moov";
    await cleanBox(file, findings, box);
  }
  check(hasMovie);
};

export async function cleanBox(file: FileWindow, findings: Findings, box: Box, depth = 0): Promise<void> {
  const { type, bodyStart, end } = box;
  if (CONTAINERS.includes(type)) {
    check(depth < DEPTH_LIMIT_COUNT);
    for await (const child of readBoxes(file, bodyStart, end)) {
      await cleanBox(file, findings, child, depth + 1);
    }
  } else if (type === "stsd") {
    const descriptions = await file.read(bodyStart, Math.min(end - bodyStart, DESCRIPTION_LIMIT_BYTES));
    // The first description's type follows the version, the count and its size.
    findings.mayKeepPosition ||= POSITION_TRACK.test(readText(descriptions, 12));
  } else if (type === "mvhd" || type === "tkhd") {
    const header = await file.read(bodyStart, Math.min(end - bodyStart, DESCRIPTION_LIMIT_BYTES));
    (type === "mvhd" ? readLength : readTrackSize)(findings, header);
  } else if (UNCLEANED.includes(type)) {
    findings.mayKeepPosition = true;
  } else if (METADATA.includes(type) && !(await isForPlayers(file, box))) {
    blankBox(findings, box);
  }
}

function readLength(findings: Findings, header: Bytes): void {
  const timeBytes = header[0] === 1 ? 8 : 4;
  const unitsPerSecond = readNumber(header, 4 + 2 * timeBytes, 4);
  const units = readNumber(header, 8 + 2 * timeBytes, timeBytes);
  // With all bits set, the length is unknown.
  findings.lengthS = unitsPerSecond > 0 && units < 256 ** timeBytes - 1 ? units / unitsPerSecond : 0;
}

/** The header ends with a matrix, and the width and height as numbers with a fraction. */
function readTrackSize(findings: Findings, header: Bytes): void {
  const matrixStart = header[0] === 1 ? 52 : 40;
  const [width, height] = [readNumber(header, matrixStart + 36, 2), readNumber(header, matrixStart + 40, 2)];
  if (width > 0 && !findings.storedSize) {
    const isTurned = readNumber(header, matrixStart, 4) === 0;
    findings.storedSize = isTurned ? { width: height, height: width } : { width, height };
  }
}

async function isForPlayers(file: FileWindow, { type, bodyStart }: Box): Promise<boolean> {
  return type === "uuid" && PLAYERS_UUIDS.includes(readNumber(await file.read(bodyStart, 4), 0, 4));
}
