import { html, useState } from "../view.js";
import { post } from "../api.js";
import { actions } from "../columns.js";
import { bytes, clock, NOTHING, number } from "../format.js";
import { t } from "../i18n.js";
import { useLive } from "../live.js";
import { openDialog, Badge, Card, Field, Loading, Notice, Table } from "../ui.js";
import { formatLag, nodeState } from "./overview.js";

const ALL_SLOTS = -1;
const BEHIND_ENTRIES = 1000;
// The width at which style.css changes to the layout for phones.
const phone = matchMedia("(max-width: 800px)");

/** lack: committed entries that a slot's member does not have; null if unknown. */
function memberState(slot, member, unreachable) {
  const isUnreachable = member.node in unreachable;
  const lack = isUnreachable || member.match === null ? null : Math.max(0, slot.commit - member.match);
  return { lack, tone: isUnreachable ? "bad" : lack === null ? "plain" : lack > BEHIND_ENTRIES ? "warn" : "good" };
}

const isHealthy = (slot, unreachable) => slot.leader && !slot.members.some((member) => ["bad", "warn"].includes(memberState(slot, member, unreachable).tone));

function askTransfer(slot, nodes) {
  openDialog({
    title: slot === ALL_SLOTS ? t("Transfer all slots to one node") : t("Transfer slot {n} to another node", { n: slot }),
    text: t("The current leaders transfer their slots once the node has caught up. No data is lost, and balancing continues afterwards."),
    fields: html`<${Field} label=${t("New leader")} name="node" options=${nodes.map((node) => [node, t("Node {n}", { n: node })])} />`,
    confirm: t("Transfer"),
    action: ({ node }) => post("/cluster/transfer", { node: Number(node), slot }),
  });
}

function askRemove(node) {
  openDialog({
    title: t("Remove node {n} from the cluster?", { n: node.id }),
    text: t("The node transfers the slots that it leads and stops voting, and its copy of the data is no longer used. Enter its id to confirm."),
    fields: html`<${Field} label=${t("Node id")} name="typed" inputmode="numeric" required pattern=${String(node.id)} />`,
    confirm: t("Remove"),
    danger: true,
    action: () => post("/cluster/member/remove", { node: node.id }),
  });
}

function askAdd() {
  openDialog({
    title: t("Add a node"),
    text: t("You can start the node before or after adding it. It receives a copy of every slot, and then becomes a voter. If the majority would depend on the new node, it stays a standby instead."),
    fields: html`
      <${Field} label=${t("Node id")} name="node" inputmode="numeric" pattern="[0-9]+" required />
      <${Field} label=${t("Address for other nodes")} name="addr" placeholder="10.0.0.4:11110" required />`,
    confirm: t("Add"),
    action: ({ node, addr }) => post("/cluster/member/add", { node: Number(node), addr }),
  });
}

function askUpgrade(isDraft) {
  const text = t("This enables the new features. Afterwards, no node can be rolled back to the previous version.");
  openDialog({
    title: t("Complete the upgrade?"),
    text: isDraft ? `${text} ${t("This is a development version. Later versions may be unable to read its data.")}` : text,
    confirm: t("Complete upgrade"),
    danger: true,
    action: () => post("/cluster/upgrade", {}),
  });
}

export function Cluster({ isAdmin }) {
  const { unreachable, overview } = useLive();
  const [isExpanded, setExpanded] = useState(false);
  if (!overview) return html`<${Loading} />`;
  const { status, figures } = overview;
  if (!status) return html`<${Notice} tone="bad">${overview.error || t("The cluster's status is not available")}<//>`;
  const candidates = status.nodes.filter((node) => node.state === "voter" && !(node.id in unreachable)).map((node) => node.id);
  const unhealthy = status.slots.filter((slot) => !isHealthy(slot, unreachable));
  const canCollapse = phone.matches && status.slots.length > 1 && unhealthy.length < status.slots.length;
  const slots = canCollapse && !isExpanded ? unhealthy : status.slots;
  return html`
    ${status.job && html`<${Notice} tone="warn">${t("In progress: {text}", { text: status.job })}<//>`}
    ${status.next_format > 0 && html`<${Notice}>${t("All nodes have the new version. You can roll back until {time}.", { time: clock(status.next_format_at_ms) })} ${isAdmin && html`<button class="small" onClick=${() => askUpgrade(status.draft_format > 0)}>${t("Complete the upgrade")}</button>`}<//>`}
    ${status.snapshots.map((line) => html`<${Notice}>${t("Sending a snapshot: {text}", { text: line })}<//>`)}
    <${Card} title=${t("Nodes")} flush extra=${isAdmin && html`<button onClick=${askAdd}>${t("Add a node")}</button>${candidates.length > 1 && html`<button onClick=${() => askTransfer(ALL_SLOTS, candidates)}>${t("Transfer all")}</button>`}`}>
      <${Table}
        label=${t("Nodes")}
        rows=${status.nodes}
        columns=${[
          { label: t("Node"), cell: (node) => html`<b>${node.id}</b>` },
          { label: t("State"), cell: (node) => nodeState(node, overview.node) },
          { label: t("Address"), kind: "mono", cell: (node) => node.addr || NOTHING },
          { label: t("Slots led"), kind: "num", cell: (node) => number(node.leads) },
          { label: t("Replication lag"), kind: "num", cell: formatLag },
          { label: t("Log size"), kind: "num", cell: (node) => bytes(figures[node.id]?.log_bytes) },
          { label: t("Version"), cell: (node) => node.version || NOTHING },
          isAdmin && status.nodes.length > 1 && actions((node) => html`<button class="small danger" aria-label=${t("Remove node {n}", { n: node.id })} onClick=${() => askRemove(node)}>${t("Remove")}</button>`),
        ]}
      />
    <//>
    ${status.fronts.length > 0 && html`<${Card} title=${t("Fronts")} flush>
      <${Table}
        label=${t("Fronts")}
        rows=${status.fronts}
        columns=${[
          { label: t("Front"), cell: (front) => html`<b>${front.id}</b>` },
          { label: t("Node"), cell: (front) => front.node },
          { label: t("Connections"), kind: "num", cell: (front) => number(front.connections) },
          { label: t("Address"), kind: "mono", cell: (front) => front.tcp_addr || front.ws_addr },
          { label: t("Version"), cell: (front) => front.version },
        ]}
      />
    <//>`}
    <${Card} title=${t("Slots")} flush>
      ${canCollapse && html`<div class="collapsed">
        <${Badge} tone="good">${t("{n} of {all} are healthy", { n: status.slots.length - unhealthy.length, all: status.slots.length })}<//>
        <button aria-expanded=${isExpanded} onClick=${() => setExpanded(!isExpanded)}>${isExpanded ? t("Hide them") : t("Show them")}</button>
      </div>`}
      ${slots.length > 0 && html`<${Table}
        label=${t("Slots")}
        rows=${slots}
        columns=${[
          { label: t("Slot"), kind: "num", cell: (slot) => slot.id },
          { label: t("Leader"), cell: (slot) => (slot.leader ? t("Node {n}", { n: slot.leader }) : html`<${Badge} tone="bad">${t("none")}<//>`) },
          { label: t("Raft term"), kind: "num", cell: (slot) => number(slot.term) },
          { label: t("Entries committed"), kind: "num", cell: (slot) => number(slot.commit) },
          { label: t("Entries applied"), kind: "num", cell: (slot) => number(slot.applied) },
          {
            label: t("Replicas and missing entries"),
            kind: "wide",
            cell: (slot) => html`<span class="members">${slot.members.map((member) => {
              const { lack, tone } = memberState(slot, member, unreachable);
              return html`<${Badge} tone=${member.node === slot.leader && tone !== "bad" ? "lead" : tone}>${member.node}${member.voter ? "" : ` ${t("learner")}`}${lack ? ` −${number(lack)}` : ""}<//>`;
            })}</span>`,
          },
          isAdmin && candidates.length > 1 && actions((slot) => html`<button class="small" aria-label=${t("Transfer slot {n}", { n: slot.id })} onClick=${() => askTransfer(slot.id, candidates.filter((node) => node !== slot.leader))}>${t("Transfer")}</button>`),
        ]}
      />`}
    <//>`;
}
