// Form fields and table columns that several pages share.
import { html, useMemo } from "./view.js";
import { pageUrl } from "./api.js";
import { Summary } from "./extras.js";
import { clock, payload, TYPES, typeName } from "./format.js";
import { locale, t } from "./i18n.js";
import { ChannelLink, UserLink, UserNames } from "./links.js";
import { Matches } from "./matches.js";
import { THREAD } from "./threads.js";
import { Badge, Card, Field } from "./ui.js";

/** The types of a form that finds existing channels or messages. */
export const TYPES_TO_FIND = [...TYPES, [THREAD, "Thread"]];

export const TypeField = ({ any, types = any ? TYPES_TO_FIND : TYPES, value = any ? "" : 2 }) => html`
  <${Field} label=${t("Type")} name="type" value=${value} options=${[...(any ? [["", t("Any")]] : []), ...types.map(([type, name]) => [type, t(name)])]} />`;

const CONTENT_CHARS = 1000;

/** Both parts of a streamed message, because apps may show either. They are equal in a bot's complete answer. */
const textOf = (row) => [...new Set([row.stream_data, row.payload].filter(Boolean).map(payload))].join("\n");

/** A message's content, last change, pin and reactions. Only the beginning of the payload: megabytes would block the browser. */
function Content({ row, query }) {
  const text = useMemo(() => textOf(row).slice(0, CONTENT_CHARS), [row.payload, row.stream_data, locale()]);
  const shown = row.revoker ? t("(recalled)") : text;
  return html`
    <span class="clip" title=${shown}>${query ? html`<${Matches} text=${shown} query=${query} />` : shown}</span>
    ${row.version && html`<${LastChange} row=${row} />`}
    <${Summary} row=${row} />`;
}

export function LastChange({ row: { version, updated_at_ms, revoke, revoker, changed_after_report } }) {
  const values = { time: clock(updated_at_ms), n: version };
  const edited = version === "1" ? t("Edited: {time}", values) : t("Edited {n} times, last: {time}", values);
  return html`<div class="muted">
    ${revoker ? html`${t("Recalled: {time}, by", values)} <${UserLink} uid=${revoker} />` : revoke ? t("Erased: {time}", values) : edited}
  </div>${changed_after_report && html`<${Badge} tone="warn">${t("changed after a report")}<//>`}`;
}

/** A column with buttons for each row. */
export const actions = (cell) => ({ label: html`<span class="hidden">${t("Actions")}</span>`, kind: "actions", cell });

/** Columns for rows with the API's field names. */
export const columns = {
  channel: () => ({ label: t("Channel id"), cell: (row) => html`<${ChannelLink} id=${row.channel_id} type=${row.channel_type} />` }),
  type: () => ({ label: t("Type"), cell: (row) => typeName(row.channel_type, row.channel_id) }),
  uid: () => ({ label: "uid", cell: (row) => html`<${UserLink} uid=${row.uid} />` }),
  from: () => ({ label: t("From"), cell: (row) => html`<${UserLink} uid=${row.from_uid} />` }),
  time: () => ({ label: t("Time"), kind: "time", cell: (row) => clock(row.timestamp * 1000) }),
  content: (query) => ({ label: t("Content"), kind: "wide", cell: (row) => html`<${Content} row=${row} query=${query} />` }),
  explain: (uid) => actions((row) => html`<a class="button small" href=${pageUrl("explain", { id: row.channel_id, type: row.channel_type, seq: row.message_seq, uid })}>${t("Explain")}</a>`),
};

/** The users on a channel's denylist or allowlist. */
export const UserList = ({ title, uids }) => uids?.length > 0 && html`<${Card} title=${title}><${UserNames} uids=${uids} /><//>`;
