/**
 * The download of the files that earlier versions of this app stored themselves, in an S3 bucket or else in a folder.
 * Wukong stores all new files, so a new app can delete this module and the packages `@aws-sdk/*`.
 */
import { readFile } from "node:fs/promises";
import { GetObjectCommand, S3Client } from "@aws-sdk/client-s3";
import { getSignedUrl } from "@aws-sdk/s3-request-presigner";
import { Router } from "express";
import { authenticate, Refusal } from "./requests.ts";

const { S3_BUCKET, S3_ENDPOINT, S3_ADDRESSING_STYLE, AWS_REGION } = process.env;
const SIGNATURE_LIFETIME_S = 300;
const STYLE = S3_ADDRESSING_STYLE || (S3_ENDPOINT ? "path" : "virtual");
if (STYLE !== "path" && STYLE !== "virtual") {
  throw new Error("S3_ADDRESSING_STYLE must be path or virtual");
}
const DOWNLOAD_HEADERS = {
  // A file that a browser opens all the same gets no scripts, and not the origin of the app.
  "Content-Security-Policy": "sandbox",
  "Cache-Control": "private, max-age=86400",
};

const s3 = new S3Client({
  endpoint: S3_ENDPOINT || undefined,
  region: AWS_REGION || "us-east-1",
  forcePathStyle: STYLE === "path",
});

/** Each file has its Content-Type and Content-Disposition beside it, with which browsers show only pictures. */
async function readFromFolder(key: string): Promise<{ headers: object; content: Buffer }> {
  const headers = JSON.parse(await readFile(`uploads/${key}.json`, "utf8"));
  return { headers, content: await readFile(`uploads/${key}.bin`) };
}

export const oldFiles = Router();

oldFiles.get(/^\/files\/(?<key>[0-9a-f]{32})$/, async (request, response) => {
  authenticate(request);
  const key = String(request.params.key);
  if (S3_BUCKET) {
    const command = new GetObjectCommand({ Bucket: S3_BUCKET, Key: key });
    response.redirect(await getSignedUrl(s3, command, { expiresIn: SIGNATURE_LIFETIME_S }));
    return;
  }
  const { headers, content } = await readFromFolder(key).catch((error) => {
    throw error.code === "ENOENT" ? new Refusal(404, "There is no such file.") : error;
  });
  response.set({ ...headers, ...DOWNLOAD_HEADERS }).end(content);
});
