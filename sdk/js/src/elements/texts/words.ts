/** Texts, names, times and errors in the user's language. */

import { errorCode, findReasonCode } from "../../client/error-code.js";
import type { Chat, FileContent, Message, Reply, WukongClient } from "../../wukong-client.js";
import type { MarkdownScope, TextName, Texts } from "../options.js";
import { isolate, toLine } from "../text-model/characters.js";
import { EVERYBODY } from "../text-model/mentions.js";
import { MessageTexts, type ParsedText } from "../text-model/message-text.js";
import { ENGLISH } from "./en.js";
import { logExplanation } from "./explanations.js";
import { CHINESE } from "./zh.js";

const DAY_MS = 86_400_000;
const HALF_YEAR_MS = 182 * DAY_MS;
export const SIZE_UNITS = ["B", "kB", "MB", "GB"];

/** Returns the language of the nearest element that has one, or else the browser's. */
export function findLanguage(element: Element): string {
  const { host } = element.getRootNode() as Partial<ShadowRoot>;
  return element.closest("[lang]")?.getAttribute("lang") || (host ? findLanguage(host) : navigator.language);
}

/** Returns the beginning of the local day. timestamp: unix seconds. */
export function toMidnightMs(timestamp: number): number {
  return new Date(timestamp * 1000).setHours(0, 0, 0, 0);
}

/** Returns a text that changes with the date and the time zone. Two zones may differ only in summer or in winter. */
function describeClock(): string {
  const now = new Date();
  return `${now.toDateString()} ${now.getTimezoneOffset()} ${new Date(+now - HALF_YEAR_MS).getTimezoneOffset()}`;
}

function createFormat(language: string, options: Intl.DateTimeFormatOptions): Intl.DateTimeFormat {
  try {
    // A page in "en" leaves the choice between 13:00 and 1:00 PM to the user's region.
    return new Intl.DateTimeFormat(navigator.language.startsWith(language) ? navigator.language : language, options);
  } catch {
    // Pages also have invalid tags, such as "zh_CN".
    return new Intl.DateTimeFormat(undefined, options);
  }
}

/** Returns the number that the operator has set, such as "25 MB" for 25 MiB, and never more than the limit. */
function formatLimit(bytes: number): string {
  const base = bytes % 1024 === 0 && bytes % 1e6 !== 0 ? 1024 : 1000;
  const power = SIZE_UNITS.findLastIndex((_, index) => bytes >= base ** index);
  return `${Math.floor((bytes * 10) / base ** power) / 10} ${SIZE_UNITS[power]}`;
}

function createCollator(language: string): Intl.Collator {
  try {
    return new Intl.Collator(language.replace("_", "-"), { numeric: true });
  } catch {
    return new Intl.Collator(undefined, { numeric: true });
  }
}

/** Returns "0:07" or "1:02:03". */
export function formatLength(seconds: number): string {
  const whole = Math.floor(seconds);
  const [hours, minutes] = [Math.floor(whole / 3600), Math.floor(whole / 60) % 60];
  const pad = (count: number) => `${count}`.padStart(2, "0");
  return `${hours > 0 ? `${hours}:${pad(minutes)}` : minutes}:${pad(whole % 60)}`;
}

export class Words {
  readonly language: string;
  #client: WukongClient;
  #replacements: string;
  #texts: Readonly<Record<string, string | undefined>>;
  #markdown: MarkdownScope | null;
  #messageTexts: MessageTexts;
  #clock = describeClock();
  #todayMs = toMidnightMs(Date.now() / 1000);
  #timeFormat: Intl.DateTimeFormat;
  #dayFormat: Intl.DateTimeFormat;
  #collator: Intl.Collator | undefined;

  constructor(client: WukongClient, language: string, texts: Texts | null | undefined, markdown: MarkdownScope | null) {
    this.language = language;
    this.#client = client;
    this.#replacements = JSON.stringify(texts ?? {});
    this.#texts = { ...(/^zh/i.test(language) ? CHINESE : ENGLISH), ...JSON.parse(this.#replacements) };
    this.#markdown = markdown;
    this.#messageTexts = new MessageTexts(markdown, (uid) => this.nameMentioned(uid));
    this.#timeFormat = createFormat(language, { timeStyle: "short" });
    this.#dayFormat = createFormat(language, { dateStyle: "medium" });
  }

  /** Returns this object if its results are still right, and otherwise a new one. */
  update(language: string, texts: Texts | null | undefined, markdown: MarkdownScope | null): Words {
    const hasSameTexts = language === this.language && JSON.stringify(texts ?? {}) === this.#replacements;
    const isSame = hasSameTexts && markdown === this.#markdown && describeClock() === this.#clock;
    return isSame ? this : new Words(this.#client, language, texts, markdown);
  }

  /** Returns a text, with a value in the place of each {name}. */
  get(name: TextName, values: Record<string, string | number> = {}): string {
    return (this.#texts[name] ?? "").replace(/\{(\w+)\}/g, (placeholder, key) =>
      isolate(`${values[key] ?? placeholder}`),
    );
  }

  nameUser(uid: string): string {
    return toLine(`${this.#client.profile(uid).name || uid}`) || this.get("system");
  }

  /** Returns the uids in the alphabetical order of their names. */
  sortUsers(uids: readonly string[]): string[] {
    this.#collator ??= createCollator(this.language);
    const { compare } = this.#collator;
    const users = uids.map((uid) => ({ uid, name: this.nameUser(uid) }));
    return users.sort((a, b) => compare(a.name, b.name)).map((each) => each.uid);
  }

  nameMentioned(uid: string): string {
    return uid === EVERYBODY ? this.get("everybody") : this.nameUser(uid);
  }

  nameChat(chat: Chat): string {
    return toLine(`${chat.profile.name || chat.id}`) || this.get("system");
  }

  nameAttachment(message: Message | Reply): string {
    const { image, file } = message;
    return (!(file && this.isVoice(file)) && toLine((image ?? file)?.name ?? "")) || this.#nameKind(message);
  }

  /** Whether audio was recorded in a chat. WuKongIM's SDKs give it no name, and the recorder one in its language. */
  isVoice({ mediaType, name }: FileContent): boolean {
    const names = ["", ENGLISH.voiceMessage, CHINESE.voiceMessage, this.get("voiceMessage")];
    return Boolean(mediaType?.startsWith("audio/")) && names.includes(name.replace(/\.\w+$/, ""));
  }

  #nameKind({ image, file }: Message | Reply): string {
    if (!file) {
      return this.get(image?.mediaType === "image/gif" ? "gif" : "picture");
    }
    return this.get(
      this.isVoice(file) ? "voiceMessage" : file.mediaType?.startsWith("video/") ? "video" : "attachment",
    );
  }

  /** Returns the parts of a message's text. */
  parse(message: Message, isExpanded: boolean): ParsedText {
    return this.#messageTexts.parse(message, isExpanded);
  }

  /** Returns one line without markup for a message or a quote. */
  summarize(message: Message | Reply): string {
    const { image, file, fromUid } = message;
    if ("isRemoved" in message && message.isRemoved) {
      const { revoker } = message;
      const recalled = revoker === fromUid ? "recalled" : "recalledBy";
      return revoker ? this.get(recalled, { name: this.nameUser(revoker) }) : this.get("deleted");
    }
    const line = this.#messageTexts.summarize(message);
    if (image || file) {
      const length = file?.second && this.isVoice(file) ? ` (${formatLength(file.second)})` : "";
      return line || (image ? this.#nameKind(message) : this.nameAttachment(message) + length);
    }
    return line || ("isStreaming" in message && message.isStreaming ? "…" : this.get("message"));
  }

  describeError(error: unknown): string {
    logExplanation(this.#client, error);
    // The number of an app's pre-send hook is more exact than the client's code for it.
    const { code: exactCode, reason, sizes } = Object(error);
    // An edit or a reaction that a hook rejects with one of the server's reasons gets the same text as a message.
    const standardCode = reason && findReasonCode(reason) !== "refused" ? findReasonCode(reason) : undefined;
    const codes = [reason, standardCode, exactCode, errorCode(error)];
    const texts = codes.map((code) => this.#texts[`error.${code}`]);
    const text = texts.find((each) => typeof each === "string") ?? this.get("error.unknown");
    return sizes ? this.addFileLimit(text, sizes.limitBytes) : text;
  }

  addFileLimit(reason: string, limitBytes: number): string {
    return this.get("withFileLimit", { reason, size: formatLimit(limitBytes) });
  }

  formatTime(timestamp: number): string {
    return this.#timeFormat.format(timestamp * 1000);
  }

  formatDay(timestamp: number): string {
    const recent = (["today", "yesterday"] as const)[this.#countDaysSince(timestamp)];
    return recent ? this.get(recent) : this.#dayFormat.format(timestamp * 1000);
  }

  /** Returns the time for today, and the day for others. */
  formatMoment(timestamp: number): string {
    return this.#countDaysSince(timestamp) === 0 ? this.formatTime(timestamp) : this.formatDay(timestamp);
  }

  #countDaysSince(timestamp: number): number {
    return Math.round((this.#todayMs - toMidnightMs(timestamp)) / DAY_MS);
  }
}
