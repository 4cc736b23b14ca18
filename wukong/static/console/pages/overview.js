import { html, useEffect, useRef, useState } from "../view.js";
import { get } from "../api.js";
import { Chart } from "../chart.js";
import { Days, fetchDays } from "../days.js";
import { age, brief, bytes, clock, NOTHING, number, fillTemplate } from "../format.js";
import { t } from "../i18n.js";
import { sum, useLive } from "../live.js";
import { Badge, Card, Choice, Empty, Loading, Stat, Table } from "../ui.js";

const HISTORY_MS = 5000;
const ALL = 0;

/** A problem that the server reports; see wukong/api/monitoring/health_rules.py. */
const ProblemNotice = ({ problem }) => html`
  <div class="notice ${problem.level === "error" ? "bad" : "warn"}">
    ${fillTemplate(problem.template, problem.values)}${problem.advice && html`<small>${t(problem.advice)}</small>`}
  </div>`;

/** Series that are summed over several nodes; of the others the highest value is shown. */
const SUMMED_SERIES = ["send_per_s", "recv_per_s", "sessions", "webhook_backlog"];

function mergeHistories(histories) {
  const length = Math.max(0, ...histories.map(({ series }) => series.sessions.length));
  const series = {};
  for (const name of Object.keys(histories[0].series)) {
    series[name] = Array.from({ length }, (_, at) => {
      const known = histories.map((each) => each.series[name].at(at - length) ?? null).filter((value) => value !== null);
      if (!known.length) return null;
      return SUMMED_SERIES.includes(name) ? sum(known) : Math.max(...known);
    });
  }
  return { ...histories[0], series };
}

/** Extend a node's last history up to now with missing values, if the node has not answered since. */
function padToNow({ history, at_ms }) {
  const old_ms = Date.now() - at_ms;
  const missing = Array.from({ length: Math.round(old_ms / 1000 / history.interval_s) }, () => null);
  const series = Object.entries(history.series).map(([name, values]) => [name, [...values, ...missing].slice(missing.length)]);
  return { ...history, now_ms: history.now_ms + old_ms, series: Object.fromEntries(series) };
}

/** Resolves at once, or when a hidden tab is shown again. */
const whenVisible = () => document.hidden && new Promise((resolve) => document.addEventListener("visibilitychange", resolve, { once: true }));

/** The merged metrics history of these nodes, updated every few seconds; null while none is reachable. */
function useHistory(nodes, reached) {
  const [history, setHistory] = useState(undefined);
  const histories = useRef({});
  useEffect(() => {
    let isCancelled = false;
    let timer = 0;
    const show = (otherwise) => {
      const found = nodes.flatMap((node) => histories.current[node] ?? []);
      setHistory(found.length ? mergeHistories(found.map(padToNow)) : otherwise);
    };
    const load = async () => {
      await whenVisible();
      const askedNodes = nodes.filter((node) => reached.includes(node));
      const answers = await Promise.allSettled(askedNodes.map((node) => get("/web/history", { node_id: node })));
      if (isCancelled) return;
      answers.forEach(({ value }, at) => {
        if (value) histories.current[askedNodes[at]] = { history: value, at_ms: Date.now() };
      });
      show(null);
      timer = setTimeout(load, HISTORY_MS);
    };
    // Remove the old charts first: until this node answers, they would show the metrics of others.
    show(undefined);
    load();
    return () => {
      isCancelled = true;
      clearTimeout(timer);
    };
  }, [nodes.join(), reached.join()]);
  return history;
}

/** reached: the reachable nodes. */
function Charts({ nodes, reached }) {
  const [node, setNode] = useState(ALL);
  const [pointed, setPointed] = useState(null);
  const history = useHistory(node === ALL ? nodes : [node], reached);
  const series = history?.series ?? {};
  const length = series.sessions?.length ?? 0;
  const times = Array.from({ length }, (_, at) => history.now_ms / 1000 - (length - 1 - at) * history.interval_s);
  const line = (name, label = "", per = 1) => ({ label, values: (series[name] ?? times.map(() => null)).map((value) => (value === null ? null : value / per)) });
  const [typical, slowest] = [t("typical"), t("slowest 1%")];
  const charts = [
    [t("Messages sent"), t("per second"), line("send_per_s")],
    [t("Deliveries"), t("per second"), line("recv_per_s")],
    [t("Sessions"), "", line("sessions")],
    [t("Time to store a message"), "ms", line("ack_p50_ms", typical), line("ack_p99_ms", slowest)],
    [t("Time to deliver a message"), "ms", line("recv_p50_ms", typical), line("recv_p99_ms", slowest)],
    [t("Time to write to disk"), "ms", line("fsync_p99_ms", slowest)],
    [t("Replication lag"), t("entries"), line("lag_entries")],
    [t("Longest server pause"), "ms", line("loop_lag_ms")],
    [t("Webhook backlog"), t("events"), line("webhook_backlog")],
    ["CPU", t("% of one core"), line("cpu_percent")],
    [t("Memory"), "MiB", line("memory_bytes", "", 1024 * 1024)],
    [t("Disk in use"), "%", line("disk_used_percent")],
  ];
  const choices = [[ALL, t("All nodes")], ...nodes.map((each) => [each, t("Node {n}", { n: each })])];
  return html`<${Card} title=${t("Last 15 minutes")} extra=${nodes.length > 1 && html`<${Choice} label=${t("Node")} options=${choices} value=${node} onChoose=${setNode} />`}>
    ${history === null
      ? html`<${Empty}>${t("Node {n} cannot be reached", { n: node || nodes.join(", ") })}<//>`
      : html`<div class="charts">
          ${charts.map(([title, unit, ...lines]) => html`<${Chart} key=${title} title=${title} unit=${unit} lines=${lines} times=${times} pointed=${pointed} onPoint=${setPointed} />`)}
        </div>
        ${nodes.length > 1 && node === ALL && html`<p class="muted">${t("Counts are summed over all nodes. For times, lags, CPU, memory and disk, the highest value is shown.")}</p>`}`}
  <//>`;
}

/** Format a node's lag, which is unknown for an unreachable node. */
export const formatLag = (node) => (node.connected || !node.lag_entries ? number(node.lag_entries) : NOTHING);

export function nodeState(node, own) {
  if (node.id !== own && !node.connected) return html`<${Badge} tone="bad">${t("unreachable")}<//>`;
  if (node.copying) return html`<${Badge} tone="warn">${t("copying")}<//>`;
  if (node.health) return html`<${Badge} tone="bad">${t(node.health)}<//>`;
  if (node.standby) return html`<${Badge} tone="warn">${t("standby")}<//>`;
  if (node.state !== "voter") return html`<${Badge} tone="warn">${t(node.state)}<//>`;
  return html`<${Badge} tone="good">${t("serving")}<//>`;
}

/** CPU usage, if the node has reported its usage. */
const percent = (usage) => (usage?.memory_bytes ? `${brief(usage.cpu_percent)} %` : NOTHING);

function diskFree(usage) {
  if (!usage?.disk_bytes) return NOTHING;
  const text = bytes(usage.disk_free_bytes);
  return html`<a href="#/retention" title=${t("Estimate when the disk will be full")}>${usage.disk ? html`<${Badge} tone=${usage.disk === "full" ? "bad" : "warn"}>${text}<//>` : text}</a>`;
}

/** What users do: people online and messages, updated every few seconds. A failed request keeps the last number. */
function Activity() {
  const [activity, setActivity] = useState(null);
  const [days, setDays] = useState(null);
  useEffect(() => {
    let isCancelled = false;
    let timer = 0;
    const load = async () => {
      await whenVisible();
      await Promise.allSettled([get("/web/activity").then(setActivity), fetchDays(2).then(setDays)]);
      if (!isCancelled) timer = setTimeout(load, HISTORY_MS);
    };
    load();
    return () => {
      isCancelled = true;
      clearTimeout(timer);
    };
  }, []);
  const [today, yesterday] = [-1, -2].map((at) => (days ? (days.at(at)?.messages ?? 0) : null));
  return html`<div class="activity">
    <dl class="headline">
      <${Stat} label=${t("People online")} value=${number(activity?.users_online)} note=${t("now, on any device")} />
      <${Stat} label=${t("Messages today")} value=${number(today)} note=${t("yesterday: {n}", { n: number(yesterday) })} />
    </dl>
    <${Days} today=${days?.at(-1)} />
  </div>`;
}

const ids = (nodes, own) => (nodes.length ? nodes.map((node) => node.id) : [own]);

export function Overview() {
  const { unreachable, connected, overview, rates } = useLive();
  if (!overview) return html`<${Loading} />`;
  const { status, figures } = overview;
  const all = Object.values(figures);
  const nodes = status?.nodes ?? [];
  const slots = status?.slots ?? [];
  const found = status?.troubles ?? [];
  const led = slots.filter((slot) => slot.leader).length;
  const up = nodes.filter((node) => !(node.id in unreachable));
  const lag = Math.max(0, ...up.map((node) => node.lag_entries));
  const backup = status?.last_backup;
  const rate = Object.values(rates);
  const backlog = sum(all.map((each) => each?.webhook_records)) ?? 0;
  return html`
    <div class="troubles" role="status">
      ${overview.error && html`<div class="notice bad">${overview.error}</div>`}
      ${found.map((problem) => html`<${ProblemNotice} problem=${problem} />`)}
      ${status?.job && html`<div class="notice warn">${t("In progress: {text}", { text: status.job })}</div>`}
    </div>
    <${Activity} />
    <div class="section">
      <h2>${t("Server")}</h2>
      ${backup && html`<${Badge} tone=${found.some((each) => each.name === "backup") ? "warn" : "plain"}>${t("Last backup: {time}", { time: clock(backup.at_ms) })}<//>`}
      ${!overview.error && !found.length && !status?.job && connected && html`<div class="notice good" role="status">${t("All is well: all nodes are serving, and every slot has a leader")}</div>`}
    </div>
    <dl class="stats">
      <${Stat} label=${t("Nodes")} value=${`${up.length}/${nodes.length}`} tone=${up.length < nodes.length ? "bad" : ""} note=${t("reachable")} />
      <${Stat} label=${t("Slots")} value=${`${led}/${slots.length}`} tone=${led < slots.length ? "bad" : ""} note=${t("have a leader")} />
      <${Stat} label=${t("Sessions")} value=${number(sum(all.map((each) => each?.sessions)))} note=${t("{n} connections", { n: number(sum(all.map((each) => each?.connections))) })} />
      <${Stat} label=${t("Messages sent")} value=${brief(sum(rate.map((each) => each.sends)))} note=${t("per second")} />
      <${Stat} label=${t("Deliveries")} value=${brief(sum(rate.map((each) => each.recvs)))} note=${t("per second")} />
      <${Stat} label=${t("Replication lag")} value=${number(lag)} tone=${found.some((each) => each.name === "behind") ? "warn" : ""} note=${t("entries, at most")} />
      <${Stat} label=${t("Webhook backlog")} value=${number(backlog)} note=${t("events")} />
    </dl>
    <${Charts} nodes=${ids(nodes, overview.node)} reached=${ids(up, overview.node)} />
    <${Card} title=${t("Nodes")} flush>
      <${Table}
        label=${t("Nodes")}
        rows=${nodes}
        columns=${[
          { label: t("Node"), cell: (node) => html`<b>${node.id}</b>` },
          { label: t("State"), cell: (node) => nodeState(node, overview.node) },
          { label: t("Slots led"), kind: "num", cell: (node) => number(node.leads) },
          { label: t("Replication lag"), kind: "num", cell: formatLag },
          { label: t("Sessions"), kind: "num", cell: (node) => number(figures[node.id]?.sessions) },
          { label: t("Sent/s"), kind: "num", cell: (node) => brief(rates[node.id]?.sends) },
          { label: t("Deliveries/s"), kind: "num", cell: (node) => brief(rates[node.id]?.recvs) },
          { label: "CPU", kind: "num", cell: (node) => percent(figures[node.id]?.usage) },
          { label: t("Memory"), kind: "num", cell: (node) => bytes(figures[node.id]?.usage?.memory_bytes || null) },
          { label: t("Disk free"), kind: "num", cell: (node) => diskFree(figures[node.id]?.usage) },
          { label: t("Uptime"), kind: "num", cell: (node) => age(figures[node.id]?.uptime_s) },
        ]}
      />
    <//>`;
}
