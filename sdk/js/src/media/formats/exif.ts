/** The orientation in EXIF data, which is all that a picture keeps of it. */
import { type Bytes, joinBytes, readNumber, readText, writeNumber, writeText } from "../bytes.js";

export const EXIF_PREFIX = "Exif\0\0";
const ORIENTATION_TAG = 0x112;
const ENTRY_BYTES = 12;

/** Returns 1, which means upright, also if the data is damaged. */
export function readOrientation(exif: Bytes): number {
  const tiff = readText(exif, 0, 4) === "Exif" ? exif.subarray(EXIF_PREFIX.length) : exif;
  const read = (start: number, length: number) => readNumber(tiff, start, length, readText(tiff, 0, 2) === "II");
  try {
    const directory = read(4, 4);
    for (let index = 0; index < read(directory, 2); index++) {
      const entry = directory + 2 + index * ENTRY_BYTES;
      if (read(entry, 2) === ORIENTATION_TAG) {
        // Browsers ignore a value of another type than one SHORT.
        const value = read(entry + 2, 2) === 3 && read(entry + 4, 4) === 1 ? read(entry + 8, 2) : 1;
        return value >= 1 && value <= 8 ? value : 1;
      }
    }
  } catch {
    // Browsers show such a picture as it is stored.
  }
  return 1;
}

/** Returns EXIF data without the prefix: a TIFF header, and one directory with one entry. */
export function writeOrientation(orientation: number): Bytes {
  const entry = [ORIENTATION_TAG, 3, 0, 1, orientation, 0].map((value) => writeNumber(value, 2));
  return joinBytes(writeText("MM\0*\0\0\0\x08\0\x01"), ...entry, writeNumber(0, 4));
}
