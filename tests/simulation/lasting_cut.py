"""One link of a calm cluster stays cut, while nodes may also be damaged or unable to reach the webhook.

Invariant "cut link": within 30 s all nodes serve, none disconnects its clients twice, the best nodes lead and keep
their slots, and the leaders are balanced again when the faults end.
"""

from collections import Counter
from collections.abc import Collection, Iterator

from tests.simulation.operated_world import OperatedWorld
from wukong.cluster.failure_detector import FailureDetectorOptions
from wukong.cluster.leader_balancer import preferred_leaders

SERVE_WITHIN_S = 30.0
SETTLE_WITHIN_S = 60.0
"""Includes the handover because of the webhook."""
STABLE_FOR_S = 30.0
_STEP_S = 0.2


class LastingCut:
    def __init__(self, world: OperatedWorld) -> None:
        self._world = world
        self._slots = range(world.options.slots)
        self._serving: dict[int, int] = {}  # node -> its incarnation, whose end also disconnects its clients
        self._outages: Counter[int] = Counter()

    def run(self) -> Iterator[float]:
        """Yield the seconds to wait."""
        world, rng = self._world, self._world.rng
        yield from self._await_balance()
        pair = rng.sample(world.ids, 2)
        damaged, without_webhook = (rng.sample(world.ids, rng.choice((0, 0, 1, 2, len(world.ids)))) for _ in range(2))
        ranks = {node: (node not in pair, node not in damaged, node not in without_webhook) for node in world.ids}
        best = {node for node, rank in ranks.items() if rank == max(ranks.values())}
        world.trace(f"lasting cut with the ranks {ranks}", 0, 0, 0)
        world.counts["lasting cut"] += 1
        world.counts["lasting cut with conflicting reasons"] += not all(max(ranks.values()))
        self._impair(damaged, without_webhook)
        # The simulation's short nodeGoneAfter would end a node's sessions before it notices the cut.
        self._configure_detectors(FailureDetectorOptions())
        for direction in (pair, pair[::-1])[: rng.choice((1, 2))]:
            world.network.cut_direction(*direction)
        cut_at = world.fault_at = world.scheduler.now
        changes, changed_at = world.leaders.changes, cut_at
        while world.scheduler.now < changed_at + STABLE_FOR_S or not set(self._leaders()) <= best:
            now = world.disturbed_at = world.scheduler.now
            self._count_outages()
            if world.leaders.changes != changes or not set(self._leaders()) <= best:
                changes, changed_at = world.leaders.changes, now
            self._require(changed_at < cut_at + SETTLE_WITHIN_S, f"leadership does not settle on {best}")
            self._require(now < cut_at + SERVE_WITHIN_S or [*self._serving] == world.ids, "a node does not serve")
            self._require(self._outages <= Counter(pair), f"{pair} are cut, and the outages are {self._outages}")
            yield _STEP_S
        world.network.heal_all()
        self._impair((), ())
        yield from self._await_balance()
        self._configure_detectors(world.options.control.failure_detector)

    def _configure_detectors(self, options: FailureDetectorOptions) -> None:
        for node in self._world.ids:
            self._world.servers[node].controller.failure_detector._options = options

    def _impair(self, damaged: Collection[int], without_webhook: Collection[int]) -> None:
        for node in self._world.ids:
            controller = self._world.servers[node].controller
            controller.is_impaired = lambda node=node: node in damaged
            controller.reached_webhooks = lambda node=node: {"webhook.httpAddr": node not in without_webhook}

    def _find_serving(self) -> dict[int, int]:
        servers = [self._world.servers[node] for node in self._world.ids]
        return {each.node_id: each.node.incarnation for each in servers if each.controller._is_serving()}

    def _count_outages(self) -> None:
        earlier, self._serving = self._serving, self._find_serving()
        self._outages.update(node for node, _ in earlier.items() - self._serving.items())

    def _leaders(self) -> list[int]:
        servers, ids = self._world.servers, self._world.ids
        return [next((node for node in ids if servers[node].runtime.is_leader(slot)), 0) for slot in self._slots]

    def _await_balance(self) -> Iterator[float]:
        world = self._world
        balanced = [preferred_leaders(slot, world.ids)[0] for slot in self._slots]
        end = world.scheduler.now + 2 * SETTLE_WITHIN_S
        while self._leaders() != balanced or [*self._find_serving()] != world.ids:
            self._require(world.scheduler.now < end, "the leaders are not balanced")
            yield _STEP_S

    def _require(self, holds: bool, text: str) -> None:
        if not holds:
            self._world.violations.report("cut link", f"{text}; {self._world.describe()}")
