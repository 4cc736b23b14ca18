import { html, useState } from "../view.js";
import { get, openPage, pageUrl, post } from "../api.js";
import { actions, columns, UserList, TypeField } from "../columns.js";
import { timeRange, clock, NOTHING, number, typeName } from "../format.js";
import { t } from "../i18n.js";
import { ChannelLink } from "../links.js";
import { channelName, threadOf } from "../threads.js";
import { explainOrDelete, Restricted } from "./moderation.js";
import { openDialog, Badge, Card, Empty, Facts, Field, Loaded, Search, Table, useData, usePages } from "../ui.js";

const PERSON = 1;
// The server's limit.
const CHANNELS = 100;
const MEMBERS = 50;
// Few, so that the members below stay visible.
const MESSAGES = 10;

const parseUids = (text) => text.split(/[\s,，]+/).filter(Boolean);

/** Fetch a channel; false if it does not exist. */
const fetchChannel = async (id, type) => (await get("/cluster/channels", { channel_id: id, channel_type: type, limit: 1 })).data[0] ?? false;

function askCreate() {
  openDialog({
    title: t("Create a channel"),
    fields: html`
      <${Field} label=${t("Channel id")} name="id" required />
      <${TypeField} />
      <${Field} label=${t("Members")} name="uids" hint=${t("uids separated by spaces or commas; may be empty.")} />`,
    confirm: t("Create"),
    action: async ({ id, type, uids }) => {
      if (await fetchChannel(id, type)) throw new Error(t("The channel {id} already exists.", { id }));
      await post("/channel", { channel_id: id, channel_type: Number(type), subscribers: parseUids(uids), keep_flags: 1 });
      openPage("channels", { id, type });
    },
  });
}

export function Channels({ query, isAdmin, isOperator }) {
  const find = ({ id, type }) => openPage("channels", id && type ? { id, type } : { find: id });
  const Page = threadOf(query.id, query.type) ? Thread : Channel;
  return html`
    <${Card} title=${t("Look up")} extra=${isAdmin && html`<button onClick=${askCreate}>${t("Create a channel")}</button>`}>
      <${Search} onSubmit=${find}>
        <${Field} label=${t("Channel id")} name="id" value=${query.id ?? query.find} hint=${t("The start of the id, or the whole id if you select a type. For a one-to-one chat, enter uid@uid.")} />
        <${TypeField} any value=${query.type} />
      <//>
    <//>
    ${query.id ? html`<${Page} id=${query.id} type=${Number(query.type)} seq=${Number(query.seq)} isAdmin=${isAdmin} isOperator=${isOperator} />` : html`<${List} find=${query.find} />`}`;
}

function List({ find }) {
  const data = useData(() => get("/web/channel/search", { begins: find, limit: CHANNELS }));
  return html`<${Card} title=${find ? t("Channels whose id starts with {text}, most recently active first", { text: find }) : t("Most recently active channels")} flush>
    <${Loaded} data=${data}>
      ${({ channels: rows, is_partial }) => html`
        <${Table}
          label=${t("Channels")}
          rows=${rows}
          empty=${is_partial ? t("No channel with recent messages.") : find ? t("No channel id starts with this text. The search is case-sensitive.") : t("No channels yet.")}
          columns=${[
            columns.channel(), columns.type(),
            { label: t("Members"), kind: "num", cell: (row) => (threadOf(row.channel_id, row.channel_type) ? NOTHING : number(row.channel_type === PERSON ? 2 : row.members)) },
            { label: t("Last message no."), kind: "num", cell: (row) => number(row.last_message_seq) },
            { label: t("Newest message"), kind: "time", cell: (row) => clock(row.last_timestamp * 1000) },
            { label: t("Slot"), kind: "num", cell: (row) => row.slot },
          ]}
        />
        ${is_partial && html`<${Empty}>${t("There are too many channels, so only those with recent messages are listed. To find other channels, enter more of their id.")}<//>`}
        ${!is_partial && rows.length === CHANNELS && html`<${Empty}>${t("Only the first {n} are shown. To find others, search for the start of their id.", { n: CHANNELS })}<//>`}`}
    <//>
  <//>`;
}

function askNotice(id, type, changed) {
  openDialog({
    title: t("Send a notice to {id}", { id }),
    text: t("All members receive it as a message from the system account."),
    fields: html`<${Field} label=${t("Text")} name="text" required maxlength="2000" />`,
    confirm: t("Send"),
    action: ({ text }) => post("/manager/notice", { channel_id: id, channel_type: type, text }),
    changed,
  });
}

function Channel({ id, type, seq, isAdmin, isOperator }) {
  const data = useData(() => fetchChannel(id, type));
  const [version, setVersion] = useState(0);
  const changed = () => {
    data.reload();
    setVersion((count) => count + 1);
  };
  return html`<${Loaded} data=${data}>
    ${(channel) =>
      channel
        ? html`
          <${Card} title=${id} extra=${isOperator && type !== PERSON && html`<button onClick=${() => askNotice(id, type, changed)}>${t("Send a notice")}</button>`}>
            <${Facts} pairs=${[
              [t("Type"), typeName(type)],
              [t("State"), channel.disband ? html`<${Badge} tone="bad">${t("disbanded")}<//>` : channel.ban ? html`<${Badge} tone="warn">${t("banned")}<//>` : html`<${Badge} tone="good">${t("normal")}<//>`],
              [t("Members"), number(type === PERSON ? 2 : channel.subscriber_count)],
              [t("Denied"), number(channel.denylist_count)],
              [t("Allowed"), number(channel.allowlist_count)],
              [t("Last message no."), number(channel.last_msg_seq)],
              [t("Newest message"), clock(channel.last_msg_time / 1e6)],
              [t("Created"), clock(channel.created_at / 1e6)],
              [t("Slot"), channel.slot],
            ]} />
          <//>
          <${Messages} id=${id} type=${type} seq=${seq} version=${version} isAdmin=${isAdmin} />
          <${Muted} id=${id} type=${type} isAdmin=${isAdmin} />
          <${Members} id=${id} type=${type} isAdmin=${isAdmin && type !== PERSON} version=${version} changed=${changed} />`
        : html`<${Card}><${Empty}>${t("There is no channel {id} of type {type}.", { id, type: typeName(type) })}<//><//>`}
  <//>`;
}

/** A thread's root and replies. Its members and settings are those of its chat. */
function Thread({ id, type, seq, isAdmin }) {
  const { chat, rootId } = threadOf(id, type);
  const data = useData(async () => (await get("/cluster/messages", { ...chat, message_id: rootId, limit: 1 })).data);
  const rootSeq = data.value?.[0]?.message_seq;
  const back = rootSeq && html`<a class="button" href=${pageUrl("channels", { id: chat.channel_id, type: chat.channel_type, seq: rootSeq })}>${t("Show the root in its chat")}</a>`;
  return html`
    <${Card} title=${channelName(id, type)}>
      <${Facts} pairs=${[
        [t("In the chat"), html`<${ChannelLink} id=${chat.channel_id} type=${chat.channel_type} />`],
        [t("Type of the chat"), typeName(chat.channel_type)],
        [t("Id of the root"), html`<span class="mono">${rootId}</span>`],
      ]} />
    <//>
    <${Card} title=${t("Root message")} extra=${back} flush>
      <${Loaded} data=${data}>
        ${(rows) => html`<${Table} label=${t("Root message")} rows=${rows} empty=${t("The message no longer exists.")} columns=${messageColumns(isAdmin, data.reload)} />`}
      <//>
    <//>
    <${Messages} id=${id} type=${type} seq=${seq} isAdmin=${isAdmin} title=${t("Replies, newest first")} />`;
}

function Members({ id, type, isAdmin, version, changed }) {
  const [begins, setBegins] = useState("");
  const channel = { channel_id: id, channel_type: type };
  const data = usePages((cursor) => get("/web/members", { ...channel, begins, cursor, limit: MEMBERS }), [begins, version]);
  const isLong = begins || data.pager;
  const find = (values) => {
    setBegins(values.begins);
    data.restart();
  };
  const add = () =>
    openDialog({
      title: t("Add members to {id}", { id }),
      text: t("They receive every message sent after this."),
      fields: html`<${Field} label=${t("Uids")} name="uids" required hint=${t("Separated by spaces or commas.")} />`,
      confirm: t("Add"),
      action: ({ uids }) => post("/channel/subscriber_add", { ...channel, subscribers: parseUids(uids) }),
      changed,
    });
  const remove = (uid) =>
    openDialog({
      title: t("Remove {uid} from {id}?", { uid, id }),
      text: t("This user will not receive new messages."),
      confirm: t("Remove"),
      danger: true,
      action: () => post("/channel/subscriber_remove", { ...channel, subscribers: [uid] }),
      changed,
    });
  return html`<${Card} title=${t("Members")} flush extra=${isAdmin && html`<button onClick=${add}>${t("Add members")}</button>`}>
    ${isLong && html`<${Search} kind="inside" onSubmit=${find}><${Field} label=${t("uid starts with")} name="begins" value=${begins} /><//>`}
    <${Loaded} data=${data}>
      ${({ members }) => html`
        <${Table}
          label=${t("Members")}
          rows=${members}
          empty=${type === PERSON ? t("The channel id makes both users members.") : begins && t("No member's uid starts with this text. The search is case-sensitive.")}
          columns=${[
            columns.uid(),
            { label: t("Member since"), kind: "time", cell: (row) => timeRange(row.since_ms) },
            { label: t("Receives from message no."), kind: "num", cell: (row) => number(row.since_seq) },
            isAdmin && actions((row) => html`<button class="small danger" aria-label=${t("Remove {uid}", { uid: row.uid })} onClick=${() => remove(row.uid)}>${t("Remove")}</button>`),
          ]}
        />
        ${data.pager}
        ${type !== PERSON && !isLong && html`<${Empty}>${t("Former members are not listed. To see who received a message, click Explain next to it.")}<//>`}`}
    <//>
  <//>
  <${UserList} title=${t("On the denylist: cannot send to this channel")} uids=${data.value?.denied} />
  <${UserList} title=${t("On the allowlist")} uids=${data.value?.allowed} />`;
}

function Muted({ id, type, isAdmin }) {
  const channel = { channel_id: id, channel_type: type };
  const data = useData(() => get("/user/restricted", channel));
  return (data.error || data.value?.length > 0) && html`<${Card} title=${t("Muted here")} flush>
    <${Restricted} data=${data} isAdmin=${isAdmin} />
  <//>`;
}

const messageColumns = (isAdmin, changed) => [
  { label: t("No."), kind: "num", cell: (row) => number(row.message_seq) },
  columns.from(), columns.time(), columns.content(), explainOrDelete({ isAdmin, changed }),
];

/** seq: the message with which the list starts, instead of the newest. */
function Messages({ id, type, seq, version, isAdmin, title = t("Messages, newest first") }) {
  const data = usePages(async (before) => {
    // One message more shows whether there is another page.
    const { data: rows } = await get("/cluster/messages", { channel_id: id, channel_type: type, offset_message_seq: before || (seq && seq + 1), limit: MESSAGES + 1 });
    return { rows: rows.slice(0, MESSAGES), next: rows.length > MESSAGES && rows[MESSAGES - 1].message_seq };
  }, [version]);
  const newest = seq > 0 && html`<span class="muted">${t("Up to no. {n}", { n: number(seq) })}</span><a class="button" href=${pageUrl("channels", { id, type })}>${t("Show the newest")}</a>`;
  return html`<${Card} title=${title} extra=${newest} flush>
    <${Loaded} data=${data}>
      ${({ rows }) => html`
        <${Table} label=${t("Messages")} rows=${rows} columns=${messageColumns(isAdmin, data.reload)} />
        ${data.pager}`}
    <//>
  <//>`;
}
