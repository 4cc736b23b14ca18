// Reactions, pins, threads and readers of messages: a summary below each message, and a dialog with the details.
import { html } from "./view.js";
import { pageUrl, post } from "./api.js";
import { number } from "./format.js";
import { t } from "./i18n.js";
import { UserLink, UserNames } from "./links.js";
import { channelName, THREAD, threadOf } from "./threads.js";
import { Badge, openDialog, toast, useData } from "./ui.js";

// The server's limit.
const BATCH = 200;

export const messageKey = ({ channel_id, channel_type, message_seq }) => ({ channel_id, channel_type, message_seq });

let batch = null;
/** Changes made on this page. After each one, the summaries are loaded again. */
let changesCount = 0;

/** Fetch a message's summary. The rows that are rendered together share one request. */
async function fetchSummary(row) {
  if (!batch || batch.messages.length === BATCH) {
    const messages = [];
    const answer = Promise.resolve().then(() => {
      batch = null;
      return post("/web/message/summaries", { messages });
    });
    batch = { messages, answer };
  }
  const at = batch.messages.push(messageKey(row)) - 1;
  return (await batch.answer)[at];
}

const ThreadLink = ({ thread: { id, reply_count } }) =>
  html`<a class="replies" href=${pageUrl("channels", { id, type: THREAD })}>${reply_count === 1 ? t("1 reply") : t("{n} replies", { n: number(reply_count) })}</a>`;

function LoadedSummary({ row }) {
  const { value, error } = useData(() => fetchSummary(row), [row.version, changesCount]);
  if (error) return html`<div class="muted">${t("The pin, the reactions and the replies could not be loaded.")}</div>`;
  return (value?.is_pinned || value?.emojis.length > 0 || value?.thread) && html`<div class="marks">
    ${value.thread && html`<${ThreadLink} thread=${value.thread} />`}
    ${value.is_pinned && html`<${Badge} tone="good">${t("pinned")}<//>`}
    ${value.emojis.map(([emoji, count]) => html`<${Badge}><bdi>${emoji}</bdi> ${number(count)}<//>`)}
  </div>`;
}

/** The number of replies, the pin and the most frequent reactions of a row's message. */
export const Summary = ({ row }) => html`<${LoadedSummary} key=${JSON.stringify(messageKey(row))} row=${row} />`;

async function openDetails(row, isAdmin) {
  const { is_pinned, can_pin, reactions, readers } = await post("/web/message/details", messageKey(row));
  const change = async (route, fields) => {
    await post(`/web/message/${route}`, { ...messageKey(row), ...fields });
    changesCount += 1;
  };
  const askRemove = (uid) =>
    openDialog({ title: t("Remove the reaction of {uid}?", { uid }), confirm: t("Remove"), danger: true, action: () => change("unreact", { uid }) });
  openDialog({
    title: t("Message {n} in {id}", { n: row.message_seq, id: channelName(row.channel_id, row.channel_type) }),
    text: is_pinned && t("This message is pinned for all users of the channel."),
    fields: html`
      <section>
        <h3>${t("Reactions")}</h3>
        ${reactions.length ? html`<ul class="reactions">${reactions.map(({ uid, emoji }) => html`<li>
          <bdi>${emoji}</bdi> <${UserLink} uid=${uid} />
          ${isAdmin && html`<button type="button" class="small danger" aria-label=${t("Remove the reaction of {uid}", { uid })} onClick=${() => askRemove(uid)}>${t("Remove")}</button>`}
        </li>`)}</ul>` : t("None.")}
      </section>
      ${!threadOf(row.channel_id, row.channel_type) && html`<section>
        <h3>${t("Read by")}</h3>
        ${readers.length ? html`<${UserNames} uids=${readers} />` : t("None.")}
      </section>`}`,
    confirm: isAdmin && can_pin && (is_pinned ? t("Unpin") : t("Pin")),
    action: () => change(is_pinned ? "unpin" : "pin"),
  });
}

/** Opens a dialog with a message's reactions and readers, in which administrators can also pin it and remove reactions. */
export const DetailsButton = ({ row, isAdmin }) =>
  html`<button class="small" onClick=${() => openDetails(row, isAdmin).catch((error) => toast(t(error.message)))}>${t("Details")}</button>`;
