/** The content of a message with a file, as pages and back ends write it. */

export const IMAGE = 2;
export const FILE = 8;

/** The formats that all browsers draw, unlike HEIC and TIFF. An SVG file can contain scripts. Some pickers name none. */
const PICTURE_TYPE = /^image\/(p?jpe?g|a?png|gif|webp|avif|(x-ms-)?bmp|x-icon|vnd\.microsoft\.icon|\*)\s*(;|$)/i;

export function isPicture(mediaType: string): boolean {
  return PICTURE_TYPE.test(mediaType);
}

/** Returns the content without the file's address. */
export function describeFile({ name, size, type }: { name: string; size?: number | undefined; type: string }): object {
  return isPicture(type) ? { type: IMAGE, name, size } : { type: FILE, name, size, media_type: type || undefined };
}
