/** The steps that prepare a file: its metadata goes first, so that no later failure can send it. */

import { isPicture } from "../file-content.js";
import { applyEdits } from "./bytes.js";
import type { Findings } from "./findings.js";
import { inspectFile } from "./inspect.js";
import { drawInBackground } from "./pictures.js";
import { COVERLESS_BYTES, planPicture } from "./plan.js";
import { measureRecording } from "./recordings.js";
import type { Media, MediaMode, PreparedMedia, PrepareOptions } from "./types.js";

const RECORDING_TYPE = /^(audio|video)\//;

/** Ten decoded photos at once would take gigabytes. */
let lastTurn: Promise<unknown> = Promise.resolve();

export const checkMedia: Media["checkMedia"] = async (file) => {
  const { mediaType, findings } = await inspectFile(file);
  const { mayKeepPosition, size, isAnimated } = findings;
  const sizeBytes = applyEdits(file, findings.edits).size;
  return {
    mayKeepPosition,
    mayShrink: planPicture({ name: file.name, mediaType, sizeBytes, size, isAnimated }, "small", false).shrinks,
  };
};

export const prepareMedia: Media["prepareMedia"] = (file, mode, options) => {
  const turn = lastTurn.then(async () => {
    options.signal?.throwIfAborted();
    const prepared = await prepare(file, mode, options);
    options.signal?.throwIfAborted();
    return prepared;
  });
  lastTurn = turn.then(
    () => undefined,
    () => undefined,
  );
  return turn;
};

async function prepare(original: File, mode: MediaMode, options: PrepareOptions): Promise<PreparedMedia> {
  const { mediaType, findings } = await inspectFile(original);
  const type = mode === "clean" ? original.type : chooseType(original.type, mediaType);
  const isUnchanged = findings.edits.length === 0 && type === original.type;
  const file = isUnchanged ? original : new File([applyEdits(original, findings.edits)], original.name, { type });
  const kind = isPicture(mediaType) ? "picture" : "file";
  const cleaned: PreparedMedia = { file, kind, mayHavePosition: findings.mayKeepPosition };
  if (mode === "clean") {
    return cleaned;
  }
  if (mediaType.startsWith("image/")) {
    return preparePicture(cleaned, findings, mode, options);
  }
  return RECORDING_TYPE.test(type) ? { ...cleaned, ...(await measureRecording(file, findings, options)) } : cleaned;
}

function chooseType(claimed: string, found: string): string {
  if (!found) {
    return isPicture(claimed) ? "application/octet-stream" : claimed;
  }
  // The first bytes of a container do not tell a sound from a video.
  return RECORDING_TYPE.test(found) && RECORDING_TYPE.test(claimed) ? claimed : found;
}

async function preparePicture(
  cleaned: PreparedMedia,
  { size, isAnimated }: Findings,
  mode: MediaMode,
  { wantsCover, signal }: PrepareOptions,
): Promise<PreparedMedia> {
  const { file, kind } = cleaned;
  const plan = planPicture(
    { name: file.name, mediaType: file.type, sizeBytes: file.size, size, isAnimated },
    mode,
    wantsCover,
  );
  const needsDecoder = plan.shrinks || plan.wantsCover || (kind === "picture" && !size);
  const drawings = needsDecoder ? await drawInBackground(file, plan, signal) : undefined;
  let prepared: PreparedMedia = { ...cleaned, ...(drawings?.size ?? size) };
  const small = drawings?.small;
  if (small && (small.blob.size < file.size || kind === "file")) {
    const name = /\.jpe?g$/i.test(file.name) ? file.name : `${file.name.replace(/\.(png|hei[cf])$/i, "")}.jpg`;
    const jpeg = new File([small.blob], name, { type: "image/jpeg" });
    prepared = { file: jpeg, kind: "picture", ...small.size, mayHavePosition: false };
  }
  // Most browsers have no decoder for HEIC, which is then sent as a file.
  if (drawings?.failure && prepared.kind === "picture" && (plan.shrinks || plan.wantsCover)) {
    prepared.failure = { code: plan.shrinks && !small ? "shrink_failed" : "cover_failed", reason: drawings.failure };
  }
  return drawings?.cover && prepared.file.size > COVERLESS_BYTES ? { ...prepared, cover: drawings.cover } : prepared;
}
