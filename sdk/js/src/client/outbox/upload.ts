/** The transfer of a file, and uploads with the option `upload`: by the app, or to an address that it names. */
import { findMediaType, isPicture } from "../../file-content.js";
import { toSafeUrl } from "../content.js";
import { BackendError, giveUp, toError } from "../errors.js";
import { estimateTransferMs } from "../pace.js";
import type { PickedFile } from "../picked-file.js";
import type { Host, UploadTarget } from "../platform/host.js";
import { readImageSize } from "../platform/web-extras.js";
import { APP_TIMEOUT_MS, type Cancellation, withTimeLimit } from "../util.js";
import type { Uploaded } from "./action.js";

const BUFFER_BYTES = 256 * 1024;

type OnProgress = (progress: number) => void;

export interface Upload {
  file: File | PickedFile;
  cancellation: Cancellation;
  /** Gets values from 0 to 1. */
  onProgress: OnProgress;
}

/** The fields that an upload adds to the content, and what the action keeps beside them. */
export interface UploadResult {
  fields: object;
  uploaded?: Uploaded;
}

/** Returns the width and height of a picture, with which recipients reserve its space. */
export async function measureImage(file: File | PickedFile): Promise<object | undefined> {
  if ("uri" in file) {
    return { width: file.width, height: file.height };
  }
  return isPicture(findMediaType(file)) ? readImageSize(file) : undefined;
}

/** Resolves to the address for the recipients. askApp: calls the option `upload`. */
export async function uploadFile(
  host: Host,
  upload: Upload,
  askApp: (onProgress: OnProgress) => UploadTarget | string | Promise<UploadTarget | string>,
): Promise<string> {
  const answer = await runStep("the upload function", upload, (_, onProgress) => askApp(onProgress));
  if (typeof answer === "string" && toSafeUrl(answer)) {
    return answer;
  }
  if (typeof answer === "string" || !answer?.uploadUrl) {
    throw giveUp("upload_failed", "the upload function must return an http or https URL, or { uploadUrl, url }");
  }
  await transfer(host, upload, answer);
  return answer.url;
}

/** Rejects with BackendError, which has the status 0 if no answer came. */
export async function transfer(host: Host, upload: Upload, target: UploadTarget): Promise<void> {
  const { file } = upload;
  const hasType = Object.keys(target.headers ?? {}).some((name) => name.toLowerCase() === "content-type");
  const needsType = "uri" in file && !hasType && !target.fields;
  const headers = { ...target.headers, ...(needsType && { "Content-Type": file.type || "application/octet-stream" }) };
  const status = await runStep("the upload", upload, (cancellation, onProgress) =>
    host.upload(file, { ...target, headers }, cancellation, onProgress),
  ).catch((thrown) => {
    throw new BackendError(`the upload has failed: ${toError(thrown).message}`, 0, "upload_failed");
  });
  if (status === "unreadable") {
    throw giveUp("file_lost", "the file cannot be read; attach it again");
  }
  if (status < 200 || status >= 300) {
    throw new BackendError(
      `the upload has failed with HTTP status ${status}`,
      status,
      status === 413 ? "too_large" : "upload_failed",
    );
  }
}

/** The step has time for the whole file, and once it reports progress, for the next part. */
export async function runStep<Result>(
  what: string,
  { file, cancellation, onProgress }: Upload,
  step: (cancellation: Cancellation, onProgress: OnProgress) => Result | Promise<Result>,
): Promise<Result> {
  cancellation.throwIfCancelled();
  // The system reports bytes as sent while they are still in its buffer.
  const partMs = APP_TIMEOUT_MS + estimateTransferMs(Math.min(file.size ?? BUFFER_BYTES, BUFFER_BYTES));
  return withTimeLimit(what, APP_TIMEOUT_MS + estimateTransferMs(file.size ?? 0), (ofStep, setLimit) => {
    cancellation.listen(() => ofStep.cancel());
    return step(ofStep, (progress) => {
      setLimit(partMs);
      onProgress(Math.min(Math.max(progress || 0, 0), 1));
    });
  });
}
