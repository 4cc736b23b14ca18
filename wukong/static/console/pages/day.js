// One day of a user: their logins, and whether they received the messages of their channels.
import { html, useEffect, useRef, useState } from "../view.js";
import { get, pageUrl } from "../api.js";
import { columns } from "../columns.js";
import { ChannelLink, UserLink } from "../links.js";
import { clock, toInputTime } from "../format.js";
import { t } from "../i18n.js";
import { Badge, Card, Choice, Field, Loaded, Notice, Search, Table, useData } from "../ui.js";
import { Result } from "./explain.js";
import { seconds } from "./messages.js";
import { explainOrDelete } from "./moderation.js";

const PAGE = 50;
const REDRAW_MS = 500;

/** Add days to a date such as 2026-03-31. */
function addDays(day, days) {
  const at = new Date(`${day}T12:00`);
  at.setDate(at.getDate() + days);
  return toInputTime(at).slice(0, 10);
}

/** Whether a text is a valid time: it may come from a URL that a user has edited. */
const isTime = (text) => /^\d{4}-\d\d-\d\d(T|$)/.test(text) && !Number.isNaN(seconds(text));

/** query.at: the end of the period to show; today if absent. */
export function Day({ uid, query, isAdmin }) {
  const today = toInputTime(new Date()).slice(0, 10);
  const [[day, time], setPlace] = useState((isTime(query.at) ? query.at : today).split("T"));
  const [changes, setChanges] = useState(0);
  const since = seconds(`${day}T00:00`);
  const until = time ? seconds(`${day}T${time}`) + 59 : seconds(`${addDays(day, 1)}T00:00`) - 1;
  const choose = (wanted, until_time) => {
    history.replaceState(null, "", pageUrl("users", { uid, at: until_time ? `${wanted}T${until_time}` : wanted }));
    setPlace([wanted, until_time]);
  };
  return html`
    <${Card} title=${t("Daily activity of {uid}", { uid })} extra=${html`
      <button onClick=${() => choose(addDays(day, -1))}>${t("Day before")}</button>
      <button disabled=${day >= today} onClick=${() => choose(addDays(day, 1))}>${t("Day after")}</button>`}>
      <${Search} key=${`${day} ${time}`} label=${t("Show")} onSubmit=${(values) => choose(values.day, values.time)}>
        <${Field} label=${t("Day")} name="day" type="date" value=${day} max=${today} required />
        <${Field} label=${t("Up to (time)")} name="time" type="time" value=${time} hint=${t("Leave empty for the whole day.")} />
      <//>
    <//>
    <${Logins} key=${`logins ${since} ${until}`} uid=${uid} since=${since} until=${until} />
    <${Messages} key=${`${since} ${until} ${changes}`} uid=${uid} since=${since} until=${until} isAdmin=${isAdmin} changed=${() => setChanges(changes + 1)} />`;
}

// -- logins

/** Reasons for the end of a session. */
const ENDED = {
  slow: "it read too slowly",
  idle: "it was idle for too long",
  client_closed: "the client closed it",
  connection_lost: "the connection was lost",
  protocol_error: "it violated the protocol",
  kicked: "it was logged out",
  replaced: "the same device logged in again",
  let_go: "the node asked it to reconnect",
  token_ended: "its token expired",
  fenced: "the node lost the connection to the cluster",
  stopped: "the node was stopped",
  node_ended: "its node stopped or restarted",
};

const deviceOf = (login) => ["App", "Web", "PC"][login.device_flag] ?? t("Flag {n}", { n: login.device_flag });

/** The number is that of the device, which is told beside it. */
const refusal = (why) => t(why.replace(/ for device_flag \d+$/, ""));

const Outcome = ({ login: { refused, why, ended_ms } }) =>
  refused ? html`<${Badge} tone="bad">${t("refused")}<//> ${refusal(why)}`
  : ended_ms ? t("until {time}: {why}", { time: clock(ended_ms), why: t(ENDED[why] ?? why) })
  : html`<${Badge} tone="good">${t("connected")}<//>`;

export const Device = ({ login }) => html`${deviceOf(login)}<br /><span class="muted id" title=${login.device_id}>${login.device_id}</span>`;

export const UnreachableNodes = ({ nodes }) => nodes.length > 0 && html`<${Notice} tone="warn">${t("Node {n} is not responding, so its logins are missing.", { n: nodes.join(", ") })}<//>`;

function Logins({ uid, since, until }) {
  const data = useData(() => get("/user/logins", { uid, since, until }));
  return html`<${Card} title=${t("Logins")} flush>
    <${Loaded} data=${data}>
      ${({ logins, silent }) => html`
        <${UnreachableNodes} nodes=${silent} />
        <${Table}
          label=${t("Logins")}
          rows=${logins}
          empty=${t("No logins on this day, or their records have expired (see wukong.loginRetention).")}
          columns=${[
            { label: t("Time"), kind: "time", cell: (login) => clock(login.at_ms) },
            { label: t("Device"), cell: (login) => html`<${Device} login=${login} />` },
            { label: t("From"), cell: (login) => html`${login.address}<div class="muted">${t("Node {n}", { n: login.node })}</div>` },
            { label: t("Result"), kind: "wide", cell: (login) => html`<${Outcome} login=${login} />` },
          ]}
        />`}
    <//>
  <//>`;
}

// -- messages

const messageKey = (row) => `${row.channel_type} ${row.message_seq} ${row.channel_id}`;

/** Load the delivery status of each message, by messageKey. One after the other, because a node accepts few such requests. */
function useDeliveryStatuses(messages, uid) {
  const [statuses, setStatuses] = useState({});
  const loaded = useRef({});
  useEffect(() => {
    let isCancelled = false;
    let rendered_ms = 0;
    const fetchAll = async () => {
      for (const row of messages.filter((each) => !loaded.current[messageKey(each)])) {
        if (isCancelled) return;
        const message = { channel_id: row.channel_id, channel_type: row.channel_type, message_seq: row.message_seq };
        const status = await get("/message/explain", { ...message, uid }).then(({ users }) => users[0].result, (error) => ({ template: error.message, values: {} }));
        loaded.current = { ...loaded.current, [messageKey(row)]: status };
        // Rendering takes longer than most requests, so it happens only now and then.
        if (isCancelled || Date.now() - rendered_ms < REDRAW_MS) continue;
        setStatuses(loaded.current);
        rendered_ms = Date.now();
      }
      if (!isCancelled) setStatuses(loaded.current);
    };
    fetchAll();
    return () => {
      isCancelled = true;
    };
  }, [messages.length, uid]);
  return statuses;
}

function Messages({ uid, since, until, isAdmin, changed }) {
  const data = useData(async () => {
    const before = data.value ?? [];
    const page = await get("/message/search", { uid, since, until, limit: PAGE, cursor: before.at(-1)?.cursor });
    return [...before, page];
  });
  const [which, setWhich] = useState("all");
  const messages = (data.value ?? []).flatMap((page) => page.messages);
  const statuses = useDeliveryStatuses(messages, uid);
  const isShown = { all: () => true, own: (row) => row.from_uid === uid, missing: (row) => statuses[messageKey(row)]?.level !== "good" }[which];
  const options = [["all", t("All")], ["own", t("Sent by this user")], ["missing", t("Not delivered")]];
  return html`<${Card} title=${t("Messages in their channels, newest first")} flush extra=${html`<${Choice} label=${t("Messages")} options=${options} value=${which} onChoose=${setWhich} />`}>
    <${Loaded} data=${data}>
      ${(pages) => html`
        <${Table}
          label=${t("Messages")}
          rows=${messages.filter(isShown)}
          empty=${t(which === "all" ? "None on this day." : "None of the messages shown.")}
          columns=${[
            columns.time(),
            { label: t("Channel and sender"), cell: (row) => html`<${ChannelLink} id=${row.channel_id} type=${row.channel_type} seq=${row.message_seq} /><br /><${UserLink} uid=${row.from_uid} />` },
            columns.content(),
            { label: t("Result"), kind: "wide", cell: (row) => html`<${Result} sentence=${statuses[messageKey(row)]} />` },
            explainOrDelete({ isAdmin, uid, changed }),
          ]}
        />
        ${pages.at(-1).cursor && html`<div class="pager">
          <button onClick=${() => data.isBusy || data.reload()}>${t("Continue searching")}</button>
          <span class="muted">${t("Searched back to {time}", { time: clock(pages.at(-1).reached * 1000) })}</span>
        </div>`}
        <ul class="lines missing">
          <li>${t("Were they removed from the channel, or never a member?")} <a href="#/messages">${t("Find the message, and click Explain next to it.")}</a></li>
          <li>${t("Was the message refused, for example because they have blocked the sender? Their blocked users are listed below.")}</li>
        </ul>`}
    <//>
  <//>`;
}
