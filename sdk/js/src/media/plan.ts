/** The rules for which pictures are shrunk and get a cover, and at what size. */

import { isPicture } from "../file-content.js";
import { fitBubble } from "./bubble-size.js";
import type { Size } from "./findings.js";
import type { MediaMode } from "./types.js";

const SHORT_SIDE_PX = 1200;
const SMALL_JPEG_BYTES = 300_000;
const SMALL_PNG_BYTES = 1_000_000;
/** Screenshots have up to 0.25, and photos about 1.5. */
const PHOTO_BYTES_PER_PIXEL = 0.75;
/** A smaller picture is its own cover. */
export const COVERLESS_BYTES = 100_000;
const COVER_PIXEL_RATIO = 2;
/** How systems name screenshots in some languages. Their bytes may look like a photo's, as with a JPEG or a wallpaper. */
const SCREENSHOT_NAME = /screen[ _-]?(shot|cap)|bildschirmfoto|capture d.[ée]|captura de|截屏|截图|スクリーンショット/i;
const HALVED_SIDE_PX = 4000;
/** A decoded picture takes four bytes a pixel. A larger one could end the page, and again after each reload. */
export const DECODING_LIMIT_PIXELS = 110_000_000;

export interface Area extends Size {
  x: number;
  y: number;
}

export interface PictureFacts {
  name: string;
  mediaType: string;
  /** Without the metadata. */
  sizeBytes: number;
  /** Undefined if only a decoder can tell. */
  size: Size | undefined;
  isAnimated: boolean;
}

/** A picture that turns out to have transparent pixels gets neither. */
export interface PicturePlan {
  shrinks: boolean;
  wantsCover: boolean;
  /** Set for a photo that is so large that the decoder should halve it. */
  fullSize?: Size;
}

export function planPicture(picture: PictureFacts, mode: MediaMode, wantsCover: boolean): PicturePlan {
  const { mediaType, sizeBytes, size, isAnimated } = picture;
  if (isAnimated || (size && size.width * size.height > DECODING_LIMIT_PIXELS)) {
    return { shrinks: false, wantsCover: false };
  }
  const shrinks = mode === "small" && isLargePhoto(picture);
  const isHuge = mediaType === "image/jpeg" && size && Math.min(size.width, size.height) >= HALVED_SIDE_PX;
  return {
    shrinks,
    wantsCover: wantsCover && (shrinks || (isPicture(mediaType) && sizeBytes > COVERLESS_BYTES)),
    ...(isHuge && { fullSize: size }),
  };
}

function isLargePhoto({ name, mediaType, sizeBytes, size = { width: 0, height: 0 } }: PictureFacts): boolean {
  if (mediaType !== "image/heic" && SCREENSHOT_NAME.test(name.normalize())) {
    return false;
  }
  switch (mediaType) {
    case "image/jpeg":
      return sizeBytes > SMALL_JPEG_BYTES && Math.min(size.width, size.height) > SHORT_SIDE_PX;
    case "image/png":
      return sizeBytes > SMALL_PNG_BYTES && sizeBytes > PHOTO_BYTES_PER_PIXEL * size.width * size.height;
    default:
      // Most recipients cannot show it, whatever its size.
      return mediaType === "image/heic";
  }
}

/** The short side is limited, so that a panorama or a long page stays readable. */
export function findSmallSize(size: Size): Size {
  return scaleSize(size, Math.min(1, SHORT_SIDE_PX / Math.min(size.width, size.height)));
}

/** Returns the middle part of a picture that its bubble shows, and the size of the cover. */
export function findCoverCut(picture: Size): { area: Area; size: Size } {
  const bubble = fitBubble(picture);
  const scale = Math.min(picture.width / bubble.width, picture.height / bubble.height);
  const { width, height } = scaleSize(bubble, scale);
  const area = { x: (picture.width - width) >> 1, y: (picture.height - height) >> 1, width, height };
  return { area, size: scaleSize(bubble, Math.min(scale, COVER_PIXEL_RATIO)) };
}

export function scaleSize({ width, height }: Size, scale: number): Size {
  return { width: Math.max(1, Math.round(width * scale)), height: Math.max(1, Math.round(height * scale)) };
}
