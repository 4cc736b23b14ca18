/** The form in which a message shows its picture or file. A picture loads only if the app allows its address. */
import type { ImageContent, Message } from "../../wukong-client.js";
import { type Context, callApp } from "../context.js";
import { toLine } from "../text-model/characters.js";

const PICTURE_MIN_PX = 96;
const PICTURE_MAX_PX = 280;
const SIZE_UNITS = ["B", "kB", "MB", "GB"];

export interface Picture {
  kind: "picture";
  name: string;
  src: string;
  /** The size in the bubble, which is final before the picture loads. */
  widthPx: number;
  heightPx: number;
}

export interface Download {
  kind: "download";
  name: string;
  /** Undefined unless the address is one of the web. */
  href: string | undefined;
  details: string;
}

/** isBroken: the browser has failed to draw the picture. */
export function describeAttachment(
  { host, words }: Context,
  { image, file }: Message,
  isBroken: boolean,
): Picture | Download | undefined {
  const attachment = image ?? file;
  if (!attachment) {
    return undefined;
  }
  const name = toLine(attachment.name) || words.get(image ? "picture" : "attachment");
  const url = URL.canParse(attachment.url, host.baseURI) ? new URL(attachment.url, host.baseURI) : undefined;
  const href = url && /^https?:$/.test(url.protocol) ? url.href : undefined;
  // The client gives a local address only to the user's own upload. An async filter's promise must not count as "yes".
  const isAllowed = href ? callApp(() => host.allowUrl?.(new URL(href))) === true : url?.protocol === "blob:";
  if (image && url && isAllowed && !isBroken) {
    return { kind: "picture", name, src: url.href, ...fitPicture(image) };
  }
  // The sender chooses the name, so the user must see where another site's link leads.
  const details = [formatSize(attachment.size), !isAllowed && url?.host].filter(Boolean).join(" · ");
  return { kind: "download", name, href, details };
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
