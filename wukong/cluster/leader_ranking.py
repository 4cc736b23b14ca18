"""Ranks the voters of a cluster as slot leaders, by what each of them reports about itself.

A node counts another node's fault immediately, but its own only after a delay. Two nodes whose reports differ in age
therefore keep their slots instead of exchanging them. There is no I/O and no clock here. See docs/design/cluster.md.
"""

from collections.abc import Set
from typing import NamedTuple

import msgspec

REPORT_VALID_S = 5.0
CUT_LINK_AFTER_S = 5.0
"""Longer than all nodes take to notice and report that a voter has stopped or started."""
WEBHOOK_AFTER_S = 25.0
"""Longer than all nodes take to notice and report that an outage of the webhook has begun or ended."""


class Fitness(msgspec.Struct, frozen=True, kw_only=True):
    """What a node reports about its ability to lead. The field names are sent to other nodes."""

    reaches: tuple[int, ...]
    """The nodes that it reaches, including itself."""
    is_intact: bool
    """Its data is undamaged, its disk is not outpaced, and it has enough file descriptors."""
    is_serving: bool
    webhooks: dict[str, bool] = {}
    """Whether it can connect to each of its webhooks, by the name of the setting."""
    lacks_webhook: bool = False
    """The cluster collects webhook events, but the node has no address to send them to."""


class Rank(NamedTuple):
    """How well a node can lead. A greater tuple is better, so the fields are in the order of their importance."""

    has_all_links: bool
    is_intact: bool
    is_serving: bool
    reaches_webhooks: bool


BEST = Rank(True, True, True, True)
WORST = Rank(False, False, False, False)


class LeaderRanking:
    """One node's view of the ranks of all voters. Times are monotonic seconds."""

    def __init__(self, node_id: int) -> None:
        self._node_id = node_id
        self._now = 0.0
        self._received: dict[int, tuple[Fitness, float]] = {}
        self._reports: dict[int, Fitness] = {}  # of this node and the voters that it reaches
        # node -> a voter or a webhook that only others reach -> since when
        self._missing_links: dict[int, dict[int, float]] = {}
        self._missing_webhooks: dict[int, dict[str, float]] = {}
        self._lasting: dict[int, tuple[Rank, float]] = {}  # node -> its rank without recent faults, and since when
        self._ranks: dict[int, Rank] = {}

    def record_peer(self, node: int, report: Fitness, now: float) -> None:
        self._received[node] = report, now

    def update(self, own: Fitness, voters: Set[int], now: float) -> None:
        """Rank all voters again. Call it a few times per second."""
        self._now = now
        self._received = {node: each for node, each in self._received.items() if now - each[1] <= REPORT_VALID_S}
        peers = voters & set(own.reaches)
        reports = {node: report for node, (report, _) in self._received.items() if node in peers}
        self._reports = reports = reports | {self._node_id: own}
        live = voters & {node for report in reports.values() for node in report.reaches}
        working = {name for report in reports.values() for name, is_reached in report.webhooks.items() if is_reached}
        self._missing_links = {node: self._find_missing_links(node, live) for node in reports}
        self._missing_webhooks = {node: self._find_missing_webhooks(node, working) for node in reports}
        self._lasting = {node: self._find_lasting_rank(node) for node in reports}
        self._ranks = {node: self._find_rank(node) for node in reports}

    def rank(self, node: int) -> Rank:
        """A node's rank at the last update. WORST if it is no reachable voter, or has sent no recent report."""
        return self._ranks.get(node, WORST)

    def may_take_over(self, node: int, min_steady_s: float) -> bool:
        """Whether another node may get slots from this one: it serves, and ranks higher or has no fault at all.

        min_steady_s: for how long it must have had its rank."""
        own, other = self.rank(self._node_id), self.rank(node)
        if not other.is_serving:
            return False
        if other.has_all_links and not own.has_all_links:
            return True  # without waiting, because the node behind the cut serves no clients until then
        return (other > own or other == BEST) and self._now - self._lasting[node][1] >= min_steady_s

    def would_hand_back(self, node: int, leader: int) -> bool:
        """Whether a node is known to rank below a leader because of a lasting fault, so that it would keep no slot."""
        if node not in self._reports or leader not in self._reports:
            return False
        # Every change of a leader can interrupt `is_serving` for a moment.
        return self._lasting[node][0]._replace(is_serving=True) < self._lasting[leader][0]._replace(is_serving=True)

    def _find_missing_links(self, node: int, live: Set[int]) -> dict[int, float]:
        missing = live - set(self._reports[node].reaches)
        known = self._missing_links.get(node, {})
        return {other: known.get(other, self._now) for other in missing}

    def _find_missing_webhooks(self, node: int, working: Set[str]) -> dict[str, float]:
        known = self._missing_webhooks.get(node, {})
        if node != self._node_id:
            # An outage for all nodes is no reason to return slots to a node that had lost the webhook before.
            working = working | {name for name, since in known.items() if self._now - since >= WEBHOOK_AFTER_S}
        webhooks = self._reports[node].webhooks
        return {name: known.get(name, self._now) for name in working if webhooks.get(name) is False}

    def _find_lasting_rank(self, node: int) -> tuple[Rank, float]:
        report, now = self._reports[node], self._now
        lacks_webhook = report.lacks_webhook and not all(each.lacks_webhook for each in self._reports.values())
        rank = Rank(
            has_all_links=all(now - since < CUT_LINK_AFTER_S for since in self._missing_links[node].values()),
            is_intact=report.is_intact,
            is_serving=report.is_serving,
            reaches_webhooks=not lacks_webhook
            and all(now - since < WEBHOOK_AFTER_S for since in self._missing_webhooks[node].values()),
        )
        previous, since = self._lasting.get(node, (rank, now))
        return rank, since if rank == previous else now

    def _find_rank(self, node: int) -> Rank:
        rank, _ = self._lasting[node]
        if node != self._node_id:
            return rank._replace(
                has_all_links=not self._missing_links[node],
                reaches_webhooks=rank.reaches_webhooks and not self._missing_webhooks[node],
            )
        # Whether a node with a cut link serves depends on who leads, so it must not decide who leads.
        return rank._replace(is_serving=rank.is_serving or not rank.has_all_links)
