/** A file in a draft, and the check that it needs before it is queued. */
import { loadMedia } from "../../client/platform/web-media.js";

/** Later texts wait for the check, whose code may first have to come over a weak link. */
const CHECK_LIMIT_MS = 15_000;
/** Browsers name no type for some formats of cameras. */
const MEDIA_TYPE = /^(image\/|video\/|audio\/|application\/octet-stream|$)/;

interface Check {
  isChecking: boolean;
  mayShrink: boolean;
  /** The file may keep its position, and the user has not yet accepted that. */
  needsConsent: boolean;
}

export interface DraftFile extends Check {
  readonly file: File;
  /** Whether the client prepares the file. Otherwise its bytes stay as they are. */
  readonly isPrepared: boolean;
}

export function createDraftFile(file: File, isPrepared: boolean): DraftFile {
  return { file, isPrepared, isChecking: isPrepared, mayShrink: false, needsConsent: false };
}

/** Never rejects. If the check fails, each photo and video needs consent. */
export async function checkFile(file: File): Promise<Check> {
  let timer: ReturnType<typeof setTimeout> | undefined;
  const timeout = new Promise<undefined>((resolve) => {
    timer = setTimeout(() => resolve(undefined), CHECK_LIMIT_MS);
  });
  const check = loadMedia().then((media) => media?.checkMedia(file));
  const result = await Promise.race([check, timeout]).catch(() => undefined);
  clearTimeout(timer);
  const needsConsent = result?.mayKeepPosition ?? MEDIA_TYPE.test(file.type);
  return { isChecking: false, mayShrink: result?.mayShrink ?? false, needsConsent };
}
