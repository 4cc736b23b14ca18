// Reactions, pins and readers of messages: a summary below each message, and a dialog with the details.
import { html } from "./view.js";
import { post } from "./api.js";
import { number } from "./format.js";
import { t } from "./i18n.js";
import { UserLink, UserNames } from "./links.js";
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

function LoadedSummary({ row }) {
  const { value, error } = useData(() => fetchSummary(row), [row.version, changesCount]);
  if (error) return html`<div class="muted">${t("The pin and the reactions could not be loaded.")}</div>`;
  return (value?.is_pinned || value?.emojis.length > 0) && html`<div class="marks">
    ${value.is_pinned && html`<${Badge} tone="good">${t("pinned")}<//>`}
    ${value.emojis.map(([emoji, count]) => html`<${Badge}><bdi>${emoji}</bdi> ${number(count)}<//>`)}
  </div>`;
}

/** The pin and the most frequent reactions of a row's message. */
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
    title: t("Message {n} in {id}", { n: row.message_seq, id: row.channel_id }),
    text: is_pinned && t("This message is pinned for all users of the channel."),
    fields: html`
      <section>
        <h3>${t("Reactions")}</h3>
        ${reactions.length ? html`<ul class="reactions">${reactions.map(({ uid, emoji }) => html`<li>
          <bdi>${emoji}</bdi> <${UserLink} uid=${uid} />
          ${isAdmin && html`<button type="button" class="small danger" aria-label=${t("Remove the reaction of {uid}", { uid })} onClick=${() => askRemove(uid)}>${t("Remove")}</button>`}
        </li>`)}</ul>` : t("None.")}
      </section>
      <section>
        <h3>${t("Read by")}</h3>
        ${readers.length ? html`<${UserNames} uids=${readers} />` : t("None.")}
      </section>`,
    confirm: isAdmin && can_pin && (is_pinned ? t("Unpin") : t("Pin")),
    action: () => change(is_pinned ? "unpin" : "pin"),
  });
}

/** Opens a dialog with a message's reactions and readers, in which administrators can also pin it and remove reactions. */
export const DetailsButton = ({ row, isAdmin }) =>
  html`<button class="small" onClick=${() => openDetails(row, isAdmin).catch((error) => toast(t(error.message)))}>${t("Details")}</button>`;
