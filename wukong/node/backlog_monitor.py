"""Measures the queues of webhooks, bots and plugins for the status, and has the space of drained ones freed."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import Final

import msgspec

from wukong.channel.integrations.backlogs import KINDS, QueueSize, kind_of, read_queue_sizes
from wukong.channel.state import State
from wukong.errors import DataError
from wukong.limits import MIB, SECOND_MS
from wukong.node.node import Node
from wukong.util.metrics import LabelledValues, MetricSpec, gauge
from wukong.util.work_queue import TimeSlice

log = logging.getLogger(__name__)

INTERVAL_S: Final = 2.0
DRAINED_BYTES: Final = 16 * MIB
"""Queues that have shrunk by less are left to RocksDB's own compactions, unless the disk is nearly full."""
_LOW_DISK_DRAINED_BYTES: Final = MIB // 4


class Backlog(msgspec.Struct, frozen=True):
    """A queue that is not empty, in all slots together."""

    name: str
    entries: int
    size_bytes: int
    oldest_s: int
    """Age of its oldest entry; 0 for refused and dropped events."""


async def measure_backlogs(states: Sequence[State], now_ms: int) -> list[Backlog]:
    """Read the queues of all slots, with pauses. The largest comes first."""
    sizes: dict[str, QueueSize] = {}
    pace = TimeSlice()
    for slot, state in enumerate(states):
        for name, size in read_queue_sizes(state):
            if size.entries:
                sizes[name] = size.plus(sizes.get(name, QueueSize()))
            await pace.yield_if_expired()
            if states[slot] is not state:
                break  # a snapshot has replaced it
    backlogs = [
        Backlog(name, entries, size_bytes, max(0, now_ms - oldest_ms) // SECOND_MS if oldest_ms else 0)
        for name, (entries, size_bytes, oldest_ms) in sizes.items()
    ]
    return sorted(backlogs, key=lambda each: (-each.size_bytes, each.name))


class BacklogMonitor:
    """Keeps a recent measurement of all queues. Every node has all of them.

    on_drained: called with the bytes by which the queues have shrunk, if a compaction is worthwhile."""

    def __init__(self, node: Node, is_disk_low: Callable[[], bool], on_drained: Callable[[int], None]) -> None:
        self._node = node
        self._is_disk_low = is_disk_low
        self._on_drained = on_drained
        self._drained_bytes = 0
        self.backlogs: list[Backlog] = []

    async def run(self) -> None:
        """Measure until cancelled."""
        while True:
            try:
                await self._measure()
            except (OSError, DataError) as error:
                log.debug("cannot measure the queues: %s", error)  # the store reports its own failures
            await asyncio.sleep(INTERVAL_S)

    async def _measure(self) -> None:
        old_bytes = sum(each.size_bytes for each in self.backlogs)
        self.backlogs = await measure_backlogs(self._node.states, self._node.now_ms)
        # Growth offsets it, so that the usual ups and downs cause no compaction.
        self._drained_bytes = max(0, self._drained_bytes + old_bytes - sum(each.size_bytes for each in self.backlogs))
        if self._drained_bytes >= (_LOW_DISK_DRAINED_BYTES if self._is_disk_low() else DRAINED_BYTES):
            self._on_drained(self._drained_bytes)
            self._drained_bytes = 0

    def metrics(self) -> list[MetricSpec]:
        def by_kind(field: str, combine: Callable[[list[int]], int]) -> Callable[[], LabelledValues]:
            return lambda: {
                (kind,): combine([0, *(getattr(each, field) for each in self.backlogs if kind_of(each.name) == kind)])
                for kind in KINDS
            }

        return [
            gauge(
                "wukong_backlog_entries",
                "Entries that `wukong backlog list` shows, by kind of queue. Every node reports the whole cluster.",
                by_kind("entries", sum),
                "queue",
            ),
            gauge("wukong_backlog_bytes", "Total size of these entries.", by_kind("size_bytes", sum), "queue"),
            gauge("wukong_backlog_oldest_seconds", "Age of the oldest entry.", by_kind("oldest_s", max), "queue"),
        ]
