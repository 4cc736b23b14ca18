"""Which process gets a node id: the decision as a table of cases, and the reconciler around it."""

import logging
from collections.abc import Sequence
from typing import Any, NamedTuple

import pytest
from msgspec.structs import replace

from tests.cluster.control_fakes import ReconcilerEnvironment, node_info, row, rows, voters
from wukong.channel.cluster.nodes import MAX_NODES, is_duplicate
from wukong.channel.commands import (
    AdmitNode,
    Command,
    FinishNodeRemoval,
    NodeRow,
    PutNode,
    RecordDuplicateNode,
    StartNodeRemoval,
)
from wukong.channel.schema.formats import ADMISSION_FORMAT, NEWEST_FORMAT
from wukong.cluster.admission import ABSENCE_S, Admission, decide_admission
from wukong.cluster.bootstrap import NodeInfo
from wukong.cluster.outsiders import Applicant, Outsiders
from wukong.cluster.peers import REACHABLE_SILENCE_S
from wukong.cluster.refusals import Refusal

MEMBER = node_info(3)
MOVED = node_info(3, addr="other:1")
NEW_DISK = node_info(3, disk=31, join=True, boot=7)
ELSEWHERE = replace(NEW_DISK, addr="other:1")
NEWCOMER = node_info(4, join=True)

REMOVE = (StartNodeRemoval(3), FinishNodeRemoval(3))
ADD = PutNode(3, row(3, disk=0))
ADD_ELSEWHERE = PutNode(3, NodeRow("other:1", 30, ""))
RECORD = RecordDuplicateNode(3, 31)
FILL_TABLE = [PutNode(node, row(node)) for node in range(100, 100 + MAX_NODES - 3)]
SILENT_S = REACHABLE_SILENCE_S + 0.1


class Case(NamedTuple):
    """A process that comes to the nodes 1 to 3 after some commands. refusal: None if it gets its row."""

    info: NodeInfo
    refusal: Refusal | None
    commands: Sequence[Command] = ()
    silent_s: float = ABSENCE_S
    answers: bool = True
    finding: Refusal | None = None


CASES = {
    "a new id": Case(NEWCOMER, None, answers=False),
    "a member before the previous release": Case(replace(MEMBER, version="0.15.0"), Refusal.OUTDATED),
    "a new id before the previous release": Case(replace(NEWCOMER, version="0.9.0"), Refusal.OUTDATED),
    "a removed node before the previous release": Case(replace(MEMBER, version="0.9.0"), Refusal.REMOVED, REMOVE),
    "a new id with the previous release": Case(replace(NEWCOMER, version="0.16.0"), None),
    "a new id with an old version": Case(replace(NEWCOMER, format=NEWEST_FORMAT - 1), Refusal.TOO_OLD),
    "a new id in a full table": Case(NEWCOMER, Refusal.FULL, FILL_TABLE),
    "a member that has moved": Case(MOVED, None, silent_s=0, answers=False),
    "a member that was a duplicate": Case(MOVED, None, finding=Refusal.DUPLICATE),
    "a copy of a member's disk": Case(MEMBER, Refusal.COPY, finding=Refusal.COPY),
    "another cluster": Case(NEWCOMER, Refusal.OTHER_CLUSTER, finding=Refusal.OTHER_CLUSTER),
    "a new disk": Case(NEW_DISK, None, silent_s=SILENT_S),
    "a new disk in a full table": Case(NEW_DISK, None, FILL_TABLE),
    "a new disk while the old one is heard": Case(NEW_DISK, Refusal.NEW_DISK, silent_s=REACHABLE_SILENCE_S),
    "a new disk that only claims the address": Case(NEW_DISK, Refusal.NEW_DISK, answers=False),
    "a new disk with an old version": Case(replace(NEW_DISK, format=NEWEST_FORMAT - 1), Refusal.TOO_OLD),
    "a new disk at another address": Case(ELSEWHERE, Refusal.OTHER_ADDRESS, silent_s=ABSENCE_S - 1),
    "a new disk at an added address": Case(ELSEWHERE, None, [ADD_ELSEWHERE], silent_s=SILENT_S),
    "a new disk of a leaving node": Case(NEW_DISK, Refusal.LEAVING, [StartNodeRemoval(3)]),
    "a new disk of a removed node": Case(ELSEWHERE, None, REMOVE),
    "any address for an awaited node": Case(ELSEWHERE, None, [*REMOVE, ADD], silent_s=0, answers=False),
    "a duplicate that this node has seen": Case(ELSEWHERE, Refusal.DUPLICATE, finding=Refusal.DUPLICATE),
    "a duplicate that claims the address": Case(NEW_DISK, Refusal.DUPLICATE, answers=False, finding=Refusal.DUPLICATE),
    "a recorded duplicate": Case(NEW_DISK, Refusal.DUPLICATE, [RECORD]),
    "a recorded duplicate of a removed node": Case(ELSEWHERE, Refusal.DUPLICATE, [RECORD, *REMOVE]),
    "a duplicate that was added": Case(ELSEWHERE, None, [RECORD, ADD_ELSEWHERE], finding=Refusal.DUPLICATE),
    "a removed disk": Case(MEMBER, Refusal.REMOVED, REMOVE),
    "a removed disk that was added": Case(MEMBER, None, [*REMOVE, ADD]),
    "a removed disk whose id was added at another address": Case(MOVED, Refusal.REMOVED, [*REMOVE, ADD]),
    "a removed disk at its successor's address": Case(MEMBER, Refusal.REMOVED, [*REMOVE, PutNode(3, row(3, disk=31))]),
}


class Environment(ReconcilerEnvironment):
    """Admission of node 1. `run` calls it as the controller does, while the `rejected` processes keep connecting."""

    def __init__(self, *commands: Command, members: Sequence[int] = (1, 2, 3), **settings: Any) -> None:
        super().__init__(voters(*members), **settings)
        for command in commands:
            self.replica.slots[0].do(command)
        self.outsiders = Outsiders(self.clock)
        self.rejected: list[NodeInfo] = []
        self.refusals: dict[int, str] = {}
        self.admission = Admission(
            self.context, own_info=node_info(1), outsiders=self.outsiders, announce_refusals=self._announce
        )

    def _announce(self, refusals: dict[int, str]) -> None:
        self.refusals = refusals

    def run(self, seconds: float) -> None:
        end = self.clock.monotonic() + seconds
        while self.clock.monotonic() < end:
            for info in self.rejected:
                self.outsiders.record(
                    info,
                    is_answer=info.addr == self.replica.table[info.node].addr,
                    member_heard_at=self.clock.monotonic() - self.peers.since_contact_s(info.node),
                )
            self.admission.step(self.replica.table)
            self.pass_time()

    def decide(self, applicant: Applicant, silent_s: float = ABSENCE_S) -> NodeRow | Refusal:
        present = self.replica.table.get(applicant.info.node)
        return decide_admission(self.replica.states[0], applicant, present, silent_s=silent_s)


@pytest.fixture
def env() -> Environment:
    return Environment()


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_a_process_gets_a_refusal_or_a_row_that_the_log_accepts(case: Case) -> None:
    env, info = Environment(*case.commands), case.info
    wanted = NodeRow(info.addr, info.disk, info.api_url)
    assert env.decide(Applicant(info, case.answers, case.finding), case.silent_s) == (case.refusal or wanted)
    if case.refusal is None:
        env.replica.slots[0].do(AdmitNode(info.node, wanted, env.replica.table.get(info.node)))
        assert env.replica.table[info.node] == wanted


def test_a_leaving_member_keeps_its_row() -> None:
    assert Environment(StartNodeRemoval(3)).decide(Applicant(MOVED, answers=True)) == row(3, leaving=True)


def test_an_absent_member_first_loses_its_address_so_that_its_successor_is_dialed(env: Environment) -> None:
    assert env.decide(Applicant(ELSEWHERE, answers=False)) == NodeRow("other:1", 30, "")


# -- rows


@pytest.mark.parametrize(
    ("log_format", "command"), [(ADMISSION_FORMAT - 1, PutNode(4, row(4))), (NEWEST_FORMAT, AdmitNode(4, row(4), None))]
)
def test_any_member_adds_a_joining_node_without_a_link_to_it(log_format: int, command: Command) -> None:
    env = Environment(format=log_format)
    env.groups.set_leader(2)
    env.peers.update_info(4, NEWCOMER)
    env.run(3)
    assert env.replica.proposed == [(0, command)]


@pytest.mark.parametrize("fields", [{"join": False}, {"join": True, "cluster": 0}, {"join": True, "cluster": 78}])
def test_a_node_without_a_request_or_outside_the_cluster_is_not_added(env: Environment, fields: dict[str, Any]) -> None:
    env.link(4, **fields)
    env.run(3)
    assert env.replica.proposed == env.admission.rejections == []


@pytest.mark.parametrize("info", [NEWCOMER, MOVED])
def test_the_info_of_a_process_that_has_fallen_silent_changes_no_row(env: Environment, info: NodeInfo) -> None:
    env.disconnect(3)
    env.pass_time()
    env.peers.update_info(info.node, info)
    env.pass_time(SILENT_S)
    env.run(3)
    assert env.replica.table == rows(1, 2, 3)


def test_only_the_leader_of_slot_0_updates_a_moved_member_even_before_it_is_reachable(env: Environment) -> None:
    env.disconnect(3)
    env.pass_time()
    env.peers.update_info(3, replace(MOVED, api_url="http://three"))
    env.groups[0].leader = 2
    env.run(1)
    assert env.replica.proposed == []
    env.groups[0].leader = 1
    env.run(5)
    assert env.replica.proposed == [(0, AdmitNode(3, NodeRow("other:1", 30, "http://three"), row(3)))]


def test_a_row_in_flight_is_not_proposed_again(env: Environment) -> None:
    env.replica.hold = True
    env.link(4, join=True)
    env.run(5)
    assert len(env.replica.proposed) == 1


@pytest.mark.parametrize(
    ("stored", "updated"),
    [
        (NodeRow("old:1", 10, ""), row(1)),
        (row(1, disk=0), row(1)),
        (row(1, disk=9), None),
        (NodeRow("old:1", 10, "", leaving=True), None),
    ],
)
def test_a_follower_updates_its_own_row_unless_it_has_a_new_disk_or_is_leaving(
    stored: NodeRow, updated: NodeRow | None
) -> None:
    env = Environment(members=(2, 3))
    env.replica.put_row(1, stored)
    env.groups.set_leader(2)
    env.run(5)
    assert env.replica.proposed == ([(0, AdmitNode(1, updated, stored))] if updated else [])


@pytest.mark.parametrize("is_member", [True, False])
def test_a_node_writes_its_missing_row_only_if_a_slot_has_it_as_a_member(is_member: bool) -> None:
    env = Environment(members=(2, 3))
    env.groups[1].members = voters(1, 2, 3) if is_member else voters(2, 3)
    env.run(1)
    assert (1 in env.replica.table) == is_member


# -- rejected processes


def test_a_new_disk_at_another_address_gets_the_id_after_the_members_absence(env: Environment) -> None:
    env.disconnect(3)
    env.rejected.append(ELSEWHERE)
    env.run(ABSENCE_S - 1)
    assert (env.replica.table[3], env.admission.new_disks, env.refusals) == (row(3), set(), {7: "other_address"})
    env.run(3)
    assert (env.replica.table[3], env.admission.new_disks, env.refusals) == (NodeRow("other:1", 31, ""), set(), {})


@pytest.mark.parametrize("log_format", [ADMISSION_FORMAT - 1, NEWEST_FORMAT])
def test_a_process_that_has_run_beside_a_member_stays_out_until_an_operator_adds_it(log_format: int) -> None:
    env = Environment(format=log_format)
    env.rejected.append(ELSEWHERE)
    env.run(5)
    env.disconnect(3)
    env.run(2 * ABSENCE_S)
    assert (env.replica.table[3], env.admission.new_disks, env.refusals) == (row(3), set(), {7: "duplicate"})
    assert env.replica.proposed == ([(0, RECORD)] if log_format >= ADMISSION_FORMAT else [])
    env.replica.slots[0].do(ADD_ELSEWHERE)
    env.run(1)
    assert env.replica.table[3] == NodeRow("other:1", 31, "")
    assert not is_duplicate(env.replica.states[0], 3, 31)


def test_an_operator_can_add_a_duplicate_right_after_the_member_has_stopped(env: Environment) -> None:
    env.rejected.append(ELSEWHERE)
    env.run(5)
    env.disconnect(3)
    env.run(0.2)
    env.replica.slots[0].do(ADD_ELSEWHERE)
    env.run(SILENT_S + 1)
    assert env.replica.table[3] == NodeRow("other:1", 31, "")


def test_a_removed_node_that_still_runs_is_told_so_although_it_does_not_ask_to_join() -> None:
    env = Environment(*REMOVE)
    env.link(3, boot=9)
    env.run(1)
    assert (env.refusals, env.replica.proposed) == ({9: "removed"}, [])


def test_a_removed_node_that_has_just_exited_is_not_reported_as_running() -> None:
    env = Environment(*REMOVE)
    env.disconnect(3)
    env.run(1)
    assert env.admission.rejections == []


def test_a_rejection_is_logged_once_and_announced_while_the_process_runs(caplog: pytest.LogCaptureFixture) -> None:
    env = Environment(*FILL_TABLE)
    env.link(4, join=True, boot=9)
    env.run(5)
    assert env.refusals == {9: "full"}
    logged = [(record.levelno, record.getMessage()) for record in caplog.records]
    assert logged == [(logging.WARNING, Refusal.FULL.explain(4, "10.0.0.4:11110"))]
    env.disconnect(4)
    env.run(SILENT_S + 1)
    assert (env.admission.rejections, env.refusals) == ([], {})
