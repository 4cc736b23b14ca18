/** The steps of the tests that prepare media in a browser. Each resolves to plain facts about the result. */
import { addExif, createPhoto, drawPhoto, LATITUDE_HEX } from "./photos.mjs";

const { prepareMedia } = await import("/sdk/wukong-media.js");
const CORNERS = ["red", "lime", "blue", "yellow"];

const prepare = (blob, name = "file", mode = "small") =>
  prepareMedia(new File([blob], name), mode, { wantsCover: true });
const fetchSample = async (name) => (await fetch(`/samples/${name}`)).blob();
const encode = (canvas, type = "image/png") => canvas.convertToBlob({ type, quality: 0.95 });

async function decode(blob) {
  // Firefox cannot decode a Blob whose first part is short.
  const bitmap = await createImageBitmap(new Blob([await blob.arrayBuffer()]));
  const context = new OffscreenCanvas(bitmap.width, bitmap.height).getContext("2d");
  context.drawImage(bitmap, 0, 0);
  return context.getImageData(0, 0, bitmap.width, bitmap.height);
}

async function hasSamePixels(one, other) {
  const [{ data, width }, second] = await Promise.all([one, other].map(decode));
  return width === second.width && data.every((value, index) => value === second.data[index]);
}

/** Names the colours near the corners, row by row. */
async function readCorners(blob) {
  const { data, width, height } = await decode(blob);
  const names = { 100: "red", "010": "lime", "001": "blue", 110: "yellow" };
  return [0.04, 0.96].flatMap((y) =>
    [0.04, 0.96].map((x) => {
      const start = 4 * (Math.floor(y * height) * width + Math.floor(x * width));
      return names[
        data
          .slice(start, start + 3)
          .map((value) => value > 127)
          .join("")
      ];
    }),
  );
}

async function describe({ file, cover, ...facts }) {
  const latitude = String.fromCharCode(...LATITUDE_HEX.match(/../g).map((pair) => Number.parseInt(pair, 16)));
  const head = String.fromCharCode(...new Uint8Array(await file.slice(0, 1000).arrayBuffer()));
  const { width, height } = cover ? await decode(cover) : {};
  const coverFacts = cover ? { cover: [cover.type, width, height] } : {};
  return { ...facts, ...coverFacts, name: file.name, type: file.type, hasPosition: head.includes(latitude) };
}

async function turnedPhoto(mode, width, height) {
  const canvas = drawPhoto({ width, height });
  const context = canvas.getContext("2d");
  context.globalAlpha = 1;
  CORNERS.forEach((colour, index) => {
    context.fillStyle = colour;
    context.fillRect(index % 2 ? width - 300 : 0, index < 2 ? 0 : height - 300, 300, 300);
  });
  const photo = addExif(await encode(canvas, "image/jpeg"), 6);
  const prepared = await prepare(photo, "IMG_1.JPG", mode);
  const corners = await Promise.all([prepared.file, prepared.cover].map(readCorners));
  return { ...(await describe(prepared)), corners, share: prepared.file.size / photo.size };
}

/** Lines of one pixel become an even grey, unless the scaling skips pixels or its tiles have seams. */
async function unevenness() {
  const context = new OffscreenCanvas(4099, 3901).getContext("2d");
  context.fillStyle = "white";
  context.fillRect(0, 0, 4099, 3901);
  context.fillStyle = "black";
  for (let x = 0; x < 4099; x += 2) {
    context.fillRect(x, 0, 1, 3901);
  }
  const { data, width } = await decode((await prepare(await encode(context.canvas, "image/jpeg"))).file);
  const isInside = (index) => index % 4 === 0 && (index / 4) % width < width - 8;
  return [
    width,
    data.reduce((most, value, index) => (isInside(index) ? Math.max(most, Math.abs(value - 128)) : most), 0),
  ];
}

async function pastedPhoto(hasHole) {
  const canvas = drawPhoto({ width: 1100, height: 800 });
  if (hasHole) {
    canvas.getContext("2d").clearRect(1099, 799, 1, 1);
  }
  return describe(await prepare(await encode(canvas), "image.png"));
}

async function changedSamples(names) {
  const changed = [];
  for (const name of names) {
    const sample = await fetchSample(name);
    const { file, width, height } = await prepare(sample);
    const shown = await decode(sample);
    // Not all browsers apply the orientation of a PNG.
    if (!(await hasSamePixels(sample, file)) || width * height !== shown.width * shown.height) {
      changed.push(name);
    }
  }
  return changed;
}

async function sample(name) {
  const prepared = await prepare(await fetchSample(name), name);
  return { ...(await describe(prepared)), ...(prepared.cover && { corners: await readCorners(prepared.cover) }) };
}

/** On a busy machine, Chromium reports `seeked` before it has the frame. Here each frame comes 100 ms late. */
async function videoWithLateFrames() {
  const { requestVideoFrameCallback } = HTMLVideoElement.prototype;
  const { drawImage } = OffscreenCanvasRenderingContext2D.prototype;
  let shownTimeS = 0;
  HTMLVideoElement.prototype.requestVideoFrameCallback = function (callback) {
    return requestVideoFrameCallback.call(this, (now, frame) => {
      const show = () => {
        shownTimeS = frame.mediaTime;
        callback(now, frame);
      };
      setTimeout(show, frame.mediaTime > 0 ? 100 : 0);
    });
  };
  OffscreenCanvasRenderingContext2D.prototype.drawImage = function (source, ...place) {
    if (shownTimeS > 0 || !(source instanceof HTMLVideoElement)) {
      drawImage.call(this, source, ...place);
    }
  };
  return sample("plain.webm");
}

/** The browser reports no frame, and the user cancels after the seek. */
async function videoCancelledBeforeItsFrame() {
  const sending = new AbortController();
  let drawings = 0;
  HTMLVideoElement.prototype.requestVideoFrameCallback = function () {
    this.addEventListener("seeked", () => setTimeout(() => sending.abort()));
  };
  OffscreenCanvasRenderingContext2D.prototype.drawImage = () => drawings++;
  const video = new File([await fetchSample("plain.webm")], "plain.webm");
  const error = await prepareMedia(video, "small", { wantsCover: true, signal: sending.signal }).catch(
    (cause) => cause,
  );
  return { error: error.name, drawings };
}

/** A browser that resists fingerprinting changes what a page reads from a canvas. */
async function photoWithFalseCanvas() {
  const photo = await createPhoto({ width: 1700, height: 1300 });
  const { prototype } = OffscreenCanvasRenderingContext2D;
  const { getImageData } = prototype;
  prototype.getImageData = (_x, _y, width, height) => new ImageData(width, height);
  const prepared = await prepare(photo).finally(() => Object.assign(prototype, { getImageData }));
  return { ...(await describe(prepared)), hasSamePixels: await hasSamePixels(photo, prepared.file) };
}

/** The segments of this JPEG are in order, but its samples have 99 bits. */
async function undecodablePhoto(mode) {
  const bytes = new Uint8Array(await (await createPhoto({ width: 1700, height: 1300 })).arrayBuffer());
  bytes[bytes.findIndex((byte, index) => byte === 0xff && bytes[index + 1] === 0xc0) + 4] = 99;
  return describe(await prepare(bytes, "a.jpg", mode));
}

const canPlay = (type) => document.createElement("video").canPlayType(type) !== "";

window.steps = {
  canPlay,
  turnedPhoto,
  unevenness,
  pastedPhoto,
  changedSamples,
  sample,
  photoWithFalseCanvas,
  undecodablePhoto,
  videoCancelledBeforeItsFrame,
  videoWithLateFrames,
};
