/** Smaller copies of a picture, drawn on canvases. It runs in a worker or in the page. */
import type { Size } from "./findings.js";
import { type Area, findCoverCut, findSmallSize, type PicturePlan } from "./plan.js";

const PHOTO_QUALITY = 0.75;
const COVER_QUALITY = 0.6;
/** On iOS, a larger canvas stays blank. */
const CANVAS_LIMIT_PIXELS = 4096 * 4096;
/** A power of two, so that halved tiles join without seams. */
const TILE_PX = 1024;
const WORK_SLICE_MS = 10;
const TEST_COLOUR = [200, 120, 40, 255];
const TEST_TOLERANCE = 8;

type Context = OffscreenCanvasRenderingContext2D;

export interface Drawings {
  /** Of the picture as the browser shows it. Unset if it cannot be decoded. */
  size?: Size;
  small?: { blob: Blob; size: Size };
  cover?: Blob;
  /** Why a planned copy is missing. Unset if the rules leave it out, as for a transparent picture. */
  failure?: string;
}

/** Rejects if the browser cannot decode the file. After a later failure, it returns the copies that it has so far. */
export async function drawPicture(file: Blob, plan: PicturePlan): Promise<Drawings> {
  const { fullSize } = plan;
  // Firefox looks for the format in a Blob's first part only, which has two bytes once a photo's EXIF is cut out.
  const whole = new Blob([await file.arrayBuffer()], { type: file.type });
  // WebKit copies the decoded picture into the bitmap, so a smaller bitmap saves much memory.
  const bitmap = await createImageBitmap(whole, fullSize && { resizeWidth: divideSize(fullSize, 2).width });
  const area = { x: 0, y: 0, width: bitmap.width, height: bitmap.height };
  const shownSize = fullSize ?? { width: area.width, height: area.height };
  const drawings: Drawings = { size: shownSize };
  const isOpaque = file.type === "image/jpeg";
  let small: OffscreenCanvas | undefined;
  try {
    if (plan.shrinks) {
      const size = findSmallSize(shownSize);
      small = await scale(bitmap, area, size, isOpaque);
      if (small) {
        bitmap.close();
        drawings.small = { blob: await encode(small, PHOTO_QUALITY), size };
      }
    }
    // A PNG that was not shrunk after all has transparent pixels, perhaps outside of the cover.
    const cover = plan.wantsCover && (small || isOpaque || !plan.shrinks) && (await drawCover(small ?? bitmap));
    return cover ? { ...drawings, cover } : drawings;
  } catch (error) {
    return { ...drawings, failure: String(error) };
  } finally {
    bitmap.close();
    release(small);
  }
}

/** Resolves to undefined if the picture has transparent pixels. */
export async function drawCover(picture: ImageBitmap | OffscreenCanvas): Promise<Blob | undefined> {
  const { area, size } = findCoverCut(picture);
  const canvas = await scale(picture, area, size, false);
  return canvas && encode(canvas, COVER_QUALITY).finally(() => release(canvas));
}

function encode(canvas: OffscreenCanvas, quality: number): Promise<Blob> {
  return canvas.convertToBlob({ type: "image/jpeg", quality });
}

/**
 * Halves the picture repeatedly, because Firefox and WebKit skip pixels in a larger step. Tiles keep the canvases small,
 * and the pauses of a page short. Resolves to undefined if the result would lose transparency or need too large a canvas.
 */
async function scale(
  picture: CanvasImageSource,
  area: Area,
  size: Size,
  isOpaque: boolean,
): Promise<OffscreenCanvas | undefined> {
  const divisor = 2 ** Math.max(0, Math.floor(Math.log2(area.width / size.width)));
  const halvedSize = divideSize(area, divisor);
  if (halvedSize.width * halvedSize.height > CANVAS_LIMIT_PIXELS) {
    return undefined;
  }
  if (!isCanvasTruthful()) {
    throw new Error(
      "the browser's fingerprinting protection blocks reading canvas pixels, so the image cannot be resized",
    );
  }
  const halved = createContext(halvedSize);
  let pausedAtMs = performance.now();
  for (const { x, y, width, height } of listTiles(area)) {
    let tile = createContext({ width, height });
    tile.drawImage(picture, area.x + x, area.y + y, width, height, 0, 0, width, height);
    if (!isOpaque && hasTransparency(tile)) {
      release(tile.canvas, halved.canvas);
      return undefined;
    }
    for (let step = 1; step < divisor; step *= 2) {
      tile = resize(tile, divideSize(tile.canvas, 2));
    }
    halved.drawImage(tile.canvas, x / divisor, y / divisor);
    release(tile.canvas);
    // Browsers put off the drawing until a pixel is read, and would then do all of it at once.
    halved.getImageData(0, 0, 1, 1);
    if (performance.now() - pausedAtMs > WORK_SLICE_MS) {
      await letOtherTasksRun();
      pausedAtMs = performance.now();
    }
  }
  return resize(halved, size).canvas;
}

function* listTiles({ width, height }: Size): Generator<Area> {
  for (let y = 0; y < height; y += TILE_PX) {
    for (let x = 0; x < width; x += TILE_PX) {
      yield { x, y, width: Math.min(TILE_PX, width - x), height: Math.min(TILE_PX, height - y) };
    }
  }
}

function divideSize({ width, height }: Size, divisor: number): Size {
  return { width: Math.ceil(width / divisor), height: Math.ceil(height / divisor) };
}

export function createContext({ width, height }: Size): Context {
  // The option keeps the canvas off the graphics card, which would need a copy of the whole picture.
  return new OffscreenCanvas(width, height).getContext("2d", { willReadFrequently: true }) as Context;
}

/** Releases the old canvas. */
function resize(old: Context, size: Size): Context {
  const context = createContext(size);
  context.drawImage(old.canvas, 0, 0, size.width, size.height);
  release(old.canvas);
  return context;
}

/** Frees the pixels before the garbage collector would. */
export function release(...canvases: (OffscreenCanvas | undefined)[]): void {
  for (const canvas of canvases) {
    Object.assign(canvas ?? {}, { width: 0, height: 0 });
  }
}

function hasTransparency(context: Context): boolean {
  const { data } = context.getImageData(0, 0, context.canvas.width, context.canvas.height);
  for (let alpha = 3; alpha < data.length; alpha += 4) {
    if (data[alpha] !== 255) {
      return true;
    }
  }
  return false;
}

/** Browsers that resist fingerprinting return stripes instead of a canvas's pixels, without an error. */
export function isCanvasTruthful(): boolean {
  const context = createContext({ width: 4, height: 4 });
  context.fillStyle = `rgb(${TEST_COLOUR.slice(0, 3).join()})`;
  context.fillRect(0, 0, 4, 4);
  const { data } = context.getImageData(0, 0, 4, 4);
  return data.every((value, index) => Math.abs(value - (TEST_COLOUR[index % 4] ?? 0)) <= TEST_TOLERANCE);
}

/** A timer would take a second in a hidden page. */
function letOtherTasksRun(): Promise<void> {
  const { port1, port2 } = new MessageChannel();
  return new Promise((resolve) => {
    port1.onmessage = () => resolve(port1.close());
    port2.postMessage(undefined);
  });
}
