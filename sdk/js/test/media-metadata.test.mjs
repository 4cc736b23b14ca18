/** The removal of metadata. tests/scenarios/pages/test_media_preparation.py compares the decoded pixels. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { checkMedia } from "../src/wukong-media.js";
import { box, concat, hasPosition, PLACE, prepare, SAMPLES, uint } from "./media-world.mjs";
import { createDraw } from "./random.mjs";

const UNCLEANED = ["scan.tiff", "subtitles.mp4", "subtitles.webm", "tagged.ogg", "tagged.webm"];
const BOXED = /\.(mp4|mov|3gp|heic|avif)$/;
const BRAND = box("ftyp", "isom", uint(0), "mp42");
const USER_DATA = box("udta", box("\xa9xyz", PLACE));

const segment = (marker, body) => concat([0xff, marker], uint(body.length + 2, 2), body);
const clean = async (bytes) => (await prepare(bytes)).bytes;
const asks = async (bytes, type) => (await checkMedia(new File([bytes], "file", { type }))).mayKeepPosition;
const blank = (bytes) => box("free", Buffer.alloc(bytes.length - 8));

for (const [name, sample] of Object.entries(SAMPLES)) {
  const keeps = UNCLEANED.includes(name);
  test(`${name} ${keeps ? "keeps its position, and says so" : "has no position afterwards"}`, async () => {
    const { bytes, mayHavePosition } = await prepare(sample);
    assert.equal(hasPosition(sample), !name.startsWith("plain"));
    assert.deepEqual([hasPosition(bytes), mayHavePosition, await asks(sample)], [keeps, keeps, keeps]);
    assert.deepEqual(await clean(bytes), bytes);
    if (BOXED.test(name) || name.startsWith("plain")) {
      assert.equal(bytes.length, sample.length);
    }
  });
}

test("the bytes decide what a file is, and not its name or type", async () => {
  for (const [bytes, claimed, expected] of [
    [SAMPLES["still.png"], "", ["picture", "image/png", 48, 64]],
    [SAMPLES["baseline.jpg"], "image/png", ["picture", "image/jpeg", 48, 64]],
    [SAMPLES["plain.webp"], "application/octet-stream", ["picture", "image/webp", 64, 48]],
    [SAMPLES["animated.webp"], "", ["picture", "image/webp", 64, 48]],
    [SAMPLES["animated.gif"], "", ["picture", "image/gif", 64, 48]],
    [SAMPLES["still.avif"], "video/mp4", ["picture", "image/avif"]],
    [SAMPLES["still.heic"], "image/jpeg", ["file", "image/heic"]],
    [SAMPLES["upright.mov"], "", ["file", "video/quicktime", 48, 64]],
    [SAMPLES["plain-live.webm"], "audio/webm", ["file", "audio/webm"]],
    ["<p>Not found</p>", "image/jpeg", ["file", "application/octet-stream"]],
  ]) {
    const { kind, file, width, height } = await prepare(bytes, "chart.jpg", claimed);
    assert.deepEqual([kind, file.type, width, height].filter(Boolean), expected);
    assert.equal(file.name, "chart.jpg");
  }
});

test("documents and texts stay as they are, without a question", async () => {
  const texts = ["", "%PDF-1.7", "PK\x03\x04", `Get free ${PLACE}`, "The wide road", "BMW,Audi,Fiat,Seat", "<svg/>"];
  for (const text of texts) {
    const { bytes, kind, mayHavePosition } = await prepare(concat(text));
    assert.deepEqual([bytes, kind, mayHavePosition], [concat(text), "file", false], text);
  }
});

test("raw photos, unknown brands and damaged files may keep a position", async () => {
  const raw = concat(box("ftyp", "crx ", uint(1), "crx isom"), box("moov", box("uuid", PLACE)));
  assert.deepEqual(await clean(raw), raw);
  const cut = ["baseline.jpg", "still.png", "lossy.webp", "index-last.mp4", "still.heic"];
  for (const bytes of [raw, "FUJIFILMCCD-RAW", ...cut.map((name) => SAMPLES[name].subarray(0, 700))]) {
    assert.ok(await asks(bytes));
  }
  assert.ok(await asks(SAMPLES["baseline.jpg"].subarray(1), "image/jpeg"));
});

test("a JPEG keeps its colour segments and all scans, and loses what is between and after them", async () => {
  const plain = await clean(SAMPLES["progressive.jpg"]);
  const lastScan = plain.lastIndexOf(concat([0xff, 0xda]));
  const [start, early, late] = [plain.subarray(0, 2), plain.subarray(2, lastScan), plain.subarray(lastScan)];
  const colours = concat(segment(0xe2, "ICC_PROFILE\0\x01\x01abc"), segment(0xee, "Adobe\0d\0\0\0\0\x01"));
  const others = [0xe0, 0xe1, 0xe2, 0xeb, 0xed, 0xfe].map((marker) => segment(marker, `MPF\0\xff\xd9${PLACE}`));
  const appended = [SAMPLES["baseline.jpg"], SAMPLES["index-last.mp4"]];
  const photo = concat(start, ...others, "stray", colours, early, ...others, late, ...appended);
  assert.deepEqual(await clean(photo), concat(start, colours, early, late));
  assert.equal(await asks(photo), false);
  assert.equal(await asks(plain.subarray(0, -5)), false);
});

test("a JPEG's end is found wherever the parts that are read meet", async () => {
  const head = concat([0xff, 0xd8], segment(0xda, "scan"));
  for (const length of [65_534, 65_535, 65_536, 1_048_565, 1_048_566]) {
    const picture = concat(head, Buffer.alloc(length, 7), [0xff, 0xd9]);
    assert.ok(picture.equals(await clean(concat(picture, PLACE))), `${length}`);
  }
});

test("a WebP's size and flags agree with its chunks", async () => {
  for (const [name, flags] of Object.entries({ "lossy.webp": 0x08, "animated.webp": 0 })) {
    const bytes = await clean(concat(SAMPLES[name], PLACE));
    assert.deepEqual([bytes.readUInt32LE(4), bytes[20] & 0x0c], [bytes.length - 8, flags]);
  }
});

test("a video loses the metadata in its tracks and fragments, and keeps what players need", async () => {
  const spherical = box("uuid", uint(0xffcc8263), "the projection");
  const build = (edit) => {
    const [userData, meta, uuid, stale] = [USER_DATA, ...["meta", "uuid", "skip"].map((type) => box(type, PLACE))].map(
      edit,
    );
    const track = box("trak", box("edts", "an edit list"), spherical, userData, box("mdia", meta));
    const frames = concat(uint(1), "mdat", uint(16 + 4, 8), "udta");
    return concat(BRAND, stale, frames, box("moov", track, meta, uint(0)), box("moof", box("traf", userData)), uuid);
  };
  assert.deepEqual(await clean(build((each) => each)), build(blank));
  assert.equal(await asks(concat(build(blank), uint(0), "mdat", "up to the end")), false);
  assert.equal(await asks(concat(build(blank), Buffer.alloc(100))), false);
  assert.equal(await asks(concat(build(blank), `\x01\x02\x03\x04\x05\x06${PLACE}`)), true);
});

test("a video's headers tell its size and length where no player does", async () => {
  const { width, height, second } = await prepare(SAMPLES["index-last.mp4"]);
  assert.deepEqual([width, height, second], [64, 48, 3]);
  assert.equal((await prepare(SAMPLES["fragments.mp4"])).second, undefined);
});

test("a video with a track of positions says so, unlike one with other timed data", async () => {
  const withTrack = (type, keys = "") => {
    const table = box("stbl", box("stsd", uint(0), uint(1), box(type, keys)));
    return concat(BRAND, box("moov", box("trak", box("mdia", box("minf", table)))));
  };
  assert.equal(await asks(withTrack("gpmd")), true);
  assert.equal(await asks(withTrack("mebx", "com.apple.quicktime.location.ISO6709")), true);
  assert.equal(await asks(withTrack("mebx", "com.apple.quicktime.video-orientation")), false);
});

test("only the headers of a video of 5 GB are read", async () => {
  const head = concat(BRAND, uint(1), "mdat", uint(16 + 5e9, 8));
  const tail = box("moov", USER_DATA);
  let readBytes = 0;
  // Node's blobs end at 4 GB, so this one is put together at each read.
  const slice = (start, end) => {
    const [bytes, offset] = start < head.length ? [head, 0] : [tail, head.length + 5e9];
    const arrayBuffer = () => {
      readBytes += end - start;
      return new Blob([bytes]).slice(start - offset, end - offset).arrayBuffer();
    };
    return { arrayBuffer };
  };
  const video = { name: "long.mp4", size: head.length + 5e9 + tail.length, type: "", slice };
  assert.deepEqual(await checkMedia(video), { mayKeepPosition: false, mayShrink: false });
  assert.ok(readBytes < 100_000);
});

test("a HEIC loses the video of a motion photo, but no bytes that its picture uses", async () => {
  const motion = box("mpvd", SAMPLES["index-last.mp4"]);
  const still = await clean(SAMPLES["still.heic"]);
  assert.deepEqual(await clean(concat(SAMPLES["still.heic"], motion)), concat(still, blank(motion)));

  const entry = (id, type) => box("infe", uint(0x02000000), uint(id, 2), uint(0, 2), type, "\0");
  const place = (id) => concat(uint(id, 2), uint(1, 2), uint(0, 2), uint(1, 2), uint(0), uint(40));
  const items = box("iinf", uint(0), uint(2, 2), entry(1, "hvc1"), entry(2, "Exif"));
  const places = box("iloc", uint(0x01000000), uint(0x4400, 2), uint(2, 2), place(1), place(2));
  const meta = box("meta", uint(0), items, places, box("idat", Buffer.alloc(40, 7)));
  const shared = concat(box("ftyp", "heic", uint(0), "mif1"), meta);
  assert.deepEqual([await clean(shared), await asks(shared)], [shared, true]);
});

test("cut and altered files are prepared without an error, and a cut one hides no position", async (context) => {
  const draw = createDraw(context);
  for (const [name, sample] of Object.entries(SAMPLES)) {
    for (let round = 0; round < Number(process.env.ROUNDS ?? 20); round++) {
      const cut = await prepare(sample.subarray(0, draw(sample.length)));
      // The search of tags needs the whole position.
      assert.ok(cut.mayHavePosition || !hasPosition(cut.bytes) || name.startsWith("tagged"), name);

      const altered = Buffer.from(sample);
      for (let count = 1 + draw(4); count > 0; count--) {
        // Most lengths and offsets are at the beginning.
        const start = draw(draw(2) ? Math.min(600, sample.length) : sample.length);
        altered.fill([0, 1, 0xff, draw(256)][draw(4)], start, Math.min(start + 1 + draw(4), sample.length));
      }
      const { bytes } = await prepare(altered);
      assert.ok(BOXED.test(name) ? bytes.length === altered.length : bytes.length <= altered.length + 32, name);
    }
  }
});
