"""Computes the rows of `wukong top` from the metrics of the nodes: rates, quantiles, and events between two samples.

A metric that a node does not have is None, not 0.
"""

from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Final

import msgspec
from prometheus_client.parser import text_string_to_metric_families

from wukong.api.monitoring.problem import format_slots
from wukong.api.monitoring.status import ClusterStatus, NodeStatus
from wukong.util.metrics import quantile

FSYNC_METRIC: Final = "wukong_wal_sync_duration_seconds"


class NodeMetrics(msgspec.Struct, frozen=True, kw_only=True):
    """The Prometheus metrics of one node, as one poll of `wukong top` read them."""

    at_s: float
    """Monotonic time of the request."""
    node: int = 0
    version: str = ""
    values: Mapping[str, float] = {}
    """Metrics without labels."""
    fsync_buckets: Mapping[float, float] = {}


class Sample(msgspec.Struct, frozen=True, kw_only=True):
    """Result of polling all nodes once, by the URL of their APIs."""

    status: ClusterStatus | None = None
    """Cluster status, as one of the nodes returned it."""
    metrics: Mapping[str, NodeMetrics] = {}
    errors: Mapping[str, str] = {}


class Row(msgspec.Struct, frozen=True, kw_only=True):
    """One node as `wukong top` shows it. The fields are those of --json; rates are since the previous sample."""

    node: int
    url: str
    state: str
    """ok, down, ill, joining, ..."""
    why: str = ""
    """What is wrong with the node, "" for nothing."""
    leads: int | None = None
    sessions: int | None = None
    send_per_s: float | None = None
    recv_per_s: float | None = None
    lag: int | None = None
    """Log entries that the node has not received yet."""
    loop_ms: float | None = None
    fsync_p99_ms: float | None = None
    queue: int | None = None
    """Commands in flight."""
    apply_backlog_bytes: int | None = None
    webhooks: int | None = None
    """Queued webhook events."""
    version: str = ""


# Fields of a row that are copies of a metric.
_COPIED_METRICS: Final = {
    "leads": "wukong_slots_led",
    "sessions": "wukong_sessions",
    "lag": "wukong_lag_entries",
    "queue": "wukong_commands_in_flight",
    "apply_backlog_bytes": "wukong_apply_backlog_bytes",
    "webhooks": "wukong_webhook_backlog_records",
}


def parse_metrics(text: str, at_s: float) -> NodeMetrics:
    """Parse a response of GET /metrics. Raises ValueError if it is something else."""
    values: dict[str, float] = {}
    fsync_buckets: dict[float, float] = {}
    node, version = 0, ""
    for family in text_string_to_metric_families(text):
        for sample in family.samples:
            if sample.name == "wukong_info":
                node, version = int(sample.labels.get("node_id", 0)), sample.labels.get("version", "")
            elif sample.name == f"{FSYNC_METRIC}_bucket":
                fsync_buckets[float(sample.labels["le"])] = sample.value
            elif not sample.labels:
                values[sample.name] = sample.value
    if not (values or node):
        raise ValueError("the response contains no metrics; check that the address leads to Wukong's HTTP API")
    return NodeMetrics(at_s=at_s, node=node, version=version, values=values, fsync_buckets=fsync_buckets)


def build_rows(now: Sample, previous: Sample, known_ids: Mapping[str, int]) -> list[Row]:
    """Build one row per node, with rates since the previous sample. known_ids: node ids by URL, if known already."""
    statuses = {node.id: node for node in now.status.nodes} if now.status is not None else {}
    node_ids = {node.api_url.rstrip("/"): node.id for node in statuses.values()} | dict(known_ids)
    result: dict[int, Row] = {}
    unidentified = []
    for url in (*now.metrics, *now.errors):
        metrics = now.metrics.get(url)
        node = (metrics.node if metrics is not None else 0) or node_ids.get(url, 0)
        row = _row(node, url, statuses.get(node), metrics, previous.metrics.get(url), now.errors.get(url, ""))
        if not node:
            unidentified.append(row)
        else:
            result.setdefault(node, row)  # nodes that answered come first
    for node, status in statuses.items():
        # `unknown` nodes are not members of the cluster, or no longer.
        if node not in result and status.state != "unknown":
            result[node] = _row(node, status.api_url, status, None, None, "")
    return [*(result[node] for node in sorted(result)), *unidentified]


def _row(
    node: int, url: str, status: NodeStatus | None, metrics: NodeMetrics | None, last: NodeMetrics | None, error: str
) -> Row:
    state, why = _state(status, metrics, error)
    row = Row(node=node, url=url, state=state, why=why)
    if status is not None:
        row = msgspec.structs.replace(row, leads=status.leads, lag=status.lag_entries, version=status.version)
    if metrics is None:
        return row
    values = metrics.values
    loop_lag_s = values.get("wukong_loop_lag_seconds")
    return msgspec.structs.replace(
        row,
        **{field: int(values[name]) if name in values else None for field, name in _COPIED_METRICS.items()},
        send_per_s=_rate(metrics, last, "wukong_sends_total", "wukong_api_messages_total"),
        recv_per_s=_rate(metrics, last, "wukong_recvs_written_total"),
        loop_ms=None if loop_lag_s is None else 1000 * loop_lag_s,
        fsync_p99_ms=_fsync_p99_ms(metrics, last),
        version=metrics.version,
    )


def _state(status: NodeStatus | None, metrics: NodeMetrics | None, error: str) -> tuple[str, str]:
    health = status.health if status is not None else ""
    if metrics is not None:
        health = (health or "serves no clients") if metrics.values.get("wukong_serving") == 0 else ""
    elif error or (status is not None and not status.connected):
        return "down", error or "the other nodes cannot reach it"
    if status is not None and status.copying:
        return "copying", ""
    if health:
        return "ill", health
    if status is not None and status.standby:
        return "standby", ""
    return "ok" if status is None or status.state in ("voter", "unknown") else status.state, ""


def _rate(now: NodeMetrics, last: NodeMetrics | None, *names: str) -> float | None:
    """Return the summed increase per second of the named counters; None on the first poll and after a restart."""
    if last is None or now.at_s <= last.at_s:
        return None
    increases = [now.values[name] - last.values[name] for name in names if name in now.values and name in last.values]
    return sum(increases) / (now.at_s - last.at_s) if increases and min(increases) >= 0 else None


def _fsync_p99_ms(now: NodeMetrics, last: NodeMetrics | None) -> float | None:
    """Return the 99th percentile of the fsync time since the previous sample; None if there was no fsync."""
    bounds = sorted(now.fsync_buckets)
    if last is None or not bounds or sorted(last.fsync_buckets) != bounds:
        return None
    cumulative = [now.fsync_buckets[bound] - last.fsync_buckets[bound] for bound in bounds]
    counts = [int(after - previous) for previous, after in pairwise([0.0, *cumulative])]
    # The last bucket has no upper bound: `quantile` takes its count without one.
    p99_s = quantile(bounds[:-1], counts, 0.99) if min(counts) >= 0 else None
    return None if p99_s is None else 1000 * p99_s


def detect_events(now: Sample, previous: Sample, now_rows: Sequence[Row], last_rows: Sequence[Row]) -> list[str]:
    """Describe what has changed between two samples: nodes that came, left, changed state or version, and leaders."""
    result = []
    previous_rows = {node_name(row): row for row in last_rows}
    for row in now_rows:
        name = node_name(row)
        last = previous_rows.pop(name, None)
        if last is None:
            if last_rows:
                result.append(f"{name} is new")
        elif last.state != row.state:
            result.append(f"{name}: {row.state}" + (f": {row.why}" if row.why else f", was {last.state}"))
        elif last.version and row.version and last.version != row.version:
            result.append(f"{name} runs {row.version}, was {last.version}")
    result += [f"{name} left the cluster" for name in previous_rows]
    if now.status is not None and previous.status is not None:
        result += _leader_changes(now.status, previous.status)
    return result


def node_name(row: Row) -> str:
    return f"node {row.node}" if row.node else row.url


def _leader_changes(now: ClusterStatus, previous: ClusterStatus) -> list[str]:
    last = {slot.id: slot.leader for slot in previous.slots}
    changes: dict[tuple[int, int], list[int]] = {}
    for slot in now.slots:
        if slot.id in last and last[slot.id] != slot.leader:
            changes.setdefault((last[slot.id], slot.leader), []).append(slot.id)
    return [
        (f"node {new} leads {format_slots(slots)}" if new else f"no leader: {format_slots(slots)}")
        + (f", was node {old}" if old else "")
        for (old, new), slots in sorted(changes.items())
    ]
