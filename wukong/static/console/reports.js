// A reported message as its recipients saw it, between the messages around it, with the reports of its users.
import { html, useMemo, useState } from "./view.js";
import { get, reportedFileUrl, viewer } from "./api.js";
import { LastChange } from "./columns.js";
import { findOwnFiles, isOwnFileUrl, readContent, toOpenableUrl } from "./content.js";
import { messageKey, Summary } from "./extras.js";
import { bytes, clock, typeName } from "./format.js";
import { t } from "./i18n.js";
import { ChannelLink, UserLink } from "./links.js";
import { channelName } from "./threads.js";
import { Badge, Loaded, Notice, useData, usePages } from "./ui.js";

/** A report's copy is never longer, so it is shown whole. */
const REPORTED_CHARS = 4096;
const BRIEF_CHARS = 300;
const REPORTS_PER_PAGE = 100;

/** A reported message with a page of its reports. versions: its different contents, each with the users who have reported it. */
async function loadReports(counted, cursor) {
  const found = await get("/message/reports", { ...messageKey(counted), limit: REPORTS_PER_PAGE + 1, cursor });
  const page = found.slice(0, REPORTS_PER_PAGE);
  const said = page.toSorted((one, other) => one.at - other.at);
  const versions = new Map();
  for (const { uid, reported } of said.filter((each) => each.reported)) {
    const content = `${reported.payload} ${reported.stream_data}`;
    if (!versions.has(content)) versions.set(content, { ...reported, uids: [] });
    versions.get(content).uids.push(uid);
  }
  const changed_after_report = page.some((each) => each.changed_after_report);
  // Only the first report of a page has the message's payload.
  return { ...page[0], ...counted, said, versions, changed_after_report, next: found.length > page.length && page.at(-1).cursor };
}

/** A user's text. Long runs of blanks are shortened, because they would push the words out of sight. */
function Words({ text, limit, kind = "" }) {
  const [isOpen, setOpen] = useState(false);
  const short = useMemo(() => text.replace(/[\s\p{Default_Ignorable_Code_Point}]{8,}/gu, (run) => (run.includes("\n") ? "\n" : " ")).trim(), [text]);
  if (isOpen) return html`<p class="said opened ${kind}" tabindex="0">${short}</p>`;
  return html`<p class="said ${kind}">${short.slice(0, limit)}${short.length > limit && html`… <button class="small" onClick=${() => setOpen(true)}>${t("Show full text")}</button>`}</p>`;
}

/** A button instead of a link, because browsers connect to a link's host before a click.
 * One of the server's own files has OwnFile instead, because its plain URL gives 403 if files are private. */
function Attachment({ file: { isImage, name, url, size }, limit }) {
  const target = !isOwnFileUrl(url) && toOpenableUrl(url);
  return html`<div class="attachment">
    <div class="byline"><${Badge}>${isImage ? t("Picture") : t("File")}<//>${size > 0 && html`<small>${bytes(size)}</small>`}</div>
    ${name && html`<${Words} text=${name} limit=${limit} kind="name" />`}
    ${url && html`<${Words} text=${url} limit=${limit} kind="aside" />`}
    ${target && html`<button class="small" title=${t("Opens a new tab. The site sees your IP address.")} onClick=${() => window.open(target, "_blank", "noopener,noreferrer")}>${t("Open on {host}", { host: target.host })}</button>`}
  </div>`;
}

/** A file that the server keeps for the report. A picture loads only on request: it may be shocking, or very large. */
function OwnFile({ file: { id, isImage }, report, label }) {
  const url = reportedFileUrl(id, messageKey(report));
  const [state, setState] = useState("hidden");
  return html`<div class="attachment">
    <div class="byline">
      ${isImage && html`<button class="small" onClick=${() => setState(state === "shown" ? "hidden" : "shown")}>${state === "shown" ? t("Hide picture") : t("Show picture")}</button>`}
      <a href="${url}&download" download>${label}</a>
    </div>
    ${state === "shown" && html`<img src=${url} alt=${t("The reported picture")} onError=${() => setState("failed")} />`}
    ${state === "failed" && html`<small role="status">${t("The picture can't be shown. The file was deleted or is not a picture, or the file store is unavailable.")}</small>`}
  </div>`;
}

const Parts = ({ content: { text, file, quote, other, binaryBytes }, limit }) => html`
  ${quote && html`<blockquote><${Words} text=${quote.names.join(" · ")} limit=${limit} kind="name" /><${Parts} content=${quote} limit=${limit} /></blockquote>`}
  ${file && html`<${Attachment} file=${file} limit=${limit} />`}
  ${binaryBytes && html`<small>${t("{n} bytes", { n: binaryBytes })}</small>`}
  ${text && html`<${Words} text=${text} limit=${limit} />`}
  ${other && html`<${Words} text=${other} limit=${limit} kind="aside" />`}`;

/** Both parts of a streamed message, because apps may show either. They are equal in a bot's complete answer.
 * report: the open report of this message or of a neighbour, without which the server hands out none of its files. */
function Bubble({ message: { payload, stream_data, revoke, revoker }, limit, isReported, report }) {
  const contents = useMemo(() => {
    const [streamed, own] = [stream_data, payload].map(readContent);
    return streamed.text === own.text ? [own] : [streamed, own];
  }, [payload, stream_data]);
  const files = useMemo(() => (revoke ? [] : findOwnFiles(payload, contents.at(-1))), [contents, revoke]);
  return html`<div class=${isReported ? "bubble reported" : "bubble"}>
    ${revoke ? html`<p class="muted">${revoker ? t("(recalled)") : t("(erased)")}</p>` : contents.map((content) => html`<${Parts} content=${content} limit=${limit} />`)}
    ${files.map((file, at) => html`<${OwnFile} key=${file.id} file=${file} report=${report} label=${files.length > 1 ? t("Download file {n}", { n: at + 1 }) : t("Download")} />`)}
  </div>`;
}

const Byline = ({ message, children }) => html`<div class="byline"><strong><${UserLink} uid=${message.from_uid} /></strong><small>${clock(message.timestamp * 1000)}</small>${children}</div>`;

const Neighbour = ({ message, report }) => html`<li>
  <${Byline} message=${message}>${message.version && !message.revoke && html`<small>${t("Edited: {time}", { time: clock(message.updated_at_ms) })}</small>`}<//>
  <${Bubble} message=${message} limit=${BRIEF_CHARS} report=${report} />
</li>`;

/** The contents that users have reported, and the present one if it is another. */
function Reported({ row }) {
  const versions = [...row.versions.values()];
  const isShown = versions.some((each) => each.payload === row.payload && each.stream_data === (row.stream_data ?? ""));
  return html`<li>
    <${Byline} message=${row}><${Badge} tone="bad">${t("reported")}<//><//>
    ${versions.map((version) => html`
      ${versions.length > 1 && html`<small>${t("As reported by {uids}", { uids: version.uids.join(", ") })}</small>`}
      <${Bubble} message=${version} limit=${REPORTED_CHARS} isReported report=${row} />
      ${version.is_excerpt && html`<small>${t("This is an excerpt, because the message was larger than 4 KiB.")}</small>`}`)}
    ${!isShown && html`
      ${versions.length > 0 && html`<small>${t("Current message")}</small>`}
      <${Bubble} message=${row} limit=${versions.length ? BRIEF_CHARS : REPORTED_CHARS} isReported=${!versions.length} report=${row} />`}
    ${row.version && html`<div class="byline"><${LastChange} row=${row} /></div>`}
    ${!viewer.isModerator && html`<${Summary} row=${row} />`}
  </li>`;
}

function Conversation({ row }) {
  const context = useData(() => get("/message/report/context", messageKey(row)), [row]);
  const around = context.value ?? [];
  const present = around.find((each) => each.message_seq === row.message_seq);
  const neighbours = (side) => around.filter((each) => Math.sign(each.message_seq - row.message_seq) === side).map((each) => html`<${Neighbour} key=${each.message_seq} message=${each} report=${row} />`);
  return html`<div class="conversation">
    <ol>
      ${neighbours(-1)}
      ${row.timestamp ? html`<${Reported} row=${{ ...row, ...present }} />` : html`<li class="muted">${t("The message no longer exists.")}</li>`}
      ${neighbours(1)}
    </ol>
    ${context.error && html`<${Notice} tone="bad">${t("The messages around it could not be loaded.")} <button class="small" onClick=${context.reload}>${t("Refresh")}</button><//>`}
  </div>`;
}

/** counted: an item of /message/reported. buttons: called with the loaded message. */
export function Report({ counted, buttons }) {
  const data = usePages((cursor) => loadReports(counted, cursor), [counted]);
  return html`<${Loaded} data=${data}>${(row) => row.said.length > 0 && html`<${LoadedReport} row=${row} pager=${data.pager}>${buttons(row)}<//>`}<//>`;
}

const LoadedReport = ({ row, pager, children }) => html`<article class="report" aria-label=${t("Message {n} in {id}", { n: row.message_seq, id: channelName(row.channel_id, row.channel_type) })}>
  <header><h3><${ChannelLink} id=${row.channel_id} type=${row.channel_type} seq=${row.message_seq} /></h3><small>${typeName(row.channel_type, row.channel_id)} · #${row.message_seq}</small></header>
  <${Conversation} row=${row} />
  <div class="decision">
    <h4>${t("Reports")} <${Badge}>${row.count}<//></h4>
    <ul tabindex=${row.said.length > 1 ? 0 : null}>${row.said.map(({ uid, why, at }) => html`<li>
      <div class="byline"><strong><${UserLink} uid=${uid} /></strong><small>${clock(at * 1000)}</small></div>
      ${why && html`<${Words} text=${why} limit=${BRIEF_CHARS} />`}
    </li>`)}</ul>
    ${pager}
    <div class="pairs">${children}</div>
  </div>
</article>`;
