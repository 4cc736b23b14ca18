import { html, useState } from "../view.js";
import { get, post, viewer } from "../api.js";
import { actions, columns, TypeField } from "../columns.js";
import { ChannelLink } from "../links.js";
import { DetailsButton, messageKey } from "../extras.js";
import { clock, NOTHING, TYPES } from "../format.js";
import { t } from "../i18n.js";
import { Report } from "../reports.js";
import { chatOf } from "../threads.js";
import { operatorName } from "./changes.js";
import { openDialog, Card, Empty, Field, Loaded, Table, useData, usePages } from "../ui.js";

const PERSON = 1;
const HOUR = 3600;
/** Rows that are shown: more would block the browser. */
const SHOWN = 200;
/** Each reported message that is shown loads its reports and the messages around it. */
const REPORTS_AT_ONCE = 10;
/** A raid on one channel must not bury the reports of the others. */
const REPORTS_PER_CHANNEL = 5;
const TIMES = [["0", "Until it is lifted"], ["1", "1 hour"], ["24", "1 day"], ["168", "7 days"], ["720", "30 days"]];

/** Ask for the details of a ban or a mute, and for the uid if it is empty. A mute may be limited to one channel: `channel` is
 * the suggestion. */
export const askRestrict = (kind, uid, changed, channel = {}) =>
  openDialog({
    title: uid ? t(kind === "ban" ? "Ban {uid}?" : "Mute {uid}?", { uid }) : t(kind === "ban" ? "Ban a user" : "Mute a user"),
    text: t(kind === "ban" ? "Their connections are closed, and they can neither log in nor send." : "The user can still read, but not send. If you specify no channel, the mute applies to all channels."),
    fields: html`
      ${!uid && html`<${Field} label="uid" name="typed" required />`}
      <${Field} label=${t("Duration")} name="hours" value="0" options=${TIMES.map(([hours, name]) => [hours, t(name)])} />
      ${kind === "mute" && html`<${Field} label=${t("Channel id")} name="channel_id" value=${channel.channel_id} /><${TypeField} types=${TYPES.slice(1)} value=${channel.channel_type} />`}
      <${Field} label=${t("Reason")} name="why" maxlength="500" hint=${t("Visible to operators only.")} />`,
    confirm: t(kind === "ban" ? "Ban" : "Mute"),
    danger: true,
    action: async ({ typed, hours, why, channel_id, type }) => {
      const { user } = await get("/web/session");
      // The form drops line breaks and outer blanks, which a visitor's channel has if their uid does.
      if (channel_id === channel.channel_id?.replace(/[\r\n]/g, "").trim()) channel_id = channel.channel_id;
      await post(`/user/${kind}`, { uid: uid || typed, seconds: hours * HOUR, why, by: user, ...(channel_id && { channel_id, channel_type: Number(type) }) });
    },
    changed,
  });

const askLift = ({ uid, kind, channel_id, channel_type }, changed) =>
  openDialog({
    title: t(kind === "ban" ? "Allow {uid} to log in and send again?" : "Allow {uid} to send again?", { uid }),
    text: "",
    confirm: t("Lift"),
    action: () => post(kind === "ban" ? "/user/unban" : "/user/unmute", { uid, ...(channel_id && { channel_id, channel_type }) }),
    changed,
  });

const More = ({ rows }) => rows.length > SHOWN && html`<div class="pager">${t("Not all results are shown.")}</div>`;

/** A table of banned and muted users. */
export const Restricted = ({ data, empty, isAdmin }) => html`<${Loaded} data=${data}>
  ${(rows) => html`<${Table}
    label=${t("Banned and muted users")}
    rows=${rows.toSorted((one, other) => other.since - one.since).slice(0, SHOWN)}
    empty=${empty}
    columns=${[
      columns.uid(),
      { label: t("Action"), cell: (row) => html`${t(row.kind === "ban" ? "banned" : "muted")}${row.channel_id && html`<div><span class="muted">${t("only in")}</span> <${ChannelLink} id=${row.channel_id} type=${row.channel_type} /></div>`}` },
      { label: t("Since"), kind: "time", cell: (row) => clock(row.since * 1000) },
      { label: t("Until"), kind: "time", cell: (row) => (row.until ? clock(row.until * 1000) : t("Until it is lifted")) },
      { label: t("Reason"), kind: "wide", cell: (row) => html`${row.why || NOTHING}${row.by && html`<div class="muted">${t("Set by: {name}", { name: operatorName(row.by) })}</div>`}` },
      isAdmin && actions((row) => html`<button class="small" aria-label=${t("Lift it for {uid}", { uid: row.uid })} onClick=${() => askLift(row, data.reload)}>${t("Lift")}</button>`),
    ]}
  /><${More} rows=${rows} />`}
<//>`;

const askDelete = (row, changed) =>
  openDialog({
    title: t("Delete this message for everyone?"),
    text: t("You can only restore it from a backup. Apps that support recalls remove it immediately, and other apps when they load it again."),
    confirm: t("Delete"),
    danger: true,
    action: () => post("/message/erase", messageKey(row)),
    changed,
  });

/** A column with the buttons Explain, Details and, for administrators, Delete. uid: explain only this user. */
export const explainOrDelete = ({ isAdmin, uid, changed }) => ({
  ...columns.explain(uid),
  cell: (row) => html`<div class="buttons">${columns.explain(uid).cell(row)}
    <${DetailsButton} row=${row} isAdmin=${isAdmin} />
    ${isAdmin && html`<button class="small danger" onClick=${() => askDelete(row, changed)}>${t("Delete")}</button>`}</div>`,
});

export function Moderation({ isAdmin }) {
  const restricted = useData(() => get("/user/restricted"));
  const [channel, setChannel] = useState(null);
  const complaints = usePages((cursor) => get("/message/reported", { ...(channel ?? { per_channel: REPORTS_PER_CHANNEL }), limit: REPORTS_AT_ONCE, cursor }), [channel]);
  const showOnly = (row) => () => {
    setChannel(row && chatOf(row));
    complaints.restart();
  };
  const [sought, setSought] = useState("");
  const matching = { ...restricted, value: restricted.value && restricted.value.filter((row) => row.uid.includes(sought)) };
  const askDismiss = (row) =>
    openDialog({
      title: t("Keep this message?"),
      text: t("Its reports are dismissed."),
      confirm: t("Keep it"),
      action: () => post("/message/report/close", messageKey(row)),
      changed: complaints.reload,
    });
  const restrict = (kind, uid, channel) => () => askRestrict(kind, uid, restricted.reload, channel);
  const refresh = () => [complaints, restricted].forEach((data) => data.reload());
  const buttons = (row) => html`
    ${isAdmin && html`<button onClick=${() => askDismiss(row)}>${t("Keep it")}</button>`}
    ${isAdmin && row.timestamp && html`<button class="danger" onClick=${() => askDelete(row, complaints.reload)}>${t("Delete")}</button>`}
    ${isAdmin && row.from_uid && html`
      <button class="danger" onClick=${restrict("mute", row.from_uid, chatOf(row).channel_type === PERSON ? {} : chatOf(row))}>${t("Mute sender")}</button>
      <button class="danger" onClick=${restrict("ban", row.from_uid)}>${t("Ban sender")}</button>`}
    ${!viewer.isModerator && html`<${DetailsButton} row=${row} isAdmin=${isAdmin} />`}
    ${!channel && row.channel_total > REPORTS_PER_CHANNEL && html`<button onClick=${showOnly(row)}>${t("All {n} in this channel", { n: row.channel_total })}</button>`}`;
  return html`
    <${Card} title=${t("Reported messages")} flush extra=${html`${channel && html`<button onClick=${showOnly(null)}>${t("Show all channels")}</button>`}<button onClick=${refresh}>${t("Refresh")}</button>`}>
      <${Loaded} data=${complaints}>
        ${({ messages, total }) => html`<div role="region" aria-label=${t("Reported messages")}>
          ${total === 0 && html`<${Empty}>${t("No reports.")}<//>`}
          ${messages.map((each) => html`<${Report} key=${JSON.stringify(messageKey(each))} counted=${each} buttons=${buttons} />`)}
          ${total > messages.length && html`<div class="pager">${t("Total reported messages: {n}", { n: total })}</div>`}
          ${complaints.pager}
        </div>`}
      <//>
    <//>
    <${Card} title=${t("Banned and muted users")} flush extra=${isAdmin && html`<button onClick=${restrict("mute", "")}>${t("Mute a user")}</button><button onClick=${restrict("ban", "")}>${t("Ban a user")}</button>`}>
      ${(sought || restricted.value?.length > SHOWN) && html`<div class="pager"><input type="search" aria-label=${t("Find a uid")} placeholder=${t("Find a uid")} onInput=${(event) => setSought(event.target.value.trim())} /></div>`}
      <${Restricted} data=${matching} isAdmin=${isAdmin} empty=${sought ? t("No such user is banned or muted.") : t("No user is banned or muted.")} />
    <//>`;
}
