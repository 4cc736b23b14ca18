/** The format of a file, judged by its bytes, and the edits that remove its metadata. */
import { type Bytes, FileWindow, readNumber, readText } from "./bytes.js";
import { Findings, type Parser } from "./findings.js";
import { parseGif } from "./formats/gif.js";
import { parseHeif } from "./formats/heif.js";
import { parseJpeg } from "./formats/jpeg.js";
import { parseMp4 } from "./formats/mp4.js";
import { parsePng } from "./formats/png.js";
import { searchFirstTags, searchMatroskaTags } from "./formats/tags.js";
import { parseWebp } from "./formats/webp.js";

const HEAD_BYTES = 256;
/** A picture's parser reads nearly all of it, and a video's parser jumps. */
const PICTURE_WINDOW_BYTES = 1024 * 1024;
const OTHER_WINDOW_BYTES = 8 * 1024;

export interface Inspection {
  /** "" if the bytes tell none. */
  mediaType: string;
  findings: Findings;
}

type Format = [mediaType: string, parse?: Parser];

const cannotClean: Parser = async (_, findings) => {
  findings.mayKeepPosition = true;
};

/** How the files of each format begin. "?" stands for any byte. */
const SIGNATURES: [signature: string, ...Format][] = [
  ["\xff\xd8\xff", "image/jpeg", parseJpeg],
  ["\x89PNG\r\n\x1a\n", "image/png", parsePng],
  ["RIFF????WEBP", "image/webp", parseWebp],
  ["GIF8?a", "image/gif", parseGif],
  ["BM????????????\x28\0\0\0", "image/bmp"],
  ["BM????\0\0\0\0", "image/bmp"],
  ["\0\0\x01\0?\0", "image/x-icon"],
  ["\x1a\x45\xdf\xa3", "video/webm", searchMatroskaTags],
  ["OggS\0", "audio/ogg", searchFirstTags],
  ["fLaC", "audio/flac", searchFirstTags],
  ["ID3?\0", "audio/mpeg", searchFirstTags],
  ["RIFF????WAVE", "audio/wav", searchFirstTags],
  ["RIFF????AVI ", "video/x-msvideo", searchFirstTags],
  ["FLV\x01", "video/x-flv", searchFirstTags],
  ["\x30\x26\xb2\x75", "video/x-ms-asf", searchFirstTags],
  // TIFF and BigTIFF, with DNG and most other raw formats. Then those of Olympus, Panasonic, Fujifilm and Sigma.
  ...["II*\0", "MM\0*", "II+\0", "MM\0+", "IIRO", "IIRS", "MMOR", "IIU\0", "FUJIFILMCCD", "FOVb"].map(toUncleaned),
  // JPEG XL, JPEG 2000, Photoshop, and the AVCHD of camcorders.
  ...["\0\0\0\x0cJXL ", "\0\0\0\x0cjP  ", "8BPS\0", `????G\x40\0${"?".repeat(189)}G`].map(toUncleaned),
];

const VIDEO_BRAND = /^(iso.|mp4[12]|mp71|avc1|M4V.|f4v |dash|cmf.|msdh|piff|isml|mmp4|MSNV|XAVC|CAEP|FACE|KDDI)$/i;

function toUncleaned(signature: string): [string, ...Format] {
  return [signature, "", cannotClean];
}

/** Pictures, raw photos and videos have the same boxes, but only videos can do without the box `meta`. */
function findFormatOfBrands([major = "", , ...compatible]: string[]): Format {
  const hasBrand = (pattern: RegExp) => [major, ...compatible].some((brand) => pattern.test(brand));
  if (hasBrand(/avi[fs]/)) {
    return ["image/avif", parseHeif];
  }
  if (hasBrand(/he[iv][cxms]|m[is]f1/)) {
    return ["image/heic", parseHeif];
  }
  if (major === "qt  ") {
    return ["video/quicktime", parseMp4];
  }
  if (major.startsWith("3g")) {
    return ["video/3gpp", parseMp4];
  }
  if (/M4[AB] /.test(major)) {
    return ["audio/mp4", parseMp4];
  }
  return VIDEO_BRAND.test(major) ? ["video/mp4", parseMp4] : ["", cannotClean];
}

function findFormat(head: Bytes, sizeBytes: number): Format {
  const text = readText(head);
  const firstBox = head.length >= 8 && readNumber(head, 0, 4) <= sizeBytes ? text.slice(4, 8) : "";
  if (firstBox === "ftyp") {
    return findFormatOfBrands(text.slice(8, readNumber(head, 0, 4)).match(/.{4}/gs) ?? []);
  }
  // Early QuickTime files have no brand.
  if (["moov", "mdat", "wide", "free", "skip"].includes(firstBox)) {
    return ["video/quicktime", parseMp4];
  }
  const matches = (signature: string) => [...signature].every((each, index) => each === "?" || each === text[index]);
  const [, ...format] = SIGNATURES.find(([signature]) => matches(signature)) ?? ["", ""];
  return format;
}

/** Never rejects. A damaged or unreadable file may keep its position. */
export async function inspectFile(file: Blob): Promise<Inspection> {
  const inspection = { mediaType: "", findings: new Findings() };
  try {
    const head = await new FileWindow(file, 0).readUpTo(0, HEAD_BYTES);
    const [mediaType, parse] = findFormat(head, file.size);
    inspection.mediaType = mediaType;
    const windowBytes = mediaType.startsWith("image/") ? PICTURE_WINDOW_BYTES : OTHER_WINDOW_BYTES;
    // A file that claims to be a photo or video, but begins like none, may be a damaged one.
    const claimsMedia = /^(image\/(jpeg|png|webp|hei[cf]|avif)|video\/(mp4|quicktime|3gpp))/.test(file.type);
    inspection.findings.mayKeepPosition = claimsMedia && !mediaType && file.size > HEAD_BYTES;
    await parse?.(new FileWindow(file, windowBytes), inspection.findings);
  } catch {
    inspection.findings.mayKeepPosition = true;
  }
  return inspection;
}
