/** The content of a message with a file, as pages and back ends write it. */

export const IMAGE = 2;
export const FILE = 8;

/** The formats that all browsers draw, unlike HEIC and TIFF. An SVG file can contain scripts. Some pickers name none. */
const PICTURE_TYPE = /^image\/(p?jpe?g|a?png|gif|webp|avif|(x-ms-)?bmp|x-icon|vnd\.microsoft\.icon|\*)\s*(;|$)/i;
const VAGUE_TYPE = /^(application\/octet-stream|[^/]*\/\*|[^/]*)$/i;
/** The server has the same table, for the type with which it serves a file. */
const TYPES_BY_SUFFIX = new Map(
  Object.entries({
    apng: "image/apng",
    avif: "image/avif",
    bmp: "image/bmp",
    gif: "image/gif",
    ico: "image/x-icon",
    jpeg: "image/jpeg",
    jpg: "image/jpeg",
    png: "image/png",
    webp: "image/webp",
    aac: "audio/aac",
    flac: "audio/flac",
    m4a: "audio/mp4",
    mp3: "audio/mpeg",
    oga: "audio/ogg",
    ogg: "audio/ogg",
    opus: "audio/ogg",
    wav: "audio/wav",
    weba: "audio/webm",
    m4v: "video/mp4",
    mov: "video/quicktime",
    mp4: "video/mp4",
    ogv: "video/ogg",
    webm: "video/webm",
  }),
);

interface Described {
  name: string;
  size?: number | undefined;
  type: string;
}

export function isPicture(mediaType: string): boolean {
  return PICTURE_TYPE.test(mediaType);
}

/** Whether a media type names no format, as with many pickers. */
export function isVague(mediaType: string): boolean {
  return VAGUE_TYPE.test(mediaType);
}

/** Returns the file's media type. If that names no format, the suffix of its name decides. */
export function findMediaType({ name, type }: Described): string {
  const suffix = /\.(\w+)$/.exec(name)?.[1] ?? "";
  return (isVague(type) && TYPES_BY_SUFFIX.get(suffix.toLowerCase())) || type;
}

/** Returns the content without the file's address. */
export function describeFile(file: Described, showsAsPicture = isPicture(findMediaType(file))): object {
  const { name, size } = file;
  const mediaType = findMediaType(file) || undefined;
  return showsAsPicture ? { type: IMAGE, name, size } : { type: FILE, name, size, media_type: mediaType };
}

/** Returns a length as WuKongIM's SDKs have it, in whole seconds. Recorders give Infinity if they don't know it. */
export function toSeconds(lengthS = 0): number | undefined {
  return Number.isFinite(lengthS) && lengthS > 0 ? Math.max(Math.round(lengthS), 1) : undefined;
}
