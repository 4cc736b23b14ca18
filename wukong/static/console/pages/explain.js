// Shows the result of GET /message/explain in sentences.
import { html, useState } from "../view.js";
import { get, openPage } from "../api.js";
import { TypeField, TYPES_TO_FIND } from "../columns.js";
import { ChannelLink, UserLink } from "../links.js";
import { clock, fillTemplate, toInputTime, NOTHING, number, typeName } from "../format.js";
import { t } from "../i18n.js";
import { channelName } from "../threads.js";
import { Card, Facts, Field, Loaded, Notice, Search, Stat, Table, usePages } from "../ui.js";

export function Explain({ query }) {
  const isMessage = query.id && query.seq;
  // Keep the first value: a new one would replace what the user is typing.
  const [now] = useState(toInputTime(new Date()));
  return html`
    ${!isMessage && html`<${Card} title=${t("Why did a user not receive a message?")}>
      <${Search} onSubmit=${(values) => openPage("users", values)}>
        <${Field} label=${t("User (uid)")} name="uid" value=${query.uid} required />
        <${Field} label=${t("Latest time")} name="at" type="datetime-local" value=${now} required />
      <//>
    <//>`}
    <${Card} title=${t("Who received a message?")}>
      <${Search} label=${t("Explain")} onSubmit=${(values) => openPage("explain", values)}>
        <${Field} label=${t("Channel id")} name="id" value=${query.id} required />
        <${TypeField} types=${TYPES_TO_FIND} value=${query.type} />
        <${Field} label=${t("Message no. (seq)")} name="seq" value=${query.seq} inputmode="numeric" pattern="[0-9]+" required hint=${t("The message's position in the channel: 1, 2, 3 and so on.")} />
        <${Field} label="uid" name="uid" value=${query.uid} hint=${t("Leave empty for all users.")} />
      <//>
    <//>
    ${isMessage
      ? html`<${Explanation} query=${query} />`
      : html`<${Notice}>${t("If you don't know the message's number, find the message and click Explain next to it.")} <a href="#/messages">${t("Messages")}</a><//>`}`;
}

const TONES = { good: "good", warning: "warn", error: "bad" };

function Explanation({ query }) {
  const data = usePages((start) => get("/message/explain", { channel_id: query.id, channel_type: query.type ?? 2, message_seq: query.seq, uid: query.uid, start, limit: 50 }));
  return html`<${Loaded} data=${data}>
    ${({ message, notes, counts, users, channel_id, channel_type }) => html`
      ${counts && html`<dl class="stats">
        <${Stat} label=${t("Recipients")} value=${number(counts.recipients)} note=${t("without the sender")} />
        <${Stat} label=${t("Pushed")} value=${number(counts.pushed)} note=${t("to at least one device")} />
        <${Stat} label=${t("Acknowledged")} value=${number(counts.acknowledged)} note=${t("by at least one device")} />
        <${Stat} label=${t("By sync")} value=${number(counts.by_sync)} note=${counts.exact ? t("got no push") : t("at most")} />
      </dl>`}
      ${notes.map(({ template, values, level }) => html`<${Notice} tone=${TONES[level]}>${fillTemplate(template, values)}<//>`)}
      <${Card} title=${t("Message {seq} of {id}, sent {time}", { seq: message.message_seq || message.message_idstr, id: channelName(channel_id, channel_type), time: clock(message.sent_ms) })} flush>
        <${Table}
          label=${t("Users")}
          rows=${users}
          columns=${[
            { label: "uid", kind: "top", cell: (user) => html`<${UserLink} uid=${user.uid} />${user.sender && html`<br /><span class="muted">${t("sender")}</span>`}` },
            { label: t("Result"), kind: "wide top", cell: (user) => html`<${Result} sentence=${user.result} />` },
            { label: t("Details"), kind: "wide top", cell: (user) => html`<${Details} user=${user} />` },
          ]}
        />
        ${data.pager}
      <//>
      <${Card} title=${t("The message")}>
        <${Facts} pairs=${[
          [t("Channel"), html`<${ChannelLink} id=${channel_id} type=${channel_type} seq=${message.message_seq} />`],
          [t("Type"), typeName(channel_type, channel_id)],
          [t("From"), html`<${UserLink} uid=${message.from_uid} />`],
          [t("Sent"), clock(message.sent_ms)],
          [t("Message id"), html`<span class="mono">${message.message_idstr}</span>`],
          ["client_msg_no", html`<span class="mono">${message.client_msg_no || NOTHING}</span>`],
        ]} />
      <//>`}
  <//>`;
}

/** A sentence that the server sends as a template with values; undefined while it is loading. */
export const Result = ({ sentence }) => html`<span class="verdict" aria-busy=${sentence ? undefined : "true"}>
  <span class="dot ${TONES[sentence?.level] ?? ""}" aria-hidden="true"></span><b>${sentence ? fillTemplate(sentence.template, sentence.values) : "…"}</b></span>`;

const Lines = ({ lines }) => html`<ul class="lines">${lines.map(({ template, values }) => html`<li>${fillTemplate(template, values)}</li>`)}</ul>`;

const Details = ({ user: { details, other_sessions: others } }) => html`<${Lines} lines=${details} />
  ${others.length > 0 && html`<details><summary>${t("Sessions at other times")}</summary><${Lines} lines=${others} /></details>`}`;
