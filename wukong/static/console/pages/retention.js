import { html } from "../view.js";
import { get, openPage, post } from "../api.js";
import { actions, columns, TypeField } from "../columns.js";
import { age, bytes, clock, number, typeName } from "../format.js";
import { t } from "../i18n.js";
import { useLive } from "../live.js";
import { openDialog, Card, Empty, Facts, Field, Loaded, Notice, Search, Table, useData } from "../ui.js";

const MIB = 1024 * 1024;
const [PERSON, GROUP] = [1, 2];

function describeLimits({ days, count, bytes: size, max_age_s }) {
  const parts = [max_age_s && age(max_age_s), days && t("{n} days", { n: number(days) }), count && t("the newest {n}", { n: number(count) }), size && t("the newest {size}", { size: bytes(size) })];
  return parts.filter(Boolean).join(t(", ")) || t("forever");
}

/** Forecast of when the first node runs out of disk space, if the logs grow as they have since the oldest message. */
function DiskForecast({ kept }) {
  const { overview } = useLive();
  const oldest = Math.min(...kept.map((each) => each.oldest || Infinity));
  const lasts = Object.entries(overview?.figures ?? {}).flatMap(([node, figures]) => {
    const free = figures?.usage?.disk_free_bytes;
    return free && figures.log_bytes ? [{ node, free, seconds: (free / figures.log_bytes) * (overview.now_ms / 1000 - oldest) }] : [];
  });
  const [first] = lasts.sort((a, b) => a.seconds - b.seconds);
  if (!(first?.seconds > 0 && first.seconds < Infinity)) return null;
  return html`<${Notice}>${t("Node {n} has {free} of free disk space. At the average growth rate since the oldest message, that will last {age}, unless something else fills the disk.", { n: first.node, free: bytes(first.free), age: age(first.seconds) })}<//>`;
}

/** The title and the text of the dialog that confirms new limits. complete: all channels were counted. */
function describeDeletion(values, beyond, all, complete) {
  if (beyond) {
    const [n, total] = [beyond, all].map((count) => `${complete ? "" : "> "}${number(count)}`);
    return { title: t("Delete {n} messages?", { n }), text: t("{name}. Kept: {words}. Of {all} messages, {n} are permanently deleted in the background.", { ...values, all: total, n }) };
  }
  if (!complete) return { title: t("Messages may be deleted"), text: t("{name}. Kept: {words}. There are too many channels to count how many messages this deletes.", values) };
  return { title: t("Nothing is deleted now"), text: t("{name}. Kept: {words}. Messages will be deleted once they exceed these limits.", values) };
}

/** Ask for new limits, and then show what they delete. place: a channel type, or a channel with its type. */
function askLimits(place, policy, changed) {
  const name = place.channel_id || t("{type}, all channels without their own limits", { type: typeName(place.channel_type) });
  const limits = [["days", t("Days"), policy?.days], ["count", t("Messages per channel"), policy?.count], ["mib", t("MiB per channel"), policy?.bytes && policy.bytes / MIB]];
  openDialog({
    title: t("Retention limits: {name}", { name }),
    text: t("Messages that exceed any of the limits are deleted, oldest first. Leave a field empty for no limit."),
    fields: limits.map(([field, label, value]) => html`<${Field} label=${label} name=${field} type="number" min=${field === "mib" ? 0 : 1} step="any" value=${value || ""} />`),
    confirm: t("Preview deletion"),
    action: async (values) => {
      const wanted = { days: Math.floor(values.days || 0), count: Math.floor(values.count || 0), bytes: Math.floor((values.mib || 0) * MIB) };
      const { kept, complete } = await get("/retention/kept", { ...place, ...wanted });
      const beyond = kept[0]?.beyond ?? 0;
      // On a large site, the channels that were not counted may have messages to delete.
      const mayDelete = beyond > 0 || !complete;
      return {
        ...describeDeletion({ name, words: describeLimits(wanted) }, beyond, kept[0]?.messages ?? 0, complete),
        confirm: mayDelete ? t("Delete and save") : t("Save"),
        danger: mayDelete,
        action: () => post(place.channel_id ? "/retention/set" : "/retention/default/set", { ...place, ...wanted }),
        changed,
      };
    },
  });
}

function askClear(place, changed, hasMaxAge) {
  openDialog({
    title: t("Remove the limits?"),
    text: place.channel_id || hasMaxAge ? t("The default limits for the channel's type will apply, which may delete messages.") : t("All messages will be kept from now on. Messages that were already deleted are not restored."),
    confirm: t("Remove limits"),
    action: () => post(place.channel_id ? "/retention/clear" : "/retention/default/clear", place),
    changed,
  });
}

const Buttons = ({ place, policy, changed, hasMaxAge }) => html`<div class="buttons">
  <button class="small" onClick=${() => askLimits(place, policy, changed)}>${t("Change")}</button>
  ${policy && html`<button class="small danger" onClick=${() => askClear(place, changed, hasMaxAge)}>${t("Remove limits")}</button>`}
</div>`;

export function Retention({ query, isAdmin }) {
  const data = useData(async () => {
    const [{ policies, more, max_age_s }, { kept, complete }] = await Promise.all([get("/retention"), get("/retention/kept")]);
    return { policies, more, max_age_s, kept, complete };
  });
  return html`
    <${Card} title=${t("Look up")}>
      <${Search} onSubmit=${({ id, type }) => openPage("retention", id && { id, type })}>
        <${Field} label=${t("Channel id")} name="id" value=${query.id} hint=${t("The exact stored id. For a one-to-one chat, enter uid@uid.")} />
        <${TypeField} value=${query.type} />
      <//>
    <//>
    ${query.id && html`<${Channel} place=${{ channel_id: query.id, channel_type: Number(query.type) }} isAdmin=${isAdmin} changed=${data.reload} />`}
    <${Loaded} data=${data}>
      ${(found) => html`<${Kept} ...${found} isAdmin=${isAdmin} changed=${data.reload} />`}
    <//>`;
}

function Kept({ policies, more, max_age_s, kept, complete, isAdmin, changed }) {
  // An incomplete count may not have reached the groups.
  const types = [...new Set([...kept, ...policies].map((each) => each.channel_type).concat(complete ? [] : [PERSON, GROUP]))].sort((a, b) => a - b);
  const ofType = (all, type) => all.find((each) => !each.channel_id && each.channel_type === type);
  return html`
    ${complete && html`<${DiskForecast} kept=${kept} />`}
    ${!complete && html`<${Notice}>${t("There are too many channels to count, so the actual numbers of messages may be higher.")}<//>`}
    <${Card} title=${t("Stored messages")} flush>
      <${Table}
        label=${t("Stored messages")}
        rows=${types.map((type) => ({ messages: 0, channels: 0, ...ofType(kept, type), channel_type: type, policy: ofType(policies, type) }))}
        columns=${[
          { label: t("Type"), cell: (row) => html`<b>${typeName(row.channel_type)}</b>` },
          { label: t("Channels"), kind: "num", cell: (row) => number(row.channels) },
          { label: t("Messages"), kind: "num", cell: (row) => number(row.messages) },
          { label: t("Oldest message"), kind: "time", cell: (row) => clock((row.oldest ?? 0) * 1000) },
          { label: t("Kept"), cell: (row) => describeLimits(row.policy ?? { max_age_s }) },
          isAdmin && actions((row) => html`<${Buttons} place=${{ channel_type: row.channel_type }} policy=${row.policy} hasMaxAge=${Boolean(max_age_s)} changed=${changed} />`),
        ]}
      />
    <//>
    <${Card} title=${t("Channels with their own limits")} flush>
      <${Table}
        label=${t("Channels with their own limits")}
        rows=${policies.filter((each) => each.channel_id)}
        empty=${t("All channels use the default limits for their type. To give a channel its own limits, look it up above.")}
        columns=${[
          columns.channel(), columns.type(),
          { label: t("Kept"), cell: describeLimits },
          isAdmin && actions((row) => html`<${Buttons} place=${{ channel_id: row.channel_id, channel_type: row.channel_type }} policy=${row} changed=${changed} />`),
        ]}
      />
      ${more && html`<${Empty}>${t("Not all results are shown.")}<//>`}
    <//>`;
}

/** The form preselects a group, and limits for a missing group would not protect another chat with the same id. */
async function refuseMissingGroup({ channel_id, channel_type }) {
  if (channel_type !== GROUP) return;
  const { data } = await get("/cluster/channels", { channel_id });
  // Type 1 with a single uid is a user's own record.
  const types = data.map((each) => each.channel_type).filter((type) => type !== PERSON);
  if (types.length && !types.includes(GROUP)) throw new Error(t("There is no channel {id} of type {type}.", { id: channel_id, type: typeName(GROUP) }));
}

function Channel({ place, isAdmin, changed }) {
  const data = useData(async () => {
    await refuseMissingGroup(place);
    const [standing, { kept }] = await Promise.all([get("/retention", place), get("/retention/kept", place)]);
    return { ...standing, ...kept[0] };
  });
  const reloadAll = () => {
    data.reload();
    changed();
  };
  return html`<${Loaded} data=${data}>
    ${(found) => html`<${Card} title=${place.channel_id} extra=${isAdmin && html`<${Buttons} place=${place} policy=${found.own && found.policy} changed=${reloadAll} />`}>
      <${Facts} pairs=${[
        [t("Kept"), describeLimits(found.policy ?? { max_age_s: found.max_age_s })],
        [t("Limits"), found.own ? t("set for this channel") : found.policy ? t("default for its type") : found.max_age_s ? "wukong.retentionMaxAge" : t("none")],
        [t("Messages"), number(found.messages ?? 0)],
        [t("Oldest message"), clock((found.oldest ?? 0) * 1000)],
        [t("Deleted so far"), number(found.first_seq - 1)],
      ]} />
    <//>`}
  <//>`;
}
