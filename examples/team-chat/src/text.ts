/** The links and mentions in a text. */

/** The server counts as many mentions. Further links and mentions stay plain text, which is cheap to draw. */
const MARKS_LIMIT_COUNT = 100;
// Only http and https become links, because other schemes can run scripts. Closing punctuation stays outside.
const LINK = /https?:\/\/[^\s<>"，。！？：；、（）]*[^\s<>"，。！？：；、（）.,;:!?)]/u;
// An @ after a Latin letter or a digit is part of an email address. Chinese puts no space before a mention.
const MENTION = /(?<![\p{Script=Latin}\d_])@[\p{L}\p{N}][\p{L}\p{N}-]*/u;
const MARK = new RegExp(`(${LINK.source}|${MENTION.source})`, "u");
const EVERYBODY = ["all", "所有人"];

/** Returns parts that together are the text. Those at odd positions are links and mentions. */
export function splitText(text: string): string[] {
  const parts = text.split(MARK, 2 * MARKS_LIMIT_COUNT);
  return parts.length % 2 === 0 ? [...parts, text.slice(parts.join("").length)] : parts;
}

/** Returns the content of a text message, with the users whom it mentions. */
export function toContent(text: string) {
  const mentions = splitText(text).filter((part, index) => index % 2 === 1 && part.startsWith("@"));
  const names = new Set(mentions.map((mention) => mention.slice(1).toLowerCase()));
  const uids = [...names].filter((name) => !EVERYBODY.includes(name));
  const all = uids.length < names.size ? 1 : undefined;
  return { type: 1, content: text, mention: names.size > 0 ? { uids, all } : undefined };
}
