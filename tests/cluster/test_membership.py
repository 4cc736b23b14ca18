"""Slot members follow the node table: single steps as a table of cases, and the reconciler around them."""

import asyncio
import logging
import random
from typing import NamedTuple

import pytest

from tests.cluster.control_fakes import FakeNodeInfo, ReconcilerEnvironment, row, rows, voters
from wukong.channel.cluster.nodes import MAX_NODES
from wukong.channel.commands import FinishNodeRemoval, NodeRow, PutNode, StartNodeRemoval
from wukong.cluster.membership import (
    Membership,
    MembershipOptions,
    OwnRow,
    Step,
    Transfer,
    describe_pending,
    next_change,
)
from wukong.raft.log import Change, Member, after_change

LAST = 1_000
THREE = voters(1, 2, 3)
WITH_LEARNER = (*THREE, Member(4, 40, False))
NEW_DISK_3 = rows(1, 2) | {3: row(3, disk=31)}
NEAR = {2: LAST - 2, 3: LAST - 1, 4: LAST - 1}


def leaving(*node_ids: int) -> dict[int, NodeRow]:
    return {node: row(node, leaving=True) for node in node_ids}


class Case(NamedTuple):
    """A slot as its leader sees it. match: the last index of each member that lags, or None if it is unknown."""

    members: tuple[Member, ...]
    table: dict[int, NodeRow]
    match: dict[int, int | None] = {}
    connected: set[int] = {1, 2, 3, 4, 5}

    def next_step(self, leader: int = 1) -> Step | None:
        indexes = {member.node: LAST for member in self.members} | self.match
        match = {node: index for node, index in indexes.items() if index is not None}
        options = {"self_node": leader, "last_index": LAST, "max_lag_entries": 10}
        return next_change(self.members, self.table, match=match, connected=self.connected, **options)


@pytest.mark.parametrize(
    ("case", "step"),
    [
        # A group that matches the table does not change, and members without a row are kept.
        (Case(THREE, rows(1, 2, 3)), None),
        (Case(THREE, {}), None),
        (Case((*voters(1, 2), Member(3, 31, False)), rows(1, 2)), None),
        # A missing node becomes a learner first.
        (Case(voters(1), rows(1, 2, 3)), Change("learn", 2, 20)),
        # A row without a disk neither adds, removes nor promotes a member.
        (Case(voters(1), {1: row(1), 2: row(2, disk=0)}), None),
        (Case(voters(1, 2), {1: row(1), 2: row(2, disk=0)}), None),
        (Case(WITH_LEARNER, rows(1, 2, 3) | {4: row(4, disk=0)}), None),
        # A connected learner that has caught up becomes a voter, unless it has the wrong disk.
        (Case(WITH_LEARNER, rows(1, 2, 3, 4)), Change("add", 4, 40)),
        (Case(WITH_LEARNER, rows(1, 2, 3, 4), match={4: LAST - 10}), Change("add", 4, 40)),
        (Case(WITH_LEARNER, rows(1, 2, 3, 4), match={4: LAST - 11}), None),
        (Case(WITH_LEARNER, rows(1, 2, 3, 4), match={4: 0}), None),
        (Case(WITH_LEARNER, rows(1, 2, 3, 4), connected={1, 2, 3}), None),
        (Case((*THREE, Member(4, 41, False)), rows(1, 2, 3, 4)), Change("rem", 4, 41)),
        # A node with a new disk is removed with its old one first, if the others have a majority.
        (Case(THREE, NEW_DISK_3), Change("rem", 3, 30)),
        (Case(voters(1, 2), NEW_DISK_3), Change("learn", 3, 31)),
        (Case(THREE, NEW_DISK_3, connected={1, 3}), None),
        (Case(voters(1, 2), rows(1) | {2: row(2, disk=21)}, connected={1, 2}), Change("rem", 2, 20)),
        # The leader does not remove itself for its disk.
        (Case(THREE, {1: row(1, disk=11), **rows(2, 3)}), None),
        # A leaving voter stays until all others are voters and have a majority.
        (Case(THREE, rows(1, 2, 4) | leaving(3)), Change("learn", 4, 40)),
        (Case(WITH_LEARNER, rows(1, 2, 4) | leaving(3), match={4: 5}), None),
        (Case(voters(1, 2, 3, 4), rows(1, 2, 4) | leaving(3)), Change("rem", 3, 30)),
        (Case(THREE, rows(1, 2) | leaving(3), connected={1, 3}), None),
        # A leaving leader transfers the slot to the most up-to-date voter.
        (Case(voters(1, 2, 3, 4), leaving(1) | rows(2, 3, 4), match=NEAR), Transfer(3)),
        (Case(voters(1, 2, 3, 4), leaving(1) | rows(2, 3, 4), match=NEAR, connected={1, 2, 4}), Transfer(4)),
        (Case(voters(1, 2, 3, 4), leaving(1) | rows(2, 3, 4), match={2: 5, 3: 5, 4: 5}), None),
        # The leader leaves after the others, and the last voter is never removed.
        (Case(THREE, leaving(1, 2) | rows(3)), Change("rem", 2, 20)),
        (Case(voters(1, 2), leaving(1, 2)), Change("rem", 2, 20)),
        (Case(voters(1), leaving(1)), None),
    ],
)
def test_the_next_step_follows_from_the_members_and_the_table(case: Case, step: Step | None) -> None:
    assert case.next_step() == step


def test_a_leaving_learner_is_removed_at_once() -> None:
    case = Case((*WITH_LEARNER, Member(5, 50, False)), rows(1, 2, 3) | leaving(4) | rows(5), match={4: None, 5: None})
    assert case.next_step() == Change("rem", 4, 40)


def test_repeated_steps_reach_the_table_and_are_always_safe() -> None:
    """Random tables, members and connections: each step keeps a connected majority and at least one voter, no step
    repeats, and if all nodes are connected the members match the table in the end."""
    rng = random.Random(random.random())
    for _ in range(300):
        ids = range(1, rng.randint(2, 7))
        members = tuple(
            Member(node, 10 * node + rng.choice((0, 0, 1)), rng.random() < 0.7) for node in ids if rng.random() < 0.8
        )
        if not any(member.voter for member in members):
            members = voters(1)
        table = {
            node: row(node, disk=10 * node + rng.choice((0, 0, 1)), leaving=rng.random() < 0.3)
            for node in ids
            if rng.random() < 0.8
        }
        seen = set()
        leader = rng.choice([member.node for member in members if member.voter])
        if table and all(each.leaving for each in table.values()):
            continue
        for _ in range(100):
            if leader in table:  # a leader uses the disk with which it is a member
                disk = next(member.disk for member in members if member.node == leader)
                table[leader] = NodeRow("", disk, "", table[leader].leaving)
            step = Case(members, table, connected=set(ids)).next_step(leader)
            if step is None:
                break
            assert (members, leader) not in seen, "steps repeat in a circle"
            seen.add((members, leader))
            if isinstance(step, Transfer):
                assert any(member.node == step.node and member.voter for member in members)
                leader = step.node
                continue
            assert step.node != leader or step.kind != "rem"
            changed = after_change(members, step)
            assert changed != members
            members = changed
            assert any(member.voter for member in members)
        else:
            raise AssertionError("it does not end")
        have = {member.node: member for member in members}
        for node, each in table.items():
            if not each.leaving:
                assert have[node] == Member(node, each.disk, True)
            elif any(member.voter and member.node not in table for member in members) or any(
                not other.leaving for other in table.values()
            ):
                assert node not in have


def test_pending_changes_are_described_in_one_line() -> None:
    table = {1: row(1), 2: row(2, disk=21), 3: row(3), 4: row(4, disk=0), 5: row(5, leaving=True)}
    members = [(*voters(1, 2, 5), Member(3, 30, False)), voters(1, 2)]
    line = describe_pending(members, table, {1, 2, 3})
    assert line == (
        "node 2 has a new disk: 2 of 2 slots name the old one; "
        "node 3 is joining: no voter yet in 2 of 2 slots, learning 1; "
        "node 4 is awaited: it has not connected yet; "
        "node 5 is leaving: still in 1 of 2 slots, waits until nodes 2, 3, 4 vote (not connected)"
    )
    assert describe_pending([voters(1, 2, 3)], rows(1, 2, 3), {1}) == ""


class Environment(ReconcilerEnvironment):
    """Membership reconciler of node 1. `run` calls it as the controller does."""

    def __init__(self, members: tuple[Member, ...] = voters(1, 2, 3), *, count: int = 2) -> None:
        super().__init__(members, count=count)
        own = OwnRow("10.0.0.1:11110", 10, "")
        self.membership = Membership(self.context, MembershipOptions(), cluster=77, own_row=own)

    async def run(self, seconds: float) -> None:
        end = self.clock.monotonic() + seconds
        while self.clock.monotonic() < end:
            self.led_slots.refresh()
            self.membership.step()
            await asyncio.sleep(0)
            await asyncio.sleep(0)
            self.pass_time()

    def proposed(self, kind: type) -> list[object]:
        return [command for _, command in self.replica.proposed if type(command) is kind]


@pytest.fixture
async def env() -> Environment:
    return Environment()


async def test_any_node_can_add_a_joining_node(env: Environment) -> None:
    env.groups[0].leader = env.groups[1].leader = 2
    # There is no link to an unknown node; only its info arrived.
    env.peers.update_info(4, FakeNodeInfo(40, cluster=0, addr="10.0.0.4:11110", join=True))
    await env.run(1)
    assert env.replica.table[4] == row(4)
    assert env.groups[0].changes == [], "the leader is another node"


async def test_a_request_to_join_expires(env: Environment) -> None:
    env.replica.live = False
    env.peers.update_info(4, FakeNodeInfo(40, addr="10.0.0.4:11110", join=True))
    await env.run(61)
    env.replica.live = True
    await env.run(3)
    assert 4 not in env.replica.table


async def test_a_node_without_a_request_or_of_another_cluster_is_not_added(env: Environment) -> None:
    env.link(4, FakeNodeInfo(40, join=False))
    env.link(5, FakeNodeInfo(50, cluster=78, join=True))
    await env.run(3)
    assert sorted(env.replica.table) == [1, 2, 3]


async def test_a_full_table_accepts_no_node_and_logs_it(env: Environment, caplog: pytest.LogCaptureFixture) -> None:
    for node in range(100, 100 + MAX_NODES - 3):
        env.replica.put_row(node, row(node, disk=0))
    env.link(4, FakeNodeInfo(40, join=True))
    await env.run(5)
    assert 4 not in env.replica.table
    assert caplog.text.count("node 4 wants to join") == 1


async def test_a_joined_node_becomes_learner_then_voter_in_every_group(env: Environment) -> None:
    env.link(4, FakeNodeInfo(40, addr="10.0.0.4:11110", join=True))
    await env.run(1)
    for group in env.groups.groups:
        assert group.members == WITH_LEARNER
        group.match[4] = 990
    await env.run(1)
    assert all(group.members == voters(1, 2, 3, 4) for group in env.groups.groups)
    assert all([change.kind for change in group.changes] == ["learn", "add"] for group in env.groups.groups)
    assert env.membership.pending_changes() == ""


async def test_a_refused_change_is_retried_at_a_limited_rate(env: Environment) -> None:
    env.groups[0].accepts = False
    env.link(4, FakeNodeInfo(40, addr="10.0.0.4:11110", join=True))
    await env.run(1)
    assert env.groups[0].changes == []
    env.groups[0].accepts = True
    await env.run(0.4)
    assert env.groups[0].changes == [Change("learn", 4, 40)]


async def test_a_row_is_updated_from_the_nodes_info(env: Environment) -> None:
    env.link(3, FakeNodeInfo(30, addr="10.0.7.3:11110", api_url="http://three"))
    await env.run(1)
    assert env.replica.table[3] == NodeRow("10.0.7.3:11110", 30, "http://three")
    await env.run(5)
    assert len(env.proposed(PutNode)) == 1, "a correct row is not written again"


async def test_the_row_of_a_moved_node_is_updated_before_it_is_reachable(env: Environment) -> None:
    env.disconnect(3)
    await env.run(5)
    env.peers.update_info(3, FakeNodeInfo(30, addr="10.0.7.3:11110"))
    env.membership.wake()
    await env.run(1)
    assert env.replica.table[3] == NodeRow("10.0.7.3:11110", 30, "")


async def test_an_outdated_node_info_changes_no_row(env: Environment) -> None:
    env.disconnect(3)
    env.replica.live = False
    env.peers.update_info(3, FakeNodeInfo(30, addr="10.0.7.3:11110"))
    await env.run(5)
    env.replica.live = True
    await env.run(3)
    assert env.replica.table[3] == row(3)


async def test_a_request_to_join_is_valid_without_a_link_to_the_node(env: Environment) -> None:
    await env.run(70)
    env.peers.update_info(4, FakeNodeInfo(40, addr="10.0.0.4:11110", join=True))
    env.membership.wake()
    await env.run(1)
    assert env.replica.table[4] == row(4)


async def test_only_the_leader_of_slot_0_updates_rows_of_other_nodes(env: Environment) -> None:
    env.groups[0].leader = 2
    env.link(3, FakeNodeInfo(30, addr="10.0.7.3:11110"))
    await env.run(5)
    assert env.proposed(PutNode) == []


async def test_a_lost_disk_is_replaced_after_a_long_silence(env: Environment) -> None:
    env.disconnect(3)
    await env.run(11)
    env.link(3, FakeNodeInfo(31, addr="10.0.0.3:11110"))
    await env.run(2)
    assert env.replica.table[3] == row(3, disk=31)
    assert [change.kind for change in env.groups[0].changes] == ["rem", "learn"]
    assert Member(3, 31, False) in env.groups[0].members


async def test_the_row_of_a_leaving_node_is_not_updated(env: Environment) -> None:
    env.replica.slots[0].do(StartNodeRemoval(3))
    env.groups[1].leader = 2
    env.disconnect(3)
    await env.run(20)
    env.link(3, FakeNodeInfo(31, addr="10.0.0.33:11110"))
    await env.run(3)
    assert env.replica.table[3].leaving
    env.replica.put_row(1, NodeRow("old:1", 10, ""))
    env.replica.slots[0].do(StartNodeRemoval(1))
    await env.run(3)
    assert env.proposed(PutNode) == []


async def test_two_processes_with_one_id_do_not_replace_each_other(
    env: Environment, caplog: pytest.LogCaptureFixture
) -> None:
    await env.run(1)
    for _ in range(20):
        env.link(3, FakeNodeInfo(31, addr="10.0.0.33:11110"))
        await env.run(1.2)
        env.link(3)
        await env.run(1)
    assert env.replica.table[3] == row(3)
    env.link(3, FakeNodeInfo(31))
    assert "node 3 came with a new disk" in env.membership.pending_changes()
    errors = [record for record in caplog.records if record.levelno == logging.ERROR]
    assert 2 <= len(errors) <= 5
    assert "stop one of them" in errors[0].message


async def test_a_row_in_flight_is_not_proposed_again_and_a_failed_one_waits_a_second(env: Environment) -> None:
    env.replica.hold = True
    env.link(4, FakeNodeInfo(40, join=True))
    await env.run(5)
    assert len(env.proposed(PutNode)) == 1
    env.replica.release()
    await env.run(1)
    assert 4 in env.replica.table


async def test_a_live_node_updates_its_own_row(env: Environment) -> None:
    env.replica.put_row(1, NodeRow("old:1", 10, ""))
    env.replica.live = False
    await env.run(3)
    assert env.replica.table[1].addr == "old:1"
    env.replica.live = True
    await env.run(3)
    assert env.replica.table[1] == row(1)


async def test_a_node_with_a_new_disk_does_not_update_its_own_row(env: Environment) -> None:
    env.groups[0].leader = 2
    env.replica.put_row(1, row(1, disk=9))
    await env.run(5)
    assert env.replica.table[1] == row(1, disk=9)


async def test_a_removed_node_does_not_add_itself_again() -> None:
    env = Environment(voters(2, 3))
    await env.run(5)
    assert 1 not in env.replica.table


def removing_node_4() -> Environment:
    env = Environment(voters(1, 2, 3, 4))
    env.replica.slots[0].do(StartNodeRemoval(4))
    return env


async def test_the_row_of_a_leaving_node_is_deleted_when_it_is_in_no_slot() -> None:
    env = removing_node_4()
    await env.run(1)
    assert all(group.members == voters(1, 2, 3) for group in env.groups.groups)
    await env.run(5)
    assert env.proposed(FinishNodeRemoval) == [FinishNodeRemoval(4)]
    assert 4 not in env.replica.table
    assert env.replica.barriers == 1


async def test_a_row_is_deleted_only_after_a_barrier() -> None:
    env = removing_node_4()
    env.replica.barrier_fails = True
    await env.run(9)
    assert 4 in env.replica.table
    env.replica.barrier_fails = False
    await env.run(3)
    assert 4 not in env.replica.table


async def test_a_row_stays_until_the_removal_is_committed() -> None:
    env = removing_node_4()
    env.groups[1].applied_members = voters(1, 2, 3, 4)
    await env.run(9)
    assert env.groups[1].members == voters(1, 2, 3)
    assert 4 in env.replica.table
    env.groups[1].applied_members = None
    await env.run(3)
    assert 4 not in env.replica.table


async def test_a_row_stays_while_the_node_is_in_one_slot() -> None:
    env = removing_node_4()
    env.groups[1].leader = 2
    await env.run(9)
    assert env.groups[0].members == voters(1, 2, 3)
    assert 4 in env.replica.table


async def test_the_row_of_a_node_that_still_requests_to_join_stays_until_it_stops() -> None:
    env = Environment(voters(1, 2, 3, 4))
    env.link(4, FakeNodeInfo(40, join=True))
    env.replica.slots[0].do(StartNodeRemoval(4))
    await env.run(9)
    assert env.replica.table[4].leaving
    assert "stop it" in env.membership.pending_changes()
    env.disconnect(4)
    await env.run(5)
    assert 4 not in env.replica.table
    env.link(4, FakeNodeInfo(40, addr="10.0.0.4:11110", join=True))
    await env.run(1)
    assert env.replica.table[4] == row(4), "after a restart it requests to join again"


async def test_a_removed_node_that_still_runs_can_be_added_again() -> None:
    env = removing_node_4()
    await env.run(5)
    assert 4 not in env.replica.table
    env.replica.put_row(4, row(4, disk=0))
    await env.run(1)
    assert env.replica.table[4] == row(4)
    assert Member(4, 40, False) in env.groups[0].members


async def test_a_leaving_leader_transfers_its_slots(env: Environment) -> None:
    env.replica.slots[0].do(StartNodeRemoval(1))
    await env.run(1)
    assert [group.leader for group in env.groups.groups] == [2, 2]
    assert all(Change("rem", 1, 10) not in group.changes for group in env.groups.groups)
