/** Texts for times, sizes, names and messages. */
import { type Chat, PERSON, type Profile, type Reply } from "wukong-im-client";

/** The uid of the system account, which sends what the back end sends without `from_uid`. */
export const SYSTEM = "";

const DAY_MS = 86_400_000;
const TIME = new Intl.DateTimeFormat(undefined, { timeStyle: "short" });
const DATE = new Intl.DateTimeFormat(undefined, { dateStyle: "long" });
/** Unicode's embeddings, overrides and isolates. With U+202E before it, "gpj.exe" shows as "exe.jpg". */
const DIRECTION_CONTROLS = /[\u202a-\u202e\u2066-\u2069]/g;

export function formatTime(timestamp: number): string {
  return TIME.format(timestamp * 1000);
}

export function formatDay(timestamp: number): string {
  const midnightOf = (timeMs: number) => new Date(timeMs).setHours(0, 0, 0, 0);
  const daysAgo = Math.round((midnightOf(Date.now()) - midnightOf(timestamp * 1000)) / DAY_MS);
  return ["Today", "Yesterday"][daysAgo] ?? DATE.format(timestamp * 1000);
}

/** Describes the end of a mute. */
export function formatUntil(timestamp: number): string {
  if (timestamp === Infinity) {
    return "until further notice";
  }
  const day = formatDay(timestamp);
  return day === "Today" ? `until ${formatTime(timestamp)}` : `until ${day}, ${formatTime(timestamp)}`;
}

export function formatSize(bytes: number): string {
  return bytes < 1 << 20 ? `${Math.ceil(bytes / 1024)} KB` : `${(bytes / (1 << 20)).toFixed(1)} MB`;
}

/** Keeps a name from reversing text. A visible sign remains, or the name could pass for another one. */
export function toSafeName(name: string): string {
  return name.replace(DIRECTION_CONTROLS, "\ufffd");
}

/** Only the system account has no name. */
export function nameOf(profile: Profile): string {
  return toSafeName(profile.name) || "Team chat";
}

export function titleOf(chat: Chat): string {
  return chat.type === PERSON ? nameOf(chat.profile) : `#${nameOf(chat.profile)}`;
}

/** Describes a message or a quote in one line. */
export function summarize({ text, image, file }: Pick<Reply, "text" | "image" | "file">): string {
  return text || (image ? "Picture" : file && toSafeName(file.name)) || "Message";
}

/** The client takes a quote from its original, so it follows edits and deletions. */
export function describeQuote(reply: Reply): string {
  if (reply.state === "found") {
    return summarize(reply);
  }
  return reply.state === "loading" ? "…" : "This message is no longer available";
}
