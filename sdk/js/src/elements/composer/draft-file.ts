/** A file in a draft, and the check that it needs before it is uploaded. */
import { readFormat } from "../../client/platform/web-extras.js";
import { loadMedia } from "../../client/platform/web-media.js";
import { claimsMedia } from "../../media/signatures.js";
import type { WukongClient } from "../../wukong-client.js";

/** The code for the check may first have to come over a weak link. */
const CHECK_LIMIT_MS = 15_000;

export interface DraftFile {
  readonly file: File;
  isChecking: boolean;
  /** The check has timed out. */
  isOverdue?: boolean;
  mayShrink: boolean;
  /** The file may keep its position, and the user has not yet accepted that. */
  needsConsent: boolean;
  hasConsent: boolean;
}

export function createDraftFile(file: File, isChecking: boolean): DraftFile {
  return { file, isChecking, mayShrink: false, needsConsent: false, hasConsent: false };
}

/** Resolves to the fields that the check changes. Only a picture, video or sound loads the code for media. */
export async function checkFile(client: WukongClient, file: File): Promise<Partial<DraftFile>> {
  // The outbox checks each file again, so it gets those that a slow or missing network has kept from this check.
  const unchecked = { mayShrink: file.type.startsWith("image/") };
  let timer: ReturnType<typeof setTimeout> | undefined;
  const timeout = new Promise<Partial<DraftFile>>((resolve) => {
    timer = setTimeout(() => resolve({ ...unchecked, isOverdue: true }), CHECK_LIMIT_MS);
  });
  const check = async () => {
    const isMedia = claimsMedia(file) || (await readFormat(file)).mayHaveMetadata;
    const result = isMedia ? await (await loadMedia())?.checkMedia(file) : undefined;
    return result ? { mayShrink: result.mayShrink, needsConsent: result.mayKeepPosition } : {};
  };
  try {
    return await Promise.race([check(), timeout]);
  } catch (error) {
    if (client.state !== "connected" || !navigator.onLine) {
      return unchecked;
    }
    // The page lacks the code, so only the original can be sent.
    console.error(error);
    return { needsConsent: true };
  } finally {
    clearTimeout(timer);
  }
}
