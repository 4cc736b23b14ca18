"""Spreading slot leaders over the nodes, and transferring them before a stop."""

import asyncio
from collections import Counter
from itertools import combinations
from typing import Any

import pytest

from tests.cluster.control_fakes import ReconcilerEnvironment, voters
from tests.support.clock import replace_sleep
from wukong.channel.commands import StartNodeRemoval
from wukong.cluster.leader_balancer import LeaderBalancer, LeaderBalancerOptions, preferred_leaders
from wukong.cluster.leader_ranking import Fitness, LeaderRanking
from wukong.raft.log import Member


@pytest.mark.parametrize("node_ids", [(7,), (1, 2), (1001, 1002, 1003), (1, 2, 3, 4), (5, 4, 3, 2, 1)])
@pytest.mark.parametrize("slot_count", [1, 16, 64, 255])
def test_preferred_leaders_are_spread_evenly(node_ids: tuple[int, ...], slot_count: int) -> None:
    counts = Counter(preferred_leaders(slot, node_ids)[0] for slot in range(slot_count))
    assert max(counts.values()) - min((counts[node] for node in node_ids), default=0) <= 1


@pytest.mark.parametrize("slot_count", [4, 16, 64])
@pytest.mark.parametrize(("count", "away"), [(3, 1), (4, 1), (5, 1), (5, 2)])
def test_slots_of_missing_nodes_are_spread_evenly(count: int, away: int, slot_count: int) -> None:
    nodes = range(1, count + 1)
    for missing in combinations(nodes, away):
        remaining = [node for node in nodes if node not in missing]
        orders = [preferred_leaders(slot, nodes) for slot in range(slot_count)]
        counts = Counter(next(node for node in order if node in remaining) for order in orders)
        assert max(counts.values()) - min(counts[node] for node in remaining) <= 1, missing


def test_preferred_leaders_depend_only_on_slot_and_voters() -> None:
    for slot in range(64):
        order = preferred_leaders(slot, (3, 1, 2))
        assert order == preferred_leaders(slot, [2, 3, 1])
        assert sorted(order) == [1, 2, 3]


class Environment(ReconcilerEnvironment):
    """Node 1 leads all six slots. Slots 0 and 3 prefer it, 1 and 4 prefer node 2, 2 and 5 node 3."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, **options: Any) -> None:
        super().__init__(count=6)
        self.unhealthy: set[int] = set()
        self.announced: list[tuple[int, int]] = []
        self.ranking = LeaderRanking(1)
        self.balancer = LeaderBalancer(
            self.context,
            LeaderBalancerOptions(**options),
            self.ranking,
            on_requested_transfer=lambda slot, node: self.announced.append((slot, node)),
        )
        sleep = asyncio.sleep

        async def pass_time(seconds: float) -> None:
            self.pass_time(seconds)
            await sleep(0)

        replace_sleep(monkeypatch, pass_time)

    def update_ranking(self) -> None:
        now, nodes = self.clock.monotonic(), (1, 2, 3)
        own, *others = [Fitness(reaches=nodes, is_intact=True, is_serving=node not in self.unhealthy) for node in nodes]
        for node, report in enumerate(others, 2):
            self.ranking.record_peer(node, report, now)
        self.ranking.update(own, set(nodes), now)

    async def run(self, seconds: float) -> None:
        end = self.clock.monotonic() + seconds
        while self.clock.monotonic() < end:
            self.led_slots.refresh()
            self.update_ranking()
            self.balancer.step()
            await asyncio.sleep(0.2)

    @property
    def moved(self) -> int:
        return sum(len(group.transfers) for group in self.groups.groups)


@pytest.fixture
async def env(monkeypatch: pytest.MonkeyPatch, idle_time: None) -> Environment:
    """idle_time: `transfer_all_slots` has a timeout on the event loop's clock."""
    return Environment(monkeypatch)


async def test_slots_move_to_their_preferred_leaders_one_per_second(env: Environment) -> None:
    await env.run(9.5)
    assert env.groups.leaders == [1] * 6
    await env.run(1)
    assert env.groups.leaders == [1, 2, 1, 1, 1, 1]
    await env.run(1)
    assert env.groups.leaders == [1, 2, 3, 1, 1, 1]
    await env.run(10)
    assert env.groups.leaders == [1, 2, 3, 1, 2, 3]
    assert env.moved == 4


async def test_balancing_skips_a_slot_until_it_is_no_longer_pulled(env: Environment) -> None:
    env.balancer.is_pulled = lambda slot: slot == 1
    await env.run(30)
    assert env.groups.leaders == [1, 1, 3, 1, 2, 3]
    env.balancer.is_pulled = lambda slot: False
    await env.run(2)
    assert env.groups.leaders == [1, 2, 3, 1, 2, 3]


async def test_pulled_slots_move_to_a_higher_rank_but_not_for_a_short_gap_in_service(env: Environment) -> None:
    env.balancer.is_pulled = lambda slot: True
    await env.run(30)
    env.unhealthy.add(1)
    await env.run(2)
    assert env.moved == 0
    await env.run(8)
    assert 1 not in env.groups.leaders


@pytest.mark.parametrize("cause", ["stop", "transfer", "removal"])
async def test_stops_and_operators_move_a_pulled_slot(env: Environment, cause: str) -> None:
    env.balancer.is_pulled = lambda slot: True
    await env.run(30)
    if cause == "stop":
        await env.balancer.transfer_all_slots()
    elif cause == "transfer":
        env.balancer.request_transfer(0, 2)
    else:
        env.replica.slots[0].do(StartNodeRemoval(1))
    await env.run(2)
    assert env.groups.leaders[0] != 1


async def test_a_transfer_that_times_out_is_retried_later(monkeypatch: pytest.MonkeyPatch) -> None:
    env = Environment(monkeypatch, transfer_timeout_s=0.2)
    env.groups[1].takes_over = False
    await env.run(12)
    assert env.groups[1].transfers
    assert env.groups.leaders[2] == 3, "other slots are not delayed"
    env.groups[1].takes_over = True
    await env.run(8)
    assert env.groups.leaders[1] == 2
    await env.balancer.stop()


async def test_a_slot_that_cannot_move_does_not_delay_the_others(env: Environment) -> None:
    env.groups[1].match[2] = env.groups[4].match[2] = 10
    await env.run(20)
    # While node 2 lags so far, node 3 is next for slot 1 and this node for slot 4.
    assert env.groups.leaders == [1, 3, 3, 1, 1, 3]


async def test_a_flapping_node_gets_no_slots(env: Environment) -> None:
    for _ in range(10):
        await env.run(8)
        env.peers.disconnected(2)
        env.peers.connected(2)
    assert env.groups.leaders == [1, 3, 3, 1, 1, 3]
    await env.run(15)
    assert env.groups.leaders[4] == 2


async def test_a_silent_node_gets_no_slots(env: Environment) -> None:
    env.linked = {3}
    await env.run(60)
    assert 2 not in env.groups.leaders


async def test_a_new_leader_keeps_its_slot_for_a_while(env: Environment) -> None:
    env.groups[4].leader = 3
    await env.run(20)
    env.groups[4].leader, env.groups[4].term = 1, 9
    await env.run(4.5)
    assert env.groups.leaders[4] == 1
    await env.run(1.5)
    assert env.groups.leaders[4] == 2


async def test_leaving_nodes_and_learners_get_no_slots(env: Environment) -> None:
    env.replica.slots[0].do(StartNodeRemoval(2))
    for group in env.groups.groups:
        group.members = (*group.members, Member(4, 40, False))
    await env.run(30)
    assert 2 not in env.groups.leaders
    assert 4 not in env.groups.leaders
    assert env.groups.leaders.count(3) == 3


async def test_a_pinned_slot_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    env = Environment(monkeypatch, pin_duration_s=60.0)
    env.balancer.pin(1)
    await env.run(30)
    assert env.groups.leaders == [1, 1, 3, 1, 2, 3]
    await env.run(35)
    assert env.groups.leaders[1] == 2


async def test_an_unhealthy_leader_gives_all_slots_to_healthy_nodes(env: Environment) -> None:
    env.balancer.pin(0)
    env.unhealthy = {1, 2, 3}
    await env.run(12)
    assert env.groups.leaders == [1] * 6, "no other node is better"
    env.unhealthy = {1, 2}
    await env.run(LeaderBalancerOptions().min_reachable_s + 3)
    assert env.groups.leaders == [3] * 6


async def test_a_requested_transfer_starts_at_once_and_is_announced(env: Environment) -> None:
    assert env.balancer.request_transfer(0, 3)
    await env.run(0.4)
    assert env.groups.leaders[0] == 3
    assert env.announced == [(0, 3)]


async def test_an_impossible_transfer_is_refused(env: Environment) -> None:
    env.groups[1].leader = 2
    env.groups[2].match[3] = 1
    assert not env.balancer.request_transfer(1, 3), "not led here"
    assert not env.balancer.request_transfer(2, 3), "far behind"
    assert not env.balancer.request_transfer(0, 4), "no voter"
    assert not env.balancer.request_transfer(0, 1), "this node itself"
    assert not env.balancer.request_transfer(99, 2), "no slot"
    env.peers.disconnected(2)
    assert not env.balancer.request_transfer(0, 2), "cannot be reached"
    assert env.announced == []


async def test_before_a_stop_all_slots_are_transferred_at_once(env: Environment) -> None:
    started_at = env.clock.monotonic()
    assert await env.balancer.transfer_all_slots(5.0) == 0
    assert env.clock.monotonic() - started_at < 0.5
    assert Counter(env.groups.leaders) == {2: 3, 3: 3}
    await env.run(30)
    assert env.moved == 6, "balancing has stopped"


async def test_slots_without_a_target_do_not_delay_the_stop(env: Environment) -> None:
    env.groups[2].takes_over = False
    env.groups[5].match.update({2: 1, 3: 1})
    started_at = env.clock.monotonic()
    assert await env.balancer.transfer_all_slots(0.4) == 2
    assert env.clock.monotonic() - started_at < 0.6
    assert env.groups.leaders == [3, 2, 1, 2, 2, 1]
    env.groups[2].takes_over = True
    await env.run(1)
    assert env.groups.leaders[2] == 3, "slots are transferred later when that becomes possible"


async def test_a_stopping_node_transfers_slots_that_it_wins(env: Environment) -> None:
    assert await env.balancer.transfer_all_slots(5.0) == 0
    for slot in (0, 3):
        env.groups[slot].leader = 1
    await env.run(0.6)
    assert 1 not in env.groups.leaders


async def test_before_a_stop_healthy_nodes_are_preferred(env: Environment, monkeypatch: pytest.MonkeyPatch) -> None:
    env.unhealthy = {1, 3}
    env.update_ranking()
    assert await env.balancer.transfer_all_slots(5.0) == 0
    assert env.groups.leaders == [2] * 6
    env = Environment(monkeypatch)
    env.unhealthy = {1, 2, 3}
    env.update_ranking()
    assert await env.balancer.transfer_all_slots(5.0) == 0
    assert Counter(env.groups.leaders) == {2: 3, 3: 3}


async def test_a_single_node_stops_without_waiting(env: Environment) -> None:
    for group in env.groups.groups:
        group.members = voters(1)
    started_at = env.clock.monotonic()
    assert await env.balancer.transfer_all_slots(0.4) == 6
    assert env.clock.monotonic() == started_at
