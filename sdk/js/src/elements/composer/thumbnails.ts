/** The thumbnails of a draft's pictures. Each is a small copy, so that the page keeps no decoded photo. */
import { findMediaType } from "../../file-content.js";
import { createContext, isCanvasTruthful } from "../../media/drawing.js";
import { waitForEvent } from "../../media/events.js";
import type { Size } from "../../media/findings.js";
import { DECODING_LIMIT_PIXELS, scaleSize } from "../../media/plan.js";
import { h, type VNode } from "../dom.js";
import { drawIcon } from "../icons.js";
import type { Draft } from "./draft.js";

/** Three times the size on the page, for the screens of phones. */
const SIDE_PX = 144;
/** Decoders skip pixels when they resize, so the canvas does the last step. */
const DECODED_SIDE_PX = 2 * SIDE_PX;
/** A file may first have to come from a cloud drive. */
const LOAD_LIMIT_MS = 10_000;
/** An SVG file can contain scripts, so it never gets a URL. */
const PICTURE_TYPE = /^image\/(?!svg)/i;
const PLACEHOLDER = h("span.thumbnail", {}, drawIcon("picture"));

/** Undefined for a picture that the browser cannot show. */
const thumbnails = new WeakMap<File, VNode | undefined>();
/** Ten decoded photos at once would take gigabytes. */
let lastTurn = Promise.resolve();
let createdCount = 0;

/** Returns the thumbnail of a file, or its room until the draft notifies. Other files than pictures have none. */
export function drawThumbnail(draft: Draft, file: File): VNode | undefined {
  if (!thumbnails.has(file) && PICTURE_TYPE.test(findMediaType(file))) {
    thumbnails.set(file, PLACEHOLDER);
    lastTurn = lastTurn.then(() => createThumbnail(draft, file));
  }
  return thumbnails.get(file);
}

async function createThumbnail(draft: Draft, file: File): Promise<void> {
  if (!draft.files.some((each) => each.file === file)) {
    thumbnails.delete(file);
    return;
  }
  const copy = await shrink(file).catch(() => undefined);
  const ref = (image: HTMLImageElement) => copy && show(image, copy);
  thumbnails.set(file, copy && h("span.thumbnail", {}, h("img", { key: createdCount++, alt: "", ref })));
  draft.notify();
}

/** Returns the middle square of a picture. */
async function shrink(file: File): Promise<Blob | undefined> {
  const size = await measure(file);
  if (size.width * size.height > DECODING_LIMIT_PIXELS || !isCanvasTruthful()) {
    return undefined;
  }
  const decoded = scaleSize(size, Math.min(1, DECODED_SIDE_PX / Math.min(size.width, size.height)));
  const bitmap = await createImageBitmap(file, { resizeWidth: decoded.width });
  const { width, height } = scaleSize(bitmap, SIDE_PX / Math.min(bitmap.width, bitmap.height));
  const context = createContext({ width: SIDE_PX, height: SIDE_PX });
  context.drawImage(bitmap, (SIDE_PX - width) / 2, (SIDE_PX - height) / 2, width, height);
  bitmap.close();
  return context.canvas.convertToBlob();
}

/** Reads a picture's size without decoding it. Rejects if the browser lacks the format, or the page forbids `blob:`. */
async function measure(file: File): Promise<Size> {
  const image = new Image();
  const url = URL.createObjectURL(file);
  try {
    image.src = url;
    await waitForEvent(image, "load", LOAD_LIMIT_MS, undefined);
    return { width: image.naturalWidth, height: image.naturalHeight };
  } finally {
    URL.revokeObjectURL(url);
  }
}

/** The URL exists only while the image loads, so none is left however the draft ends. */
function show(image: HTMLImageElement, copy: Blob): void {
  const url = URL.createObjectURL(copy);
  image.onerror = () => URL.revokeObjectURL(url);
  image.onload = () => {
    URL.revokeObjectURL(url);
    // An image loads again when its element moves into another window.
    image.onerror = () => show(image, copy);
  };
  image.src = url;
}
