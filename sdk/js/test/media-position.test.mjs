/** With default options, no platform uploads a GPS position. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { errorCode } from "../src/client/error-code.js";
import { createWebHost } from "../src/client/platform/web-host.js";
import { hasPosition as findPosition } from "../src/media/position.js";
import { createHost } from "../src/mini-program/host.js";
import { chatTest } from "./chat-world.mjs";
import { box, concat, hasPosition, PLACE, prepare, SAMPLES, uint } from "./media-world.mjs";
import { setGlobal, storedIn, watch } from "./outbox-world.mjs";

const PHOTO = SAMPLES["baseline.jpg"];
const CLEANED = (await prepare(PHOTO)).bytes;
const REFUSED = "may_have_position";

const search = (bytes, claimsMedia = true) => findPosition(new Blob([bytes]), claimsMedia);

/** Returns EXIF data whose GPS directory has one entry. */
function createExif(tag, degrees) {
  const directory = (...entry) => concat(uint(1, 2), ...entry, uint(0));
  const fractions = [degrees, 1, 0, 1, 0, 1].map((each) => uint(each));
  const gps = directory(uint(tag, 2), uint(5, 2), uint(3), uint(44));
  return concat("MM\0*", uint(8), directory(uint(0x8825, 2), uint(4, 2), uint(1), uint(26)), gps, ...fractions);
}

test("the search finds the position in each sample, and none in its cleaned copy", async () => {
  for (const [name, sample] of Object.entries(SAMPLES)) {
    const { bytes, mayHavePosition } = await prepare(sample);
    assert.deepEqual([await search(sample), await search(bytes)], [hasPosition(sample), mayHavePosition], name);
  }
});

test("GPS data without coordinates, and an archive of photos, are no reason to refuse", async () => {
  const inJpeg = (exif) => concat("\xff\xd8\xff\xe1", uint(exif.length + 8, 2), "Exif\0\0", exif, CLEANED.subarray(2));
  for (const wrap of [inJpeg, (tiff) => tiff]) {
    const found = [createExif(2, 48), createExif(2, 0), createExif(7, 48)].map((exif) => search(wrap(exif)));
    assert.deepEqual(await Promise.all(found), [true, false, false]);
  }
  assert.deepEqual([await search(concat("PK", PHOTO), false), await search(concat("PK", PHOTO))], [false, true]);
});

test("the search finds a position in the middle of a large video, and reads little of it", async () => {
  const frames = box("mdat", Buffer.alloc(4_000_000));
  const video = new Blob([box("ftyp", "isom", uint(0)), frames, box("moov", box("udta", PLACE)), frames]);
  let readBytes = 0;
  const slice = (start, end) => {
    readBytes += end - start;
    return video.slice(start, end);
  };
  assert.equal(await findPosition({ size: video.size, slice }, true), true);
  assert.ok(readBytes < 100_000, `${readBytes}`);
});

/** Defines a test with `send`, which resolves to the file that is uploaded, or to the code of the error. */
function platformTest(title, body) {
  chatTest(title, async (world, team, context) => {
    const start = async (host) => {
      let uploaded;
      const upload = (file) => {
        uploaded = file;
        return "/a";
      };
      const { chat } = await world.start({ upload, host: { ...createWebHost(world.socketClass), ...host } });
      return async (file, options) => {
        const outcome = watch(chat.sendFile(file, options));
        while (!outcome.isDone && !outcome.error) {
          await world.pass(10);
        }
        return outcome.error ? errorCode(outcome.error) : uploaded;
      };
    };
    await body({ team, context, start });
  });
}

platformTest("a photo or video loses its position, whatever its name and type say", async ({ team, start }) => {
  const send = await start();
  for (const file of [
    new File([PHOTO], "a.jpg", { type: "image/jpeg" }),
    new File([PHOTO], "a"),
    new File([PHOTO], "a.txt", { type: "text/plain" }),
    new File([SAMPLES["still.heic"]], "a.heic"),
    new File([SAMPLES["upright.mov"]], "a.mov"),
    { uri: `data:;base64,${PHOTO.toString("base64")}`, name: "a.jpg", type: "image/jpeg", size: PHOTO.length },
  ]) {
    const bytes = Buffer.from(await (await send(file)).arrayBuffer());
    assert.deepEqual([hasPosition(bytes), storedIn(team).at(-1).size], [false, bytes.length], file.name);
  }
});

platformTest("a position that cannot be removed is sent only as the original", async ({ start }) => {
  const send = await start();
  const scan = new File([SAMPLES["scan.tiff"]], "scan");
  const damaged = new File(["?", PHOTO], "a.jpg");
  for (const media of [undefined, "small", "full"]) {
    assert.deepEqual([await send(scan, { media }), await send(damaged, { media })], [REFUSED, REFUSED], media);
  }
  const photo = new File([PHOTO], "a.jpg");
  assert.equal(await send(photo, { media: "original" }), photo);
  const encrypted = new File([Buffer.alloc(1_000, 7)], "a.jpg");
  assert.equal(await send(encrypted), encrypted);
});

platformTest("documents need no code for media, and a photo fails without it", async ({ start }) => {
  const send = await start({ prepareFile: () => Promise.reject(new Error("cannot load")) });
  const text = new File(["MMORPG"], "a.txt");
  assert.deepEqual([await send(text), await send(text, { media: "small" })], [text, text]);
  assert.equal(await send(new File([PHOTO], "a.txt")), "upload_failed");
});

const FILES = { photo: PHOTO, cleaned: CLEANED, video: SAMPLES["index-last.mp4"], heic: SAMPLES["still.heic"] };
const pick = (uri, type = "image/jpeg") => ({ uri, name: "picked", type });

async function checkPickedFiles(send, codeIfGone) {
  for (const uri of ["photo", "video", "heic"]) {
    assert.deepEqual([await send(pick(uri)), await send(pick(uri, ""))], [REFUSED, REFUSED], uri);
  }
  assert.deepEqual(await send(pick("cleaned")), pick("cleaned"));
  assert.deepEqual(await send(pick("photo"), { media: "original" }), pick("photo"));
  assert.equal(await send(pick("gone")), codeIfGone);
}

platformTest("React Native refuses a picked file only if it has a position, or is unreadable", async (tools) => {
  const { context, start } = tools;
  const toBlob = (bytes) => ({ bytes, size: bytes.length, slice: (...range) => toBlob(bytes.subarray(...range)) });
  class Request {
    open = (_, uri) => Object.assign(this, { uri, response: toBlob(FILES[uri] ?? Buffer.alloc(0)) });
    send = () => (FILES[this.uri] ? this.onloadend() : this.onerror());
  }
  class Reader {
    readAsDataURL = ({ bytes }) => Object.assign(this, { result: `data:;base64,${bytes.toString("base64")}` }).onload();
  }
  setGlobal(context, "navigator", { product: "ReactNative" });
  setGlobal(context, "XMLHttpRequest", Request);
  setGlobal(context, "FileReader", Reader);
  await checkPickedFiles(await start(), REFUSED);
});

const startMiniProgram = (start, api) => start({ prepareFile: undefined, findPosition: createHost(api).findPosition });

for (const readsParts of [true, false]) {
  platformTest(`so does a mini program that reads ${readsParts ? "parts of" : "whole"} files`, async ({ start }) => {
    const withFile = (describe) => (options) =>
      FILES[options.filePath]
        ? options.success(describe(Uint8Array.from(FILES[options.filePath]).buffer, options))
        : options.fail({ errMsg: "no such file" });
    const files = {
      getFileInfo: withFile((bytes) => ({ size: bytes.byteLength })),
      readFile: withFile((bytes, { position, length }) => ({
        data: readsParts ? bytes.slice(position, position + length) : bytes,
      })),
    };
    await checkPickedFiles(await startMiniProgram(start, { getFileSystemManager: () => files }), "file_lost");
  });
}

platformTest("a platform that reads no files sends a photo only as the original", async ({ start }) => {
  const send = await startMiniProgram(start, {});
  assert.deepEqual([await send(pick("a")), await send(pick("a"), { media: "original" })], [REFUSED, pick("a")]);
  for (const type of ["application/pdf", "audio/aac"]) {
    assert.deepEqual(await send(pick("a", type)), pick("a", type));
  }
});
