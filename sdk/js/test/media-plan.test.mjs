/** Which pictures are shrunk and get a cover, and the order of the work. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { findCoverCut, findSmallSize, planPicture } from "../src/media/plan.js";
import { prepareMedia } from "../src/wukong-media.js";
import { SAMPLES } from "./media-world.mjs";

test("only large photos are shrunk, and only still pictures over 100 kB get a cover", () => {
  for (const [name, format, sizeBytes, width, height, expected] of [
    ["a photo", "jpeg", 3_000_000, 4032, 3024, "shrinks wantsCover"],
    ["a photo with few bytes", "jpeg", 290_000, 4032, 3024, "wantsCover"],
    ["a long page", "jpeg", 3_000_000, 1080, 9000, "wantsCover"],
    ["Screenshot_20260101_Chrome.jpg", "jpeg", 900_000, 1440, 3120, "wantsCover"],
    ["截屏2026-01-01 10.00.00.png", "png", 6_000_000, 2560, 1440, "wantsCover"],
    ["a pasted window", "png", 2_000_000, 3840, 2160, "wantsCover"],
    ["a pasted photo", "png", 3_000_000, 1600, 1200, "shrinks wantsCover"],
    ["an animation", "png", 3_000_000, 1600, 1200, ""],
    ["a WebP", "webp", 3_000_000, 4032, 3024, "wantsCover"],
    ["a HEIC", "heic", 50_000, 0, 0, "shrinks wantsCover"],
    ["an icon", "png", 90_000, 256, 256, ""],
    ["a picture that is too large to decode", "jpeg", 40_000_000, 16_320, 12_240, ""],
  ]) {
    const size = width ? { width, height } : undefined;
    const picture = { name, mediaType: `image/${format}`, sizeBytes, size, isAnimated: name === "an animation" };
    const steps = Object.entries(planPicture(picture, "small", true)).filter(([, isPlanned]) => isPlanned);
    assert.equal(steps.map(([step]) => step).join(" "), expected, name);
    assert.deepEqual(planPicture(picture, "full", false), { shrinks: false, wantsCover: false }, name);
  }
});

test("a shrunk picture has a short side of 1,200 pixels, and is never enlarged", () => {
  assert.deepEqual(findSmallSize({ width: 3024, height: 4032 }), { width: 1200, height: 1600 });
  assert.deepEqual(findSmallSize({ width: 12_000, height: 2400 }), { width: 6000, height: 1200 });
  assert.deepEqual(findSmallSize({ width: 900, height: 1000 }), { width: 900, height: 1000 });
});

test("a cover is the middle that a bubble shows, at up to twice its size", () => {
  const cut = (width, height) => Object.values(findCoverCut({ width, height })).flatMap(Object.values);
  assert.deepEqual(cut(1600, 1200), [0, 0, 1600, 1200, 560, 420]);
  assert.deepEqual(cut(960, 10_000), [0, 3600, 960, 2800, 192, 560]);
  assert.deepEqual(cut(400, 300), [0, 0, 400, 300, 400, 300]);
});

test("files are prepared in the order of the calls, and an aborted one holds up no other", async () => {
  const events = [];
  const controller = new AbortController();
  const start = (name, signal) =>
    prepareMedia(new File([SAMPLES[name]], name), "small", { wantsCover: true, signal }).then(
      () => events.push(name),
      (error) => events.push(error.name),
    );
  const calls = [start("fragments.mp4"), start("still.png", controller.signal), start("scan.tiff")];
  controller.abort();
  await Promise.all(calls);
  assert.deepEqual(events, ["fragments.mp4", "AbortError", "scan.tiff"]);
});
