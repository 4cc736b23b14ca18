/**
 * The form in which a message shows its picture or file, and what follows when that fails to load.
 *
 * Files from other sites load only if `allowUrl` allows them, because a request would tell the sender who has opened
 * the chat. Files stored on the Wukong server are not filtered.
 */
import { BUBBLE_MAX_PX, fitBubble } from "../../media/bubble-size.js";
import type { FileContent, Message } from "../../wukong-client.js";
import type { Host } from "../base-context.js";
import { type Context, callApp } from "../context.js";
import { formatLength, SIZE_UNITS } from "../texts/words.js";

/** A smaller video has no room for the browser's controls. */
const VIDEO_MIN = { width: 180, height: 140 };
const UNKNOWN_SHAPE = { width: BUBBLE_MAX_PX, height: BUBBLE_MAX_PX * 0.75 };
/** The viewer scrolls a picture that is this many times higher than wide. A phone's screen is below that. */
const LONG_RATIO = 2.5;
const PLAYER_KINDS = ["audio", "video"] as const;

/** Why a picture or player has failed. Each is also the name of its text. */
export type LoadFailure = "fileUnavailable" | "fileOffline" | "fileDeleted" | "fileUnsupported" | "fileRefused";

export interface LoadState {
  readonly failure?: LoadFailure | undefined;
  /** A load has failed, and the server has not said why yet. */
  readonly isChecking?: boolean;
  readonly isCoverLost?: boolean;
}

interface Link {
  name: string;
  /** Undefined unless the URL is one of the web. For a file of the server, it makes the browser save it. */
  href: string | undefined;
  details: string;
}

interface Media extends Link {
  /** Undefined while nothing can load, as before the key has arrived. */
  src: string | undefined;
  cover: string | undefined;
  /** The size in the bubble, which is final before anything loads. */
  widthPx: number;
  heightPx: number;
}

export interface Picture extends Media {
  kind: "picture";
}

export interface Player extends Media {
  kind: (typeof PLAYER_KINDS)[number];
  isVoice: boolean;
}

export interface Download extends Link {
  kind: "download";
  failure: LoadFailure | undefined;
}

export type Attachment = Picture | Player | Download;

export function describeAttachment(
  { host, words }: Context,
  message: Message,
  load: LoadState = {},
): Attachment | undefined {
  const { image, file, state } = message;
  const attachment = image ?? file;
  if (!attachment) {
    return undefined;
  }
  const { isStored, keyState, second } = attachment;
  const url = parseUrl(host, attachment.url);
  const isAllowed = Boolean(keyState) || mayLoad(host, url, isStored);
  const kind = image ? "picture" : PLAYER_KINDS.find((each) => file?.mediaType?.startsWith(`${each}/`));
  const lacksCodec = isAllowed && kind === "audio" && isUnplayableAmr(host, attachment);
  const failure = keyState === "refused" ? "fileRefused" : lacksCodec ? "fileUnsupported" : load.failure;
  const isOfWeb = url !== undefined && /^https?:$/.test(url.protocol);
  const hasLink = isOfWeb && failure !== "fileDeleted" && failure !== "fileRefused";
  // The sender chooses the name, so the user must see where another site's link leads.
  const details = [second && formatLength(second), formatSize(attachment.size), !isAllowed && url?.host];
  const link = {
    name: words.nameAttachment(message),
    href: hasLink ? (isStored ? toDownloadUrl(url) : url.href) : undefined,
    details: details.filter(Boolean).join(" · "),
  };
  if (!kind || !isAllowed || failure) {
    return { kind: "download", ...link, failure };
  }
  // The URL changes when the message is sent, which would restart a player.
  const canLoad = !load.isChecking && (kind === "picture" || (isOfWeb && state === "sent"));
  const cover = !load.isChecking && !load.isCoverLost ? parseUrl(host, attachment.cover) : undefined;
  const localCover = load.isCoverLost ? undefined : message.localCover;
  const media = {
    ...link,
    src: canLoad ? url?.href : undefined,
    cover: localCover ?? (mayLoad(host, cover, attachment.isCoverStored) ? cover?.href : undefined),
    ...fitInBubble(attachment, kind === "video" ? VIDEO_MIN : undefined),
  };
  return kind === "picture" ? { kind, ...media } : { kind, ...media, isVoice: words.isVoice(attachment) };
}

/**
 * Explains a failure by the response that the server now gives for the file. Undefined means to load it again.
 *
 * status: 0 without a response. mayHavePassed: the failure may have been the server's, which is over by now.
 */
export function explainFailure(status: number, code: unknown, mayHavePassed: boolean): LoadFailure | undefined {
  if (status === 200) {
    return mayHavePassed ? undefined : "fileUnsupported";
  }
  if (code === "file_not_accessible") {
    return "fileRefused";
  }
  return status === 404 ? "fileDeleted" : "fileUnavailable";
}

/** Returns the part of a URL that stays when its key is renewed. */
export function withoutKey(url: string): string {
  return url.replace(/(\/wukong-files\/[^?#]*)\?key=[\w-]*$/, "$1");
}

/** Returns the CSS width of a picture in the viewer before any zoom. A small picture is not enlarged. */
export function fitInViewer(width: number, height: number): string {
  return height > width * LONG_RATIO ? `min(100%, ${width}px)` : `min(100%, ${width}px, ${(100 * width) / height}cqh)`;
}

function parseUrl(host: Host, url: string | undefined): URL | undefined {
  return url && URL.canParse(url, host.baseURI) ? new URL(url, host.baseURI) : undefined;
}

function mayLoad(host: Host, url: URL | undefined, isStored = false): boolean {
  if (!url || !/^https?:$/.test(url.protocol)) {
    // The client gives a local URL only to the user's own upload.
    return url?.protocol === "blob:";
  }
  // An async filter's promise must not count as "yes".
  return isStored || callApp(() => host.allowUrl?.(new URL(url))) === true;
}

/** The attribute `download` has no effect on a URL of another origin. */
function toDownloadUrl(url: URL): string {
  return new URL(`${url.search ? `${url.search}&` : "?"}download`, url).href;
}

/** Apps on WuKongIM's SDKs record AMR, which few browsers play. */
function isUnplayableAmr(host: Host, { mediaType = "", url }: FileContent): boolean {
  const isAmr = /^audio\/amr/i.test(mediaType) || /\.amr([?#]|$)/i.test(url);
  return isAmr && !host.ownerDocument.createElement("audio").canPlayType("audio/amr");
}

/** Keeps a picture or video within its limits, whatever size its sender has claimed. */
function fitInBubble(
  { width, height }: FileContent,
  min = { width: 0, height: 0 },
): Pick<Media, "widthPx" | "heightPx"> {
  const fitted = fitBubble(width && height ? { width, height } : UNKNOWN_SHAPE);
  return { widthPx: Math.max(fitted.width, min.width), heightPx: Math.max(fitted.height, min.height) };
}

function formatSize(bytes: number): string {
  const power = Math.min(Math.floor(Math.log10(bytes) / 3), SIZE_UNITS.length - 1);
  return bytes > 0 ? `${Number((bytes / 1000 ** power).toFixed(1))} ${SIZE_UNITS[power]}` : "";
}
