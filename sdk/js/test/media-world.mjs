/** The sample files for the tests of media, and tools to build others. */
import { readdirSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { prepareMedia } from "../src/wukong-media.js";

const FOLDER = join(import.meta.dirname, "../../../tests/support/media_samples");
const NAMES = readdirSync(FOLDER).filter((name) => name.includes("."));

export const SAMPLES = Object.fromEntries(NAMES.map((name) => [name, readFileSync(join(FOLDER, name))]));
export const PLACE = "+12.5824+065.4321/";

/** The samples' latitude as text, in the degrees and minutes of XMP, in 3GP's fixed point, and in EXIF of both byte orders. */
const LATITUDES = [
  ...["12.5824", "12,34.94"].map((text) => Buffer.from(text)),
  ...["000c9518", "0000000c0000000100000022", "0c0000000100000022000000"].map((hex) => Buffer.from(hex, "hex")),
];

export function hasPosition(bytes) {
  return LATITUDES.some((latitude) => bytes.includes(latitude));
}

/** Returns the result of the preparation with the file's bytes. Node draws nothing, so the pixels always stay. */
export async function prepare(bytes, name = "file", type = "") {
  const prepared = await prepareMedia(new File([bytes], name, { type }), "small", { wantsCover: true });
  return { ...prepared, bytes: Buffer.from(await prepared.file.arrayBuffer()) };
}

/** A string has one byte for each character. */
export function concat(...parts) {
  return Buffer.concat(parts.map((part) => Buffer.from(part, "latin1")));
}

export function uint(value, length = 4) {
  return Buffer.from(value.toString(16).padStart(length * 2, "0"), "hex");
}

export function box(type, ...parts) {
  return concat(uint(8 + concat(...parts).length), type, ...parts);
}
