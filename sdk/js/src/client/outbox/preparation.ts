/** Keeps a file's GPS position from its upload: browsers and Node remove it, and other platforms refuse the file. */
import { findMediaType, IMAGE, isPicture, isVague } from "../../file-content.js";
import { claimsMedia } from "../../media/signatures.js";
import type { MediaMode, PreparedMedia } from "../../media/types.js";
import { BackendError, giveUp, toError } from "../errors.js";
import type { PickedFile } from "../picked-file.js";
import type { Host } from "../platform/host.js";
import { createFile, readFormat, readPickedFile } from "../platform/web-extras.js";
import type { Cancellation } from "../util.js";
import type { Sending } from "./action.js";
import { measureImage, runStep, type Upload } from "./upload.js";

const UNREADABLE = "the file cannot be read; attach it again";

function refuse(reason: string): Error {
  const advice = 'to send it anyway, pass { media: "original" } to sendFile or retry';
  return giveUp("may_have_position", `the file was not sent, because ${reason}; ${advice}`);
}

/** Returns the file without its metadata. Only a picture, video or sound loads the code for that. */
export async function prepareFile(
  host: Host,
  file: File,
  { mode, wantsCover, consent }: { mode: MediaMode; wantsCover: boolean; consent: Sending["consent"] },
  cancellation: Cancellation,
): Promise<PreparedMedia> {
  const unchanged = {
    file,
    kind: isPicture(findMediaType(file)) ? "picture" : "file",
    mayHavePosition: false,
  } as const;
  if (!claimsMedia(file) && !(await readFormat(file)).mayHaveMetadata) {
    return unchanged;
  }
  cancellation.throwIfCancelled();
  const prepared = await host.prepareFile?.(file, mode, wantsCover, cancellation).catch((error) => {
    if (consent === "given") {
      return unchanged;
    }
    // Browsers don't tell a missing network from a missing file.
    throw new BackendError(toError(error).message, 0, "upload_failed");
  });
  if (!prepared) {
    throw giveUp("upload_failed", "this platform cannot process the photo or video before the upload");
  }
  if (prepared.mayHavePosition && consent === "missing") {
    throw refuse("it may contain a GPS location that cannot be removed");
  }
  return prepared;
}

/** Returns a file that had no preparation as it may be uploaded, and the fields of the content that only its bytes give. */
export async function inspectFile(host: Host, { consent }: Sending, upload: Upload) {
  const safe = consent === "given" ? upload.file : await withholdPosition(host, upload);
  const found = !("uri" in safe) && isVague(findMediaType(safe)) ? (await readFormat(safe)).pictureType : undefined;
  const file = (found && createFile(safe as File, safe.name, found)) || safe;
  const fields = {
    ...(safe !== upload.file && { size: safe.size }),
    ...(found && { type: IMAGE, media_type: undefined }),
    ...(await measureImage("uri" in upload.file ? upload.file : file)),
  };
  return { file, fields };
}

async function withholdPosition(host: Host, upload: Upload): Promise<File | PickedFile> {
  const { file, cancellation } = upload;
  const type = findMediaType(file);
  // A picker knows the type, and some platforms can only read a whole file.
  if ("uri" in file && !claimsMedia(file) && !isVague(type)) {
    return file;
  }
  const read = <Result>(step: (ofStep: Cancellation) => Promise<Result>) => runStep("reading the file", upload, step);
  if (host.prepareFile) {
    const bytes = "uri" in file ? await read(() => readPickedFile(file)) : file;
    if (!bytes) {
      throw giveUp("file_lost", UNREADABLE);
    }
    const options = { mode: "clean", wantsCover: false, consent: "missing" } as const;
    const cleaned = (await prepareFile(host, bytes, options, cancellation)).file;
    return cleaned === bytes ? file : cleaned;
  }
  const finding = await read(async (ofStep) => host.findPosition?.(file, ofStep));
  if (finding === "missing") {
    throw giveUp("file_lost", UNREADABLE);
  }
  if (finding === "position") {
    throw refuse("it contains a GPS location, which the client cannot remove on this platform");
  }
  // Without this exception, no voice message could be sent there.
  if (!finding && !type.startsWith("audio/")) {
    throw refuse("the client cannot read it to check for a GPS location");
  }
  return file;
}
