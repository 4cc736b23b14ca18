"""Refuses new data while the disks of too many nodes are full, and suspends a node whose own disk is almost full.

Every node stores all data. Commands that make the data grow are therefore refused

- by a node whose own free space is below the reserve, and
- by every node, while the reachable nodes with enough free space are no majority; otherwise the others would fill up.

A full node in the minority hands its clients and leaderships to the others (health.py). At half of the reserve it stops
accepting log entries until it has free space again, while the others continue. All this limits what is proposed, never
who receives a message.
"""

import logging
import math
from collections.abc import Callable

from wukong.cluster.reconciler import Context, Reconciler
from wukong.limits import KIB
from wukong.node.disk_monitor import DISK_BYTES_PER_LOG_BYTE, LOG_SHARE, DiskMonitor
from wukong.store.disk_usage import FULL_DISK_ADVICE
from wukong.util.log_throttle import LogThrottle
from wukong.util.metrics import MetricSpec, format_bytes, gauge

log = logging.getLogger(__name__)

MIN_IN_FLIGHT_BYTES = 256 * KIB
"""Proposals in flight are never limited to less than this."""
_ADVICE = f"To free space, {FULL_DISK_ADVICE}"
_WARNING_INTERVAL_S = 3_600.0


class DiskPressure(Reconciler):
    """Decides from the free disk space of all nodes whether this node accepts new data and log entries.

    monitor: free disk space of this node. on_change: called when this node's disk has become full, or is no longer
    full.
    """

    def __init__(self, context: Context, monitor: DiskMonitor, on_change: Callable[[], None] = lambda: None) -> None:
        super().__init__(context)
        self.monitor = monitor
        self._on_change = on_change
        self._full_peers: set[int] = set()  # other nodes that report a full disk
        self._was_full = False
        self._may_warn = LogThrottle(self._clock, _WARNING_INTERVAL_S)
        self.refusal_reason = ""
        """Why this node refuses commands that make the data grow. Empty while it accepts them."""
        self.is_suspended = False
        """Whether this node accepts no log entries, because its disk is almost full."""

    def record_peer(self, node: int, *, is_full: bool) -> None:
        """Store whether another node's disk is full, from the progress message that it sends every second."""
        if is_full:
            self._full_peers.add(node)
        else:
            self._full_peers.discard(node)

    def step(self) -> None:
        """In each round of the control loop, refuse or accept new data and log entries by the nodes' free disk space.

        It also runs after each measurement, and limits the size of the log and of the proposals in flight."""
        monitor, groups = self.monitor, self._groups
        if monitor.is_full != self._was_full:
            self._was_full = monitor.is_full
            self._on_change()
        voters = {member.node for member in groups.members(0) if member.voter}
        full_voters = sorted(node for node in self._full_peers & voters if self._peers.is_reachable(node))
        healthy_voters = sum(self._peers.is_reachable(node) for node in voters - {self._peers.node_id, *full_voters})
        others_have_majority = 2 * healthy_voters > len(voters)
        if monitor.is_full:
            reason = f"the disk of node {self._peers.node_id} has only {format_bytes(monitor.usage.free_bytes)} left"
            advice = (
                "The other nodes have free space: send the request to one of them" if others_have_majority else _ADVICE
            )
            self._set_refusal(
                f"{reason}, and nothing new is stored until {format_bytes(monitor.resume_bytes)} are free. {advice}"
            )
        elif full_voters and 2 * (healthy_voters + (self._peers.node_id in voters)) <= len(voters):
            which = f"node{'s' * (len(full_voters) > 1)} {', '.join(map(str, full_voters))}"
            self._set_refusal(
                f"too few nodes have free disk space to form a majority: the disk of {which} is full. {_ADVICE}"
            )
        else:
            self._set_refusal("")
        self._set_suspended(monitor.is_critical and others_have_majority)
        groups.limit_log_size(int(LOG_SHARE * monitor.reserve_bytes) if monitor.is_low else 0)
        # Proposals of all nodes end up on this disk, so each node gets an equal share of the free space.
        if monitor.usage.total_bytes:
            share = monitor.available_bytes // (DISK_BYTES_PER_LOG_BYTE * max(1, len(voters)))
            self._replica.backpressure.lower_limit(max(MIN_IN_FLIGHT_BYTES, share))
        if monitor.is_low and not monitor.is_full and self._may_warn():
            log.warning(
                "the data disk has only %s free. If that falls below %s, this node stops storing new data. %s",
                format_bytes(monitor.usage.free_bytes),
                format_bytes(monitor.reserve_bytes + monitor.usage.pending_bytes),
                _ADVICE,
            )

    def _set_refusal(self, reason: str) -> None:
        if bool(reason) != bool(self.refusal_reason):
            if reason:
                log.error("messages are refused: %s", reason)
            else:
                log.info("enough disk space is free: messages are accepted again")
        self.refusal_reason = reason
        self._replica.backpressure.refuse_growth(reason, only_deletions=self.monitor.is_critical)

    def _set_suspended(self, is_suspended: bool) -> None:
        if is_suspended != self.is_suspended:
            self.is_suspended = is_suspended
            log.warning(
                "the disk is almost full, so this node stops replicating data until space is freed. The other nodes "
                "keep working. Enlarge the disk, or move backups off it"
                if is_suspended
                else "this node replicates data again"
            )
            self._groups.set_suspended(is_suspended)

    def metrics(self) -> list[MetricSpec]:
        monitor = self.monitor
        return [
            gauge(
                "wukong_storing_refused",
                "1 while new data is rejected because disks are full.",
                lambda: bool(self.refusal_reason),
            ),
            gauge(
                "wukong_disk_reserve_bytes",
                "Free disk space below which new data is rejected.",
                lambda: monitor.reserve_bytes if monitor.usage.total_bytes else math.nan,
            ),
        ]
