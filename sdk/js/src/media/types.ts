/** The interface of wukong-media.js. */

import type { ByteSource } from "./bytes.js";

/** "small" shrinks photos. "full" keeps all pixels. All remove the metadata, and "clean" does nothing else. */
export type MediaMode = "small" | "full" | "clean";

export interface PrepareOptions {
  wantsCover: boolean;
  signal?: AbortSignal | undefined;
}

export interface PreparedMedia {
  /** The media type agrees with its bytes, except with "clean". A picture that has become a JPEG has that extension. */
  file: File;
  /** "picture": all browsers draw this format. */
  kind: "picture" | "file";
  /** A small JPEG of a picture or video. */
  cover?: Blob;
  /** Of a picture or video as it is shown, in pixels. */
  width?: number;
  height?: number;
  /** The length of a video or sound, in whole seconds. */
  second?: number;
  mayHavePosition: boolean;
  /** Set if the browser has failed to shrink a photo, or to draw a picture's cover. The file can still be sent. */
  failure?: { code: "shrink_failed" | "cover_failed"; reason: string };
}

export interface Media {
  /** Rejects only if aborted. Works on one file at a time, in the order of the calls. */
  prepareMedia(file: File, mode: MediaMode, options: PrepareOptions): Promise<PreparedMedia>;
  /** Tells without decoding whether a position may remain, and whether "small" differs from "full". Never rejects. */
  checkMedia(file: File): Promise<{ mayKeepPosition: boolean; mayShrink: boolean }>;
  /** For React Native, which cannot write a cleaned file. Rejects if the file cannot be read. */
  hasPosition(file: ByteSource, claimsMedia: boolean): Promise<boolean>;
}
