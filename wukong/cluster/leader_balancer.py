"""Spreads slot leaders evenly over the voters, and transfers them to other nodes before a planned stop.

Among the voters with the highest rank, the preferred leader of a slot follows from the slot number. A node that
returns, or whose link flaps, gets its slots back one by one, after it has been reachable for a while without
interruption. See docs/design/cluster.md.
"""

import asyncio
import logging
import math
from collections.abc import Callable, Collection, Mapping

import msgspec

from wukong.channel.cluster import nodes
from wukong.channel.cluster.nodes import NodeRow
from wukong.cluster.leader_ranking import BEST, LeaderRanking
from wukong.cluster.reconciler import Context, Reconciler
from wukong.util.tasks import cancel_and_wait

log = logging.getLogger(__name__)

TRANSFER_TIMEOUT_S = 0.4
"""Default time limit for all transfers before a planned stop."""
PAUSE_TIMEOUT_S = 1.0
"""How long a transfer waits for the leader tasks of the slot (webhooks) to pause."""
_POLL_INTERVAL_S = 0.01
_SERVING_GAP_S = 3.0
"""An election in any slot can keep a node from serving for this long, which is no reason to restart a copy."""


def preferred_leaders(slot: int, voters: Collection[int]) -> list[int]:
    """All voters of a slot, most preferred leader first.

    Every voter is the first choice of equally many slots, give or take one; this also holds among the remaining voters
    when a minority is away."""
    rest = sorted(voters)
    order: list[int] = []
    while rest:
        slot, at = divmod(slot, len(rest))
        # Alternate between both ends, so that the remainder of the division favours different voters at each rank.
        order.append(rest.pop(-1 - at if len(order) % 2 else at))
    return order


class LeaderBalancerOptions(msgspec.Struct, frozen=True, kw_only=True):
    """Delays and limits that set how fast slot leaders move to their preferred nodes."""

    min_reachable_s: float = 10.0
    """A node gets more leaders only after being reachable and healthy for this long without interruption."""
    min_leadership_s: float = 5.0
    """A leader stays where it is for at least this long."""
    transfer_interval_s: float = 1.0
    """Minimum time between two transfers that this node starts."""
    transfer_timeout_s: float = 1.0
    """How long a single transfer may take."""
    max_lag_entries: int = 256
    """A voter that lacks more log entries is not chosen as the new leader."""
    pin_duration_s: float = 600.0
    """How long a slot stays on the node to which an operator has moved it, if that node is healthy."""


class LeaderBalancer(Reconciler):
    """Transfers slots led by this node to their preferred leaders, and starts transfers that operators request.

    on_requested_transfer: called with (slot, node) before a transfer that an operator requested.
    """

    def __init__(
        self,
        context: Context,
        options: LeaderBalancerOptions,
        ranking: LeaderRanking,
        *,
        on_requested_transfer: Callable[[int, int], object] = lambda slot, node: None,
    ) -> None:
        super().__init__(context)
        self._options = options
        self._on_requested_transfer = on_requested_transfer
        self._ranking = ranking
        self._next_transfer_at = 0.0
        self._is_transferring_all = False
        self._balancing_task: asyncio.Task[bool] | None = None
        self._transfers: dict[int, asyncio.Task[bool]] = {}
        self._pinned_until: dict[int, float] = {}
        self._retry_at: dict[int, float] = {}  # slot -> when a transfer that has failed may be repeated
        self._served_at = -math.inf
        self.is_pulled: Callable[[int], bool] = lambda slot: False
        """Returns whether another node is copying a slot from this one. Set by the node."""

    def step(self) -> None:
        """In each round of the control loop, start to move one slot to a preferred node, or off this unhealthy one.

        After `transfer_all_slots` every slot led by this node is given away at once."""
        now = self._clock.monotonic()
        table = nodes.node_table(self._replica.states[0])
        if self._is_transferring_all:
            self._transfer_all(table, self._options.transfer_timeout_s)
            return
        if self._ranking.rank(self._peers.node_id).is_serving:
            self._served_at = now
        if now < self._next_transfer_at or not (self._balancing_task is None or self._balancing_task.done()):
            return
        is_healthy = self._ranking.rank(self._peers.node_id) == BEST
        for slot in self._led_slots.slots():
            if is_healthy and self._pinned_until.get(slot, 0.0) > now:
                continue
            target = self._better_leader(slot, table, now)
            if target is not None:
                # All messages of these slots wait for an unhealthy leader.
                self._next_transfer_at = now + self._options.transfer_interval_s if is_healthy else now
                self._balancing_task = self._start_transfer(slot, target, self._options.transfer_timeout_s)
                return

    def pin(self, slot: int) -> None:
        """Exempt a slot from leader balancing for a while, because an operator moved it to this node."""
        self._pinned_until[slot] = self._clock.monotonic() + self._options.pin_duration_s

    def request_transfer(self, slot: int, node: int) -> bool:
        """Start to transfer a slot to another voter on an operator's request.

        Returns False if this node does not lead the slot, or if the target is no voter, is unreachable, lags behind
        or ranks lower.
        """
        if not (0 <= slot < self._groups.group_count and self._groups.is_leader(slot) and self._can_lead(slot, node)):
            return False
        if self._ranking.would_hand_back(node, self._peers.node_id):
            return False
        if slot not in self._transfers:
            self._on_requested_transfer(slot, node)
            self._start_transfer(slot, node, self._options.transfer_timeout_s)
        return True

    async def transfer_all_slots(self, timeout_s: float = TRANSFER_TIMEOUT_S) -> int:
        """Transfer all slots that this node leads to other voters, before a planned stop.

        From then on `step` gives away any slot that this node wins. Returns the number of slots that this node still
        leads after timeout_s."""
        self._is_transferring_all = True
        transfers = self._transfer_all(nodes.node_table(self._replica.states[0]), timeout_s)
        if transfers:
            await asyncio.wait(transfers, timeout=PAUSE_TIMEOUT_S + timeout_s)
        return sum(self._groups.is_leader(slot) for slot in range(self._groups.group_count))

    def _transfer_all(self, table: Mapping[int, NodeRow], timeout_s: float) -> list[asyncio.Task[bool]]:
        transfers, rank = [], self._ranking.rank
        for slot in range(self._groups.group_count):
            if not self._groups.is_leader(slot):
                continue
            targets = [node for node in self._candidates(slot, table) if self._can_lead(slot, node)]
            if targets:
                # Prefer a healthy node: one that is stopping too would have to transfer the slot again.
                targets.sort(key=lambda node: (rank(node).is_serving, rank(node)), reverse=True)
                transfers.append(self._transfers.get(slot) or self._start_transfer(slot, targets[0], timeout_s))
        return transfers

    async def stop(self) -> None:
        await cancel_and_wait(self._transfers.values())

    # -- choosing a leader

    def _better_leader(self, slot: int, table: Mapping[int, NodeRow], now: float) -> int | None:
        """The node that should lead a slot instead of this one, or None."""
        options, ranking = self._options, self._ranking
        own_rank = ranking.rank(self._peers.node_id)
        # If a node with a cut link wins an election, it must hand over before the other node disconnects its clients.
        is_new_leader = own_rank.has_all_links and self._led_slots.age_s(slot) < options.min_leadership_s
        if is_new_leader or self._retry_at.get(slot, 0.0) > now or slot in self._transfers:
            return None
        candidates = self._candidates(slot, table)
        if self._peers.node_id in candidates and self.is_pulled(slot):
            # Another leader may lack the entries that follow the copy, which may have run for hours.
            steady_rank = own_rank._replace(is_serving=now - self._served_at < _SERVING_GAP_S)
            candidates = [node for node in candidates if ranking.rank(node) > steady_rank]
        for node in sorted(candidates, key=ranking.rank, reverse=True):
            if node == self._peers.node_id:
                return None
            is_link_stable = self._peers.reachable_for_s(node) >= options.min_reachable_s
            if is_link_stable and ranking.may_take_over(node, options.min_reachable_s) and self._can_lead(slot, node):
                return node
        return None

    def _candidates(self, slot: int, table: Mapping[int, NodeRow]) -> list[int]:
        """The voters of a slot that are not leaving the cluster, most preferred leader first."""
        voters = [member.node for member in self._groups.members(slot) if member.voter]
        return preferred_leaders(slot, [node for node in voters if not (node in table and table[node].leaving)])

    def _can_lead(self, slot: int, node: int) -> bool:
        """Whether another node may take over a slot: it is a reachable voter that lacks at most max_lag_entries."""
        groups = self._groups
        if node == self._peers.node_id or not self._peers.is_reachable(node):
            return False
        if not any(member.node == node and member.voter for member in groups.members(slot)):
            return False
        return groups.last_index(slot) - groups.match_index(slot, node) <= self._options.max_lag_entries

    # -- transfers

    def _start_transfer(self, slot: int, node: int, timeout_s: float) -> asyncio.Task[bool]:
        task = asyncio.create_task(self._run_transfer(slot, node, timeout_s), name=f"cluster-move-{slot}")
        self._transfers[slot] = task
        task.add_done_callback(lambda _: self._transfers.pop(slot, None))
        return task

    async def _run_transfer(self, slot: int, node: int, timeout_s: float) -> bool:
        """Pause a slot's leader tasks, hand its leadership to a node, and return whether it moved in time.

        The time limit is PAUSE_TIMEOUT_S + timeout_s.
        While a transfer is in progress the slot accepts no proposals, so that the next leader can catch up."""
        groups, clock = self._groups, self._clock
        await self._replica.pause_leader_tasks(slot, PAUSE_TIMEOUT_S)
        deadline = clock.monotonic() + timeout_s
        is_requested = False
        while groups.is_leader(slot) and clock.monotonic() < deadline:
            is_requested = is_requested or groups.transfer(slot, node)
            await asyncio.sleep(_POLL_INTERVAL_S)
        if groups.is_leader(slot):
            log.info("slot %d: node %d did not take over within %.1f s", slot, node, timeout_s)
            # Try other slots before this one again.
            self._retry_at[slot] = clock.monotonic() + self._options.min_leadership_s
            return False
        log.info("slot %d: node %d takes over", slot, node)
        return True
