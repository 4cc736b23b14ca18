// The words and the time of a message. Other users write its content, so it only ever becomes text and web links.
import { locale, t } from "./i18n.js";
import { displayName, toUid } from "./names.js";
import { html } from "./view.js";

/** Punctuation at the end belongs to the sentence, except the bracket of an address such as /wiki/Go_(game). */
const LINK = /https?:\/\/[!#-;=?-~]*[\w/#=&%+~-](?:(?<=\(\w+)\))?/;
/** No space follows Chinese punctuation, so it ends a name wherever it stands. */
const MENTION = /(?<!\w)@[^\s@#&,，。！？：；、（）“”「」【】]*[^\s@#&,，。！？：；、（）“”「」【】.!?:;)\]"']/;
const LINK_OR_MENTION = new RegExp(`(${LINK.source}|${MENTION.source})`, "g");
const EVERYBODY = ["@all", "@所有人"];
/** Of one message. Each is an element, and thousands would block the page. */
const MAX_LINKS_AND_MENTIONS = 100;
const DAY_MS = 86_400_000;

/** Returns the content of a text message, with the users whom it mentions. */
export function toContent(text) {
  const mentions = (text.match(LINK_OR_MENTION) ?? []).filter((each) => each.startsWith("@"));
  const uids = mentions.map((each) => toUid(each.slice(1)));
  const mention = mentions.some((each) => EVERYBODY.includes(each)) ? { all: 1 } : { uids };
  return { type: 1, content: text, mention: uids.length > 0 ? mention : undefined };
}

/** Returns the text of a message or a quote. A content of an unknown type is shown as JSON. */
export function toPlainText({ text, content, image, file, fromUid, revoker, isRemoved, isStreaming }) {
  if (isRemoved && revoker) {
    return revoker === fromUid ? t("Message recalled") : t("Recalled by {name}", { name: displayName(revoker) });
  }
  if (isRemoved) {
    return t("Message deleted");
  }
  if (image || file) {
    return (image ?? file).name || t("Attachment");
  }
  return text || isStreaming ? text : (JSON.stringify(content) ?? "");
}

const Link = ({ url, children }) => html`<a href=${url} target="_blank" rel="noopener noreferrer">${children}</a>`;

/** The text of a message with its links and mentions. The page's security policy allows no pictures of other sites. */
export function RichText({ message }) {
  const text = toPlainText(message);
  const attachment = message.image ?? message.file;
  if (attachment) {
    return html`<${Link} url=${attachment.url}>${text}<//>`;
  }
  // split() puts the matches at the odd positions.
  const parts = text.split(LINK_OR_MENTION, 2 * MAX_LINKS_AND_MENTIONS);
  const rest = text.slice(parts.join("").length);
  const marked = parts.map((part, index) => {
    if (index % 2 === 0) {
      return part;
    }
    return part.startsWith("@") ? html`<b class="mention">${part}</b>` : html`<${Link} url=${part}>${part}<//>`;
  });
  return [...marked, rest];
}

const toDate = (timestamp) => new Date(timestamp * 1000);
const toMidnightMs = (date) => date.setHours(0, 0, 0, 0);
const countDaysSince = (timestamp) => Math.round((toMidnightMs(new Date()) - toMidnightMs(toDate(timestamp))) / DAY_MS);

export const isSameDay = (one, other) => countDaysSince(one) === countDaysSince(other);

/** The same in both languages, and much faster than the browser's formats, which every drawing would create. */
export const formatTime = (timestamp) => toDate(timestamp).toTimeString().slice(0, 5);

export function formatDay(timestamp) {
  const recent = [t("Today"), t("Yesterday")][countDaysSince(timestamp)];
  return recent ?? toDate(timestamp).toLocaleDateString(locale(), { dateStyle: "medium" });
}

/** Returns the time for today, and the day for earlier ones. */
export const formatMoment = (timestamp) => (countDaysSince(timestamp) ? formatDay(timestamp) : formatTime(timestamp));
