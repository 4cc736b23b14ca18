/** The format of a file, and the edits that remove its metadata. */
import { FileWindow } from "./bytes.js";
import { Findings, type Parser } from "./findings.js";
import { parseGif } from "./formats/gif.js";
import { parseHeif } from "./formats/heif.js";
import { parseJpeg } from "./formats/jpeg.js";
import { parseMp4 } from "./formats/mp4.js";
import { parsePng } from "./formats/png.js";
import { searchFirstTags, searchMatroskaTags } from "./formats/tags.js";
import { parseWebp } from "./formats/webp.js";
import { searchRange } from "./position.js";
import { claimsMedia, findFormat, HEAD_BYTES, type Layout } from "./signatures.js";

/** A picture's parser reads nearly all of it, and a video's parser jumps. */
const PICTURE_WINDOW_BYTES = 1024 * 1024;
const OTHER_WINDOW_BYTES = 8 * 1024;

export interface Inspection {
  /** "" if the bytes tell none. */
  mediaType: string;
  findings: Findings;
}

const cannotClean: Parser = async (_, findings) => {
  findings.mayKeepPosition = true;
};

const PARSERS: Record<Layout, Parser | undefined> = {
  jpeg: parseJpeg,
  png: parsePng,
  webp: parseWebp,
  gif: parseGif,
  heif: parseHeif,
  mp4: parseMp4,
  matroska: searchMatroskaTags,
  tags: searchFirstTags,
  tiff: cannotClean,
  opaque: cannotClean,
  none: undefined,
};

/** Never rejects. A damaged or unreadable file may keep its position. */
export async function inspectFile(file: File): Promise<Inspection> {
  const inspection = { mediaType: "", findings: new Findings() };
  try {
    const [mediaType, layout] = findFormat(await new FileWindow(file, 0).readUpTo(0, HEAD_BYTES), file.size);
    inspection.mediaType = mediaType;
    const window = new FileWindow(file, mediaType.startsWith("image/") ? PICTURE_WINDOW_BYTES : OTHER_WINDOW_BYTES);
    if (layout) {
      await PARSERS[layout]?.(window, inspection.findings);
    } else if (claimsMedia(file)) {
      // It may be a damaged photo, but also one that the app has encrypted.
      inspection.findings.mayKeepPosition = await searchRange(window, { start: 0, end: file.size });
    }
  } catch {
    inspection.findings.mayKeepPosition = true;
  }
  return inspection;
}
