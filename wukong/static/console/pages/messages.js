import { html, useState } from "../view.js";
import { get, openPage } from "../api.js";
import { columns, TypeField } from "../columns.js";
import { ChannelLink } from "../links.js";
import { clock, number, typeName } from "../format.js";
import { t } from "../i18n.js";
import { THREAD } from "../threads.js";
import { explainOrDelete } from "./moderation.js";
import { Card, Field, Loaded, Notice, Search, Table, toast, useData } from "../ui.js";

/** Convert the value of a time input to unix seconds; "" stays "". */
export const seconds = (text) => (text ? Math.floor(new Date(text).getTime() / 1000) : "");

/** A search for words returns an empty page after thousands of hidden messages. One click follows this many pages. */
const EMPTY_PAGES_LIMIT_COUNT = 10;

const isSearch = (query) => Boolean(query.text || query.from || query.uid || query.id || query.number);

export function Messages({ query, isAdmin }) {
  const [changes, setChanges] = useState(0);
  const find = (values) => {
    if (!isSearch(values) && Object.values(values).some(Boolean)) return toast(t("Enter words, a sender, a user, a channel or a client_msg_no."));
    openPage("messages", values);
  };
  return html`
    <${Card}>
      <${Search} kind="words" onSubmit=${find}>
        <${Field} label=${t("Words")} name="text" value=${query.text} placeholder=${t("Text in a message")} />
        <details class="filters" open=${Object.keys(query).some((name) => name !== "text")}>
          <summary>${t("Filter by sender, channel or time")}</summary>
          <div>
            <${Field} label=${t("From (uid)")} name="from" value=${query.from} />
            <${Field} label=${t("In channels of (uid)")} name="uid" value=${query.uid} />
            <${Field} label=${t("Channel id")} name="id" value=${query.id} hint=${t("The exact stored id. For a one-to-one chat, enter uid@uid.")} />
            <${TypeField} any value=${query.type} />
            <${Field} label=${t("Start time")} name="since" type="datetime-local" value=${query.since} />
            <${Field} label=${t("End time")} name="until" type="datetime-local" value=${query.until} />
            <${Field} label="client_msg_no" name="number" value=${query.number} />
          </div>
          <p>${t("A message must contain all of the words. If you also specify a user, only messages that the user can read are found. Command messages and messages that are not stored can't be searched.")}</p>
        </details>
      <//>
    <//>
    <${Found} key=${changes} query=${query} isAdmin=${isAdmin} changed=${() => setChanges(changes + 1)} />`;
}

const fetchPage = (query, cursor) =>
  isSearch(query)
    ? get("/message/search", {
        text: query.text, channel_id: query.id, channel_type: query.type, uid: query.uid, from_uid: query.from, client_msg_no: query.number,
        since: seconds(query.since), until: query.until && seconds(query.until) + 59, limit: 50, cursor,
      })
    : get("/web/message/newest", { cursor });

/** A search for a user names the chat of a reply, but explaining and deleting it need its thread. */
const inOwnChannel = (row) => (row.thread_channel_id ? { ...row, channel_id: row.thread_channel_id, channel_type: THREAD, message_seq: row.thread_message_seq } : row);

/** Fetch the page after `previous`. A search for words skips empty pages, and ends with an empty one if its index lacks messages. */
async function fetchNext(query, previous) {
  let page = previous;
  let incomplete = false;
  for (let count = 0; count < EMPTY_PAGES_LIMIT_COUNT; count++) {
    try {
      page = await fetchPage(query, page?.cursor);
    } catch (error) {
      if (!error.incomplete) throw error;
      return { ...page, messages: [], read: 0, incomplete: true };
    }
    incomplete ||= page.incomplete;
    if (!query.text || page.messages.length > 0 || !page.cursor) break;
  }
  return { ...page, incomplete };
}

/** Search results, or without a search the newest messages, with each page below the previous one. A request reads a part of the
 * messages and returns a cursor. */
function Found({ query, isAdmin, changed }) {
  const data = useData(async () => {
    const before = data.value ?? [];
    return [...before, await fetchNext(query, before.at(-1))];
  });
  const isNewest = !isSearch(query);
  const extra = isNewest ? html`<button onClick=${changed}>${t("Refresh")}</button>` : html`<a class="button" href="#/messages">${t("Clear the search")}</a>`;
  return html`<${Card} title=${isNewest ? t("Newest messages") : t("Messages, newest first")} extra=${extra} flush>
    <${Loaded} data=${data}>
      ${(pages) => {
        const { cursor, reached, is_partial } = pages.at(-1);
        const read = number(pages.reduce((all, each) => all + each.read, 0));
        // A later page does not add the recent messages that an earlier one may lack.
        const isIncomplete = pages.some((each) => each.incomplete);
        const progress = cursor ? t("Searched back to {time}; {n} messages checked", { time: clock(reached * 1000), n: read }) : !isIncomplete && t("Search complete; {n} messages checked", { n: read });
        const note = isNewest ? is_partial && t("This server has many channels, so only those with recent messages are listed. Search to find other messages.") : progress;
        return html`
          ${isIncomplete && html`<${Notice} tone="warn">${t("Some messages aren't searchable yet, because this node is still indexing them.")} <button class="small" onClick=${changed}>${t("Search again")}</button><//>`}
          <${Table}
            isFeed
            label=${t("Messages")}
            rows=${pages.flatMap((each) => each.messages).map(inOwnChannel)}
            empty=${isNewest ? (is_partial ? t("No recent messages.") : t("No messages yet.")) : cursor || isIncomplete ? t("Nothing yet.") : t("No matching messages.")}
            columns=${[
              columns.time(),
              { label: t("Channel"), cell: (row) => html`<${ChannelLink} id=${row.channel_id} type=${row.channel_type} seq=${row.message_seq} /><small class="below">${typeName(row.channel_type, row.channel_id)} · ${t("no. {n}", { n: row.message_seq })}</small>` },
              columns.from(), columns.content(query.text), explainOrDelete({ isAdmin, changed }),
            ]}
          />
          ${(cursor || note) && html`<div class="pager">
            ${cursor && html`<button onClick=${() => data.isBusy || data.reload()}>${isNewest ? t("Older messages") : t("Continue searching")}</button>`}
            <span class="muted">${note}</span>
          </div>`}`;
      }}
    <//>
  <//>`;
}
