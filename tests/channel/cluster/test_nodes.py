"""Table of the cluster's nodes."""

import pytest
from msgspec.structs import replace

from tests.channel.slot import Slot
from wukong.channel.cluster.nodes import (
    MAX_BARRED_DISKS,
    MAX_NODES,
    Removal,
    is_duplicate,
    node_table,
    removed_nodes,
    was_removed,
)
from wukong.channel.commands import (
    AdmitNode,
    Command,
    FinishNodeRemoval,
    NodeRow,
    PutNode,
    RaiseFormat,
    RecordDuplicateNode,
    StartNodeRemoval,
)
from wukong.channel.schema.formats import ADMISSION_FORMAT, NEWEST_FORMAT
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import prefix_end

ONE = NodeRow("10.0.0.1:11110", 5, "http://10.0.0.1:5001")
NEW_DISK, AWAITED, LEAVING = replace(ONE, disk=6), replace(ONE, disk=0), replace(ONE, leaving=True)
MOVED = replace(ONE, addr="b:1")
REMOVE: list[Command] = [StartNodeRemoval(1), FinishNodeRemoval(1)]
ADD = PutNode(1, AWAITED)
DUPLICATE = RecordDuplicateNode(1, NEW_DISK.disk)


def slot_after(*commands: Command, log_format: int = NEWEST_FORMAT) -> Slot:
    """Slot 0 with the nodes 1 and 2, after these commands."""
    slot = Slot(0, format=log_format)
    apply(slot, PutNode(1, ONE), PutNode(2, NodeRow("10.0.0.2:11110", 20, "")), *commands)
    return slot


def apply(slot: Slot, *commands: Command) -> None:
    for command in commands:
        slot.now_ms += 1
        assert slot.do(command) == Reply()


CASES: dict[str, tuple[list[Command], NodeRow | None]] = {
    "a new disk": ([AdmitNode(1, NEW_DISK, ONE)], NEW_DISK),
    "a new disk with a removed id": ([*REMOVE, AdmitNode(1, NEW_DISK, None)], NEW_DISK),
    "a decision on a row that has changed": ([AdmitNode(1, MOVED, ONE), AdmitNode(1, NEW_DISK, ONE)], MOVED),
    "a decision on a row that was missing": ([AdmitNode(1, NEW_DISK, None)], ONE),
    "a decision on a row that was deleted": ([*REMOVE, AdmitNode(1, NEW_DISK, ONE)], None),
    "an admission starts no removal": ([AdmitNode(1, LEAVING, ONE)], ONE),
    "an admission cancels no removal": ([StartNodeRemoval(1), AdmitNode(1, NEW_DISK, LEAVING)], LEAVING),
    "an operator cancels a removal, and the disk stays": ([StartNodeRemoval(1), ADD], ONE),
    "a removed disk": ([*REMOVE, AdmitNode(1, ONE, None)], None),
    "a removed disk that an operator has added": ([*REMOVE, ADD, AdmitNode(1, ONE, AWAITED)], ONE),
    "a removed disk at another address than the added one": ([*REMOVE, ADD, AdmitNode(1, MOVED, AWAITED)], AWAITED),
    "a removed disk whose id has a new one": (
        [*REMOVE, ADD, AdmitNode(1, NEW_DISK, AWAITED), AdmitNode(1, ONE, NEW_DISK)],
        NEW_DISK,
    ),
    "a removed disk whose successor was removed too": (
        [*REMOVE, AdmitNode(1, NEW_DISK, None), *REMOVE, AdmitNode(1, ONE, None)],
        None,
    ),
    "a duplicate": ([DUPLICATE, AdmitNode(1, NEW_DISK, ONE)], ONE),
    "a duplicate after the member's removal": ([DUPLICATE, *REMOVE, AdmitNode(1, NEW_DISK, None)], None),
    "a duplicate that an operator has added": ([DUPLICATE, PutNode(1, ONE), AdmitNode(1, NEW_DISK, ONE)], NEW_DISK),
    "a member's own disk is no duplicate": ([RecordDuplicateNode(1, ONE.disk), AdmitNode(1, MOVED, ONE)], MOVED),
    "an id without a row has no duplicate": ([*REMOVE, DUPLICATE, AdmitNode(1, NEW_DISK, None)], NEW_DISK),
    "an awaited node has no duplicate": ([*REMOVE, ADD, DUPLICATE, AdmitNode(1, NEW_DISK, AWAITED)], NEW_DISK),
    "the last node that stays is not removed": ([StartNodeRemoval(2), *REMOVE], ONE),
}


@pytest.mark.parametrize(("commands", "row"), CASES.values(), ids=CASES)
def test_the_log_validates_each_change_of_a_row(commands: list[Command], row: NodeRow | None) -> None:
    assert node_table(slot_after(*commands).state).get(1) == row


def test_one_node_too_many_is_refused_until_one_has_left() -> None:
    slot = slot_after(*(PutNode(node, ONE) for node in range(3, MAX_NODES + 1)))
    assert slot.do(PutNode(MAX_NODES + 1, ONE)).reason == 15
    apply(slot, AdmitNode(MAX_NODES + 1, ONE, None))
    assert len(node_table(slot.state)) == MAX_NODES
    apply(slot, PutNode(7, MOVED), AdmitNode(8, MOVED, ONE))
    assert node_table(slot.state)[7] == node_table(slot.state)[8] == MOVED, "known nodes need no room"
    apply(slot, *REMOVE, PutNode(MAX_NODES + 1, ONE))


@pytest.mark.parametrize("log_format", [ADMISSION_FORMAT - 1, NEWEST_FORMAT])
def test_a_removal_is_recorded_until_the_disk_is_added_again(log_format: int) -> None:
    slot = slot_after(StartNodeRemoval(1), log_format=log_format)
    since = Removal(ONE.disk, slot.state.now_ms)
    assert removed_nodes(slot.state) == {}, "it has not left yet"
    apply(slot, *REMOVE)
    assert removed_nodes(slot.state) == {1: since}
    apply(slot, PutNode(1, NEW_DISK))
    assert removed_nodes(slot.state) == {1: since}, "another disk has its id"
    apply(slot, PutNode(1, ONE))
    assert not was_removed(slot.state, 1, ONE.disk)


def test_the_last_removed_disk_of_an_id_is_listed() -> None:
    slot = slot_after(PutNode(1, NEW_DISK), *REMOVE, PutNode(1, ONE), *REMOVE)
    last = {1: Removal(ONE.disk, slot.state.now_ms - 1)}
    assert removed_nodes(slot.state) == last
    apply(slot, RecordDuplicateNode(2, 21), ADD, *REMOVE)
    assert removed_nodes(slot.state) == last, "neither a duplicate nor a node that has never connected is listed"


def test_a_removal_from_before_the_upgrade_bars_its_disk_until_an_operator_adds_it() -> None:
    slot = slot_after(*REMOVE, log_format=ADMISSION_FORMAT - 1)
    slot.do(RaiseFormat(ADMISSION_FORMAT))
    slot.deliver()
    apply(slot, AdmitNode(1, NEW_DISK, None), *REMOVE, AdmitNode(1, ONE, None))
    assert 1 not in node_table(slot.state)
    assert removed_nodes(slot.state)[1].disk == NEW_DISK.disk
    apply(slot, ADD, AdmitNode(1, ONE, AWAITED))
    assert node_table(slot.state)[1] == ONE
    assert [was_removed(slot.state, 1, row.disk) for row in (ONE, NEW_DISK)] == [False, True]


def test_a_record_beyond_the_limit_replaces_the_oldest_of_its_kind() -> None:
    slot = slot_after()
    disks = range(100 + MAX_BARRED_DISKS, 99, -1)
    for disk in disks:
        apply(slot, PutNode(1, replace(ONE, disk=disk)), *REMOVE)
    apply(slot, PutNode(1, ONE), *(RecordDuplicateNode(1, disk) for disk in (*disks, disks[-1])))
    for is_barred in (was_removed, is_duplicate):
        assert [disk for disk in disks if not is_barred(slot.state, 1, disk)] == [disks[0]]


def test_older_formats_remove_the_last_node_and_forget_a_disk_when_its_id_is_added() -> None:
    slot = slot_after(StartNodeRemoval(2), StartNodeRemoval(1), log_format=ADMISSION_FORMAT - 1)
    assert node_table(slot.state)[1] == LEAVING
    apply(slot, ADD)
    assert node_table(slot.state)[1] == AWAITED
    assert not was_removed(slot.state, 1, ONE.disk)


def test_removals_are_not_recorded_before_format_3() -> None:
    slot = slot_after(StartNodeRemoval(1), log_format=2)
    assert slot.state.scan(b"D", prefix_end(b"D")) == []
