/** The format of a file, judged by its first bytes. The client uses it to decide whether it needs the code for media. */
import { findMediaType } from "../file-content.js";

export const HEAD_BYTES = 256;

/** How a format holds its metadata. "tags" are at the beginning, "opaque" ones can't be read, and "none" has no metadata. */
export type Layout =
  "jpeg" | "png" | "webp" | "gif" | "heif" | "mp4" | "matroska" | "tags" | "tiff" | "opaque" | "none";

/** An unknown format has no layout. The media type is "" if the bytes tell none. */
type Format = [mediaType: string, layout?: Layout];

/** How the files of each format begin. "?" stands for any byte. */
const SIGNATURES: [signature: string, ...Format][] = [
  ["\xff\xd8\xff", "image/jpeg", "jpeg"],
  ["\x89PNG\r\n\x1a\n", "image/png", "png"],
  ["RIFF????WEBP", "image/webp", "webp"],
  ["GIF8?a", "image/gif", "gif"],
  ["BM????????????\x28\0\0\0", "image/bmp", "none"],
  ["BM????\0\0\0\0", "image/bmp", "none"],
  ["\0\0\x01\0?\0", "image/x-icon", "none"],
  ["\x1a\x45\xdf\xa3", "video/webm", "matroska"],
  ["OggS\0", "audio/ogg", "tags"],
  ["fLaC", "audio/flac", "tags"],
  ["ID3?\0", "audio/mpeg", "tags"],
  ["RIFF????WAVE", "audio/wav", "tags"],
  ["RIFF????AVI ", "video/x-msvideo", "tags"],
  ["FLV\x01", "video/x-flv", "tags"],
  ["\x30\x26\xb2\x75", "video/x-ms-asf", "tags"],
  // DNG and most other raw formats are TIFF too.
  ["II*\0", "", "tiff"],
  ["MM\0*", "", "tiff"],
  // BigTIFF, and the raw formats of Olympus, Panasonic, Fujifilm and Sigma.
  ...["II+\0", "MM\0+", "IIRO???\0", "IIRS???\0", "MMOR\0", "IIU\0", "FUJIFILMCCD", "FOVb"].map(toOpaque),
  // JPEG XL, JPEG 2000, Photoshop, and the AVCHD of camcorders.
  ...["\0\0\0\x0cJXL ", "\0\0\0\x0cjP  ", "8BPS\0", `????G\x40\0${"?".repeat(189)}G`].map(toOpaque),
];

const VIDEO_BRAND = /^(iso.|mp4[12]|mp71|avc1|M4V.|f4v |dash|cmf.|msdh|piff|isml|mmp4|MSNV|XAVC|CAEP|FACE|KDDI)$/i;

function toOpaque(signature: string): [string, ...Format] {
  return [signature, "", "opaque"];
}

/** Pictures, raw photos and videos have the same boxes, but only videos can do without the box `meta`. */
function findFormatOfBrands([major = "", , ...compatible]: string[]): Format {
  const hasBrand = (pattern: RegExp) => [major, ...compatible].some((brand) => pattern.test(brand));
  if (hasBrand(/avi[fs]/)) {
    return ["image/avif", "heif"];
  }
  if (hasBrand(/he[iv][cxms]|m[is]f1/)) {
    return ["image/heic", "heif"];
  }
  if (major === "qt  ") {
    return ["video/quicktime", "mp4"];
  }
  if (major.startsWith("3g")) {
    return ["video/3gpp", "mp4"];
  }
  if (/M4[AB] /.test(major)) {
    return ["audio/mp4", "mp4"];
  }
  return VIDEO_BRAND.test(major) ? ["video/mp4", "mp4"] : ["", "opaque"];
}

/** head: the file's first HEAD_BYTES. */
export function findFormat(head: Uint8Array, sizeBytes: number): Format {
  const text = String.fromCharCode(...head);
  const boxBytes = head.subarray(0, 4).reduce((value, byte) => value * 256 + byte, 0);
  const firstBox = boxBytes <= sizeBytes ? text.slice(4, 8) : "";
  if (firstBox === "ftyp") {
    return findFormatOfBrands(text.slice(8, boxBytes).match(/[\s\S]{4}/g) ?? []);
  }
  // Early QuickTime files have no brand.
  if (["moov", "mdat", "wide", "free", "skip"].includes(firstBox)) {
    return ["video/quicktime", "mp4"];
  }
  const matches = (signature: string) => [...signature].every((each, index) => each === "?" || each === text[index]);
  const [, ...format] = SIGNATURES.find(([signature]) => matches(signature)) ?? ["", ""];
  return format;
}

/** Whether a file's media type or name says that it is a picture, a video or a sound. A drawing in SVG is a document. */
export function claimsMedia(file: { name: string; type: string }): boolean {
  return /^(image\/(?!svg)|video\/|audio\/)/i.test(findMediaType(file));
}
