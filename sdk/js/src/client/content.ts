/** Texts, pictures, files and replies in the JSON that WuKongIM's SDKs use. Other users write it, so all is checked. */

import { FILE, IMAGE, toSeconds } from "../file-content.js";

export { FILE, IMAGE };
export const TEXT = 1;
export const COMMAND = 99;

/** For each text in the copy of a quoted message, whose sender would otherwise choose the size of the reply. */
const COPY_LIMIT_CHARS = 4_000;

/** The types of WuKongIM's SDKs for GIFs, voice and video, each with a number that those SDKs always write. */
const SDK_TYPES = [
  { type: 3, readAs: IMAGE, mediaType: "image/gif", numberField: "width" },
  { type: 4, readAs: FILE, mediaType: "audio/*", numberField: "timeTrad" },
  { type: 5, readAs: FILE, mediaType: "video/*", numberField: "second" },
];
const PLAIN_FILE_FIELDS = ["type", "url", "name", "size", "media_type", "cover", "second", "reply"];

/** A text, which is sent as `{ type: 1, content: text }`, or any JSON object. */
export type Content = string | object;

/** JSON as its sender wrote it. Each field may be missing or have any type, and the whole may be a string or a number. */
export interface RawContent {
  // biome-ignore lint/suspicious/noExplicitAny: with `unknown`, programs written for earlier versions would not compile
  readonly [field: string]: any;
}

export interface FileContent {
  /** The file's URL: http, https, or relative to the page. Until the message is stored, it is a local URL. */
  readonly url: string;
  readonly name: string;
  /** The file's size in bytes; 0 if unknown. */
  readonly size: number;
  /** `url` leads to this server's own files, whichever host the sender has named. With the parameter `download`, browsers save it. */
  readonly isStored?: true;
  /** Set while a private file of the server has no key. `url` and `cover` are empty meanwhile. "refused": not for this user. */
  readonly keyState?: "loading" | "refused";
  /** The sender's media type, such as "video/mp4", or "audio/*" if the format is unknown. Most pictures have none. */
  readonly mediaType?: string;
  /** The URL of a small preview of a picture or video. It may lead to another site than `url`. */
  readonly cover?: string;
  /** Set if `cover` leads to this server's own files, as `isStored` is for `url`. */
  readonly isCoverStored?: true;
  /** The width of a video, in pixels. */
  readonly width?: number;
  readonly height?: number;
  /** The length of audio or video, in whole seconds. */
  readonly second?: number;
}

export interface ImageContent extends FileContent {
  /** The picture's width in pixels; 0 if unknown. */
  readonly width: number;
  readonly height: number;
}

/** The parts of a content that are safe to show. */
export interface CheckedContent {
  /** The words of a text, or of a stream so far; empty for other contents. */
  readonly text: string;
  readonly image: ImageContent | undefined;
  readonly file: FileContent | undefined;
}

/** The message that another one answers, as it is now. Its sender and content are empty until it is found. */
export interface Reply extends CheckedContent {
  readonly messageId: string;
  readonly messageSeq: number;
  readonly fromUid: string;
  /**
   * The state of the quoted message, which is absent if the reply names no seq.
   * "removed": recalled or erased. "missing": the user cannot see such a message, or has blocked its sender.
   * "copy": the sender's unchecked words, which only a client without chats has.
   */
  readonly state?: "loading" | "found" | "removed" | "missing" | "copy";
  /** @internal The original counts as a bot's. */
  readonly isBot?: boolean;
  /** The original has over 8 KiB and is not among the chat's messages, so `text` may be only its beginning. */
  readonly isCut?: boolean;
}

export function toText(value: unknown): string {
  return typeof value === "string" ? value : "";
}

function toCount(value: unknown): number {
  return Number.isSafeInteger(value) ? Math.max(value as number, 0) : 0;
}

/** Returns the address if a page can use it in a link without running a script, or else "". */
export function toSafeUrl(value: unknown): string {
  const url = toText(value);
  // React Native's URL doesn't parse. An address is relative if no colon comes before its path, query or fragment.
  return /^(\s*https?:|[^:/?#]*([/?#]|$))/i.test(url) ? url : "";
}

/** Returns the parts of a content that are safe to show. localUrl: replaces the URL of a file whose message is not stored. */
export function checkContent(content: RawContent | undefined, localUrl?: string): CheckedContent {
  const sdkType = content && findSdkType(content);
  const type = sdkType?.readAs ?? content?.type;
  const checked = { text: toText(content?.content ?? content), image: undefined, file: undefined };
  const url = type === IMAGE || type === FILE ? (localUrl ?? toSafeUrl(content?.url)) : "";
  if (!content || !url) {
    return checked;
  }
  const shared = { url, name: toText(content.name), size: toCount(content.size) };
  // The server gives out a cover only once its message is stored.
  const cover = localUrl === undefined && toSafeUrl(content.cover);
  const shape = { width: toCount(content.width), height: toCount(content.height) };
  if (type === IMAGE) {
    return { ...checked, image: { ...shared, ...shape, ...omitEmpty({ cover, mediaType: sdkType?.mediaType }) } };
  }
  const mediaType = toText(content.media_type) || sdkType?.mediaType;
  const second = toSeconds(content.timeTrad ?? content.second);
  return { ...checked, file: { ...shared, ...omitEmpty({ mediaType, cover, ...shape, second }) } };
}

/** Apps also use these types for payloads of their own. Those have other fields, and lack the SDKs' number. */
function findSdkType(content: RawContent): (typeof SDK_TYPES)[number] | undefined {
  return SDK_TYPES.find(
    ({ type, numberField }) =>
      content.type === type &&
      (typeof content[numberField] === "number" ||
        Object.keys(content).every((name) => PLAIN_FILE_FIELDS.includes(name))),
  );
}

function omitEmpty(fields: object): object {
  return Object.fromEntries(Object.entries(fields).filter(([, value]) => value));
}

/** Returns which message a content answers, without the sender's copy of it. */
export function checkReply({ reply }: RawContent): Reply | undefined {
  if (typeof reply !== "object" || reply === null) {
    return undefined;
  }
  const messageSeq = toCount(reply.message_seq);
  return {
    messageId: toText(reply.message_id),
    messageSeq,
    fromUid: "",
    ...checkContent(undefined),
    ...(messageSeq > 0 && { state: "loading" }),
  };
}

/** Returns the quote as the sender of the content wrote it. */
export function checkCopy(content: RawContent): Reply | undefined {
  const reply = checkReply(content);
  return (
    reply && {
      ...reply,
      fromUid: toText(content.reply.from_uid),
      ...checkContent(content.reply.payload),
      state: "copy",
    }
  );
}

/** @internal A streamed message counts as a bot's, also if a backend has written it without the mark. */
export function isOfBot(message: { isBot?: boolean; isStreaming?: boolean; streamed?: string | undefined }): boolean {
  return message.isBot ?? (message.isStreaming || message.streamed !== undefined);
}

/** Whether a content may mention the user. Only the server decides whether it does. */
export function mayMention({ mention }: RawContent, uid: string): boolean {
  return Boolean(mention?.all) || (Array.isArray(mention?.uids) && mention.uids.includes(uid));
}

export function toContent(content: Content): object {
  return typeof content === "string" ? { type: TEXT, content } : content;
}

/** Returns the new content of an edited message. New words keep all else: a picture, the mentions, the reply. */
export function toEditedContent(old: RawContent | undefined, content: Content): object {
  const takesWords = old?.type === TEXT || typeof old?.content === "string" || typeof old?.url === "string";
  if (typeof content !== "string" || !takesWords) {
    return toContent(content);
  }
  // The ranges of the mentions are places in the old words.
  const { ranges, ...mention } = old?.mention ?? {};
  return { ...old, content, ...(ranges && { mention }) };
}

/** Returns the field `reply` of a content that answers the message. senderName: without it, there is no copy. */
export function toQuote(message: Omit<Reply, "state">, senderName: string | undefined): object {
  const { text, image, file } = message;
  const shown = image ?? file;
  const attachment = shown && {
    url: shown.url.length > COPY_LIMIT_CHARS ? "" : shown.url,
    name: cutText(shown.name),
    size: shown.size,
    ...(image && { width: image.width, height: image.height }),
    ...(file && omitEmpty({ media_type: cutText(file.mediaType ?? ""), second: file.second })),
  };
  const copy = senderName !== undefined && {
    from_uid: message.fromUid,
    from_name: senderName,
    // Only the checked parts, so that a chain of answers does not grow.
    payload: { type: image ? IMAGE : file ? FILE : TEXT, content: cutText(text), ...attachment },
  };
  return { message_id: message.messageId, message_seq: message.messageSeq, ...copy };
}

/** Half of a surrogate pair is not valid in UTF-8. */
function cutText(text: string): string {
  return text.length > COPY_LIMIT_CHARS ? text.slice(0, COPY_LIMIT_CHARS).replace(/[\ud800-\udbff]$/, "") : text;
}
