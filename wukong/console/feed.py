"""Live data for the console: the cluster's status and the metrics of every node.

Collected while a page is open, at most once per INTERVAL_S for all pages together. A node that does not answer in time
is left out, and never delays the metrics of the others.
"""

import asyncio
from collections.abc import Callable
from typing import Any

import msgspec

from wukong.api.admin.cluster import ClusterAdmin
from wukong.api.data.node_rpc import NodeRpc
from wukong.api.monitoring.metrics_history import HistoryShape
from wukong.api.monitoring.node_metrics import NodeMetrics, with_slow_durations
from wukong.api.monitoring.status import ClusterStatus, NodeStatus
from wukong.errors import RequestRefused, Unavailable
from wukong.util.clock import Clock
from wukong.util.tasks import cancel_and_wait

INTERVAL_S = 2.0
REQUEST_TIMEOUT_S = 1.5
GATHER_TIMEOUT_S = 5.0
RPC_NAME = "console"
"""Name of the request between nodes, see node_rpc.py."""
HISTORY_RPC_NAME = "console-history"


class Overview(msgspec.Struct, frozen=True):
    """One update of the console's live data."""

    now_ms: int
    node: int
    """The node that collected the data."""
    status: ClusterStatus | None
    """None if the cluster's status is not available; `error` has the reason."""
    error: str
    figures: dict[str, NodeMetrics | None]
    """Node -> its metrics, or None if it does not answer."""


class OverviewFeed:
    """Collects live data from all nodes for open console pages. cluster: None for a node without a cluster."""

    def __init__(
        self,
        *,
        own_metrics: Callable[[], NodeMetrics],
        own_history: Callable[[], HistoryShape],
        cluster: ClusterAdmin | None,
        nodes: NodeRpc,
        clock: Clock,
    ) -> None:
        self._own_metrics = own_metrics
        self._own_history = own_history
        self._cluster = cluster
        self._nodes = nodes
        self._clock = clock
        self._task: asyncio.Task[bytes] | None = None
        self._started_at = float("-inf")
        nodes.register(RPC_NAME, self._handle_metrics)
        nodes.register(HISTORY_RPC_NAME, self._handle_history)

    async def stop(self) -> None:
        await cancel_and_wait([self._task])

    async def current(self) -> bytes:
        """Return an Overview as JSON, at most INTERVAL_S old. Raises TimeoutError, also if the feed stops meanwhile."""
        now = asyncio.get_running_loop().time()
        if self._task is None or (self._task.done() and now - self._started_at >= INTERVAL_S * 0.9):
            self._task = asyncio.get_running_loop().create_task(self._collect(), name="console-feed")
            self._started_at = now
        # A waiting page may be cancelled, but the others need the result too.
        task = self._task
        await asyncio.wait((task,))
        if task.cancelled():
            raise TimeoutError
        return task.result()

    async def _collect(self) -> bytes:
        status: ClusterStatus | None = None
        error = ""
        async with asyncio.timeout(GATHER_TIMEOUT_S):
            try:
                status = await self._cluster.status() if self._cluster is not None else None
            except (RequestRefused, Unavailable) as refusal:
                error = str(refusal)
            nodes = [node for node in status.nodes if node.id != self._nodes.node_id] if status is not None else []
            others = await asyncio.gather(*(self._fetch_metrics(node) for node in nodes))
        other_metrics = zip((str(node.id) for node in nodes), others, strict=True)
        metrics = {str(self._nodes.node_id): self._current_metrics(), **dict(other_metrics)}
        return msgspec.json.encode(Overview(self._clock.now_ms(), self._nodes.node_id, status, error, metrics))

    async def _fetch_metrics(self, node: NodeStatus) -> NodeMetrics | None:
        if not node.connected:
            return None
        return await self._nodes.call_or_none(node.id, RPC_NAME, {}, NodeMetrics, REQUEST_TIMEOUT_S)

    async def history(self, node: int) -> bytes:
        """Return the metrics history of a node as JSON; 0: this node. Raises RequestRefused, Unavailable."""
        node = self._nodes.resolve(node, f"node {node} is not in the cluster")
        return await self._nodes.call(node, HISTORY_RPC_NAME, {})

    async def _handle_history(self, args: dict[str, Any]) -> bytes:
        return msgspec.json.encode(self._own_history())

    async def _handle_metrics(self, args: dict[str, Any]) -> bytes:
        return msgspec.json.encode(self._current_metrics())

    def _current_metrics(self) -> NodeMetrics:
        return with_slow_durations(self._own_metrics(), self._own_history())
