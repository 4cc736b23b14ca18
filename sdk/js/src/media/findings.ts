/** What a parser finds in a file. It keeps what was found before any damage. */
import { check, type Edit, type FileWindow } from "./bytes.js";

const EDITS_LIMIT_COUNT = 10_000;

export interface Size {
  width: number;
  height: number;
}

export class Findings {
  /** They remove the metadata. */
  readonly edits: Edit[] = [];
  mayKeepPosition = false;
  isAnimated = false;
  /** Of a picture or video, before EXIF's orientation is applied. */
  storedSize: Size | undefined;
  /** As in EXIF. From 5 on, the width and the height change places. */
  orientation = 1;
  /** Of a sound or video; 0 if unknown. */
  lengthS = 0;

  get size(): Size | undefined {
    const { width, height } = this.storedSize ?? {};
    if (!width || !height) {
      return undefined;
    }
    return this.orientation >= 5 ? { width: height, height: width } : { width, height };
  }

  /** Without parts, it removes the bytes. */
  replace(start: number, end: number, ...parts: Edit["parts"]): void {
    check(this.edits.length < EDITS_LIMIT_COUNT);
    if (start < end) {
      this.edits.push({ start, end, parts });
    }
  }
}

/** Throws if the file is damaged. */
export type Parser = (file: FileWindow, findings: Findings) => Promise<void>;
