/** A file in a draft, and the check that it needs before it is uploaded. */
import type { CheckResult } from "../../client/outbox/sending.js";
import { loadMedia } from "../../client/platform/web-media.js";

/** The code for the check may first have to come over a weak link. */
const CHECK_LIMIT_MS = 15_000;
/** Browsers name no type for some formats of cameras. */
const MEDIA_TYPE = /^(image\/|video\/|audio\/|application\/octet-stream|$)/;

export interface DraftFile {
  readonly file: File;
  /** Whether the client prepares the file. Otherwise its bytes stay as they are. */
  isPrepared: boolean;
  /** Set until the check has ended. */
  check?: Promise<CheckResult> | undefined;
  mayShrink: boolean;
  /** The file may keep its position, and the user has not yet accepted that. */
  needsConsent: boolean;
}

export function createDraftFile(file: File, isPrepared: boolean): DraftFile {
  return { file, isPrepared, mayShrink: false, needsConsent: false };
}

/** Resolves to the fields that the check changes. If it fails, each photo and video needs consent. */
export async function checkFile(file: File): Promise<Partial<DraftFile>> {
  const unchecked = { check: undefined, needsConsent: MEDIA_TYPE.test(file.type) };
  let timer: ReturnType<typeof setTimeout> | undefined;
  const timeout = new Promise<undefined>((resolve) => {
    timer = setTimeout(() => resolve(undefined), CHECK_LIMIT_MS);
  });
  try {
    const result = await Promise.race([loadMedia().then((media) => media?.checkMedia(file)), timeout]);
    return result ? { ...unchecked, mayShrink: result.mayShrink, needsConsent: result.mayKeepPosition } : unchecked;
  } catch {
    // The preparation needs the same code, so only the original can be sent.
    return { ...unchecked, isPrepared: false };
  } finally {
    clearTimeout(timer);
  }
}
