"""Reactions of node 1 of three to full disks, its own or those of others."""

import re

import pytest

from tests.cluster.control_fakes import ReconcilerEnvironment, voters
from wukong.cluster.disk_pressure import DiskPressure
from wukong.limits import GIB, MIB
from wukong.node.disk_monitor import DiskMonitor
from wukong.raft.log import Member
from wukong.store.disk_usage import DiskUsage

FREE, SHORT, SPENT = 50 * GIB, GIB - 1, GIB // 2 - 1


class Environment(ReconcilerEnvironment):
    def __init__(
        self, free: int, *short: int, unreachable: tuple[int, ...] = (), members: tuple[Member, ...] = voters(1, 2, 3)
    ) -> None:
        super().__init__(members)
        self.changes: list[bool] = []
        self.disks = DiskPressure(self.context, DiskMonitor(), lambda: self.changes.append(self.disks.monitor.is_full))
        for node in (2, 3):
            self.disks.record_peer(node, is_full=node in short)
        for node in unreachable:
            self.disconnect(node)
        self.set_free_space(free)

    def set_free_space(self, free: int) -> None:
        self.disks.monitor.update(DiskUsage(free, 100 * GIB))
        self.disks.step()


@pytest.mark.parametrize(
    ("env", "text"),
    [
        (Environment(FREE), ""),
        (Environment(FREE, 2), ""),
        (Environment(FREE, 2, 3), "disk of nodes 2, 3 is full"),
        (Environment(FREE, 2, unreachable=(3,)), "disk of node 2 is full"),
        (Environment(FREE, 2, unreachable=(2,)), ""),
        (Environment(FREE, unreachable=(2, 3)), ""),
        (Environment(SHORT), "The other nodes have free space"),
        (Environment(SHORT, 2), "purge --all"),
        (Environment(SHORT, unreachable=(3,)), "purge --all"),
    ],
)
def test_new_data_is_refused_while_this_disk_or_a_majority_is_full(env: Environment, text: str) -> None:
    assert bool(env.replica.refusal_reason) == bool(text)
    assert text in env.replica.refusal_reason


@pytest.mark.parametrize("reserve_mib", [100, 1_024, 5_200])
@pytest.mark.parametrize("pending_mib", [0, 1, 128])
def test_the_free_space_that_the_error_asks_for_is_enough(reserve_mib: int, pending_mib: int) -> None:
    env = Environment(FREE)
    monitor = env.disks.monitor = DiskMonitor(reserve_bytes=reserve_mib * MIB)
    monitor.update(DiskUsage(0, 7 * GIB, pending_mib * MIB))
    env.disks.step()
    [(number, unit)] = re.findall(r"until (\S+) (.)iB", env.replica.refusal_reason)
    monitor.update(monitor.usage._replace(free_bytes=int(float(number) * {"M": MIB, "G": GIB}[unit])))
    assert not monitor.is_full


def test_learners_do_not_count_as_nodes_with_free_space() -> None:
    learner = Member(1, 1, False)
    assert Environment(FREE, 2, 3, members=(learner, *voters(2, 3, 4))).replica.refusal_reason
    assert not Environment(FREE, 2, members=(learner, *voters(2, 3, 4))).replica.refusal_reason


def test_an_almost_full_node_is_suspended_only_if_the_others_have_a_majority() -> None:
    assert [Environment(SPENT).groups.is_suspended, Environment(SPENT, 2).groups.is_suspended] == [True, False]
    assert [Environment(SPENT, unreachable=(2,)).groups.is_suspended, Environment(SHORT).groups.is_suspended] == [
        False,
        False,
    ]
    env = Environment(SPENT)
    assert env.replica.only_deletions
    env.set_free_space(FREE)
    assert (env.groups.is_suspended, env.replica.refusal_reason, env.changes) == (False, "", [True, False])


def test_little_free_space_limits_the_log_and_the_proposals_in_flight() -> None:
    env = Environment(FREE)
    assert (env.groups.log_bytes, env.replica.in_flight_bytes > GIB) == (0, True)
    env.set_free_space(SHORT)
    assert (env.groups.log_bytes, env.replica.in_flight_bytes) == (GIB // 4, 256 * 1024)
