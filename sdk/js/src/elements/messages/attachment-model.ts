/**
 * The form in which a message shows its picture or file, and what follows when that fails to load.
 *
 * The server's own files always load, because a request for one tells its sender nothing. Others need `allowUrl`.
 */
import type { ImageContent, Message } from "../../wukong-client.js";
import { type Context, callApp } from "../context.js";
import { toLine } from "../text-model/characters.js";

const PICTURE_MIN_PX = 96;
const PICTURE_MAX_PX = 280;
const SIZE_UNITS = ["B", "kB", "MB", "GB"];
const PLAYER_KINDS = ["audio", "video"] as const;

/** Why a picture or player has failed. Each is also the name of its text. */
export type LoadFailure = "fileUnavailable" | "fileDeleted" | "fileUnsupported";

interface Link {
  name: string;
  /** Undefined unless the address is one of the web. For a file of the server, it makes the browser save it. */
  href: string | undefined;
  details: string;
}

export interface Picture extends Link {
  kind: "picture";
  src: string;
  /** The size in the bubble, which is final before the picture loads. */
  widthPx: number;
  heightPx: number;
}

export interface Player extends Link {
  kind: (typeof PLAYER_KINDS)[number];
  src: string;
}

export interface Download extends Link {
  kind: "download";
}

export type Attachment = Picture | Player | Download;

export function describeAttachment(
  { host, words }: Context,
  { image, file, state }: Message,
  failure: LoadFailure | undefined,
): Attachment | undefined {
  const attachment = image ?? file;
  if (!attachment) {
    return undefined;
  }
  const { isStored } = attachment;
  const name = toLine(attachment.name) || words.get(image ? "picture" : "attachment");
  const url = URL.canParse(attachment.url, host.baseURI) ? new URL(attachment.url, host.baseURI) : undefined;
  if (!url) {
    return { kind: "download", name, href: undefined, details: formatSize(attachment.size) };
  }
  const src = url.href;
  const isOfWeb = /^https?:$/.test(url.protocol);
  // The client gives a local address only to the user's own upload. An async filter's promise must not count as "yes".
  const isAllowed = isOfWeb
    ? isStored || callApp(() => host.allowUrl?.(new URL(src))) === true
    : url.protocol === "blob:";
  // The sender chooses the name, so the user must see where another site's link leads.
  const details = [formatSize(attachment.size), !isAllowed && url.host].filter(Boolean).join(" · ");
  // The attribute `download` has no effect on an address of another origin.
  const target = isStored ? new URL("?download", url).href : src;
  const link = { name, href: isOfWeb && failure !== "fileDeleted" ? target : undefined, details };
  if (!isAllowed || failure) {
    return { kind: "download", ...link };
  }
  if (image) {
    return { kind: "picture", ...link, src, ...fitPicture(image) };
  }
  // The address changes when the message is sent, which would restart a player.
  const kind = isOfWeb && state === "sent" && PLAYER_KINDS.find((each) => file?.mediaType?.startsWith(`${each}/`));
  return kind ? { kind, ...link, src } : { kind: "download", ...link };
}

/**
 * Explains a failure by the status that the server now gives for the file. Undefined means to load it again.
 *
 * status: 0 without an answer. mayHavePassed: the failure may have been the server's, which is over by now.
 */
export function explainFailure(status: number, mayHavePassed: boolean): LoadFailure | undefined {
  if (status === 200) {
    return mayHavePassed ? undefined : "fileUnsupported";
  }
  return status === 404 ? "fileDeleted" : "fileUnavailable";
}

/** Keeps the picture within its limits, whatever size its sender has claimed. */
function fitPicture({ width, height }: ImageContent): Pick<Picture, "widthPx" | "heightPx"> {
  const [wide, high] = width && height ? [width, height] : [PICTURE_MAX_PX, PICTURE_MAX_PX * 0.75];
  const scale = Math.min(1, PICTURE_MAX_PX / Math.max(wide, high));
  const fit = (side: number) => Math.max(PICTURE_MIN_PX, Math.round(side * scale));
  return { widthPx: fit(wide), heightPx: fit(high) };
}

function formatSize(bytes: number): string {
  const power = Math.min(Math.floor(Math.log10(bytes) / 3), SIZE_UNITS.length - 1);
  return bytes > 0 ? `${Number((bytes / 1000 ** power).toFixed(1))} ${SIZE_UNITS[power]}` : "";
}
