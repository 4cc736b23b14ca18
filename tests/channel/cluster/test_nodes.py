"""Table of the cluster's nodes."""

from tests.channel.slot import Slot
from wukong.channel.cluster.nodes import MAX_NODES, Removal, node_table, removed_nodes
from wukong.channel.commands import FinishNodeRemoval, NodeRow, PutNode, StartNodeRemoval
from wukong.channel.schema.formats import NEWEST_FORMAT
from wukong.channel.schema.replies import Reply
from wukong.channel.schema.row_keys import prefix_end

ONE = NodeRow("10.0.0.1:11110", 5, "http://10.0.0.1:5001")


def slot_with(row: NodeRow = ONE, *, log_format: int = NEWEST_FORMAT) -> Slot:
    slot = Slot(0, format=log_format)
    assert slot.do(PutNode(1, row)) == Reply()
    return slot


def test_one_node_too_many_is_refused_until_one_has_left() -> None:
    slot = slot_with()
    for node in range(2, MAX_NODES + 1):
        assert slot.do(PutNode(node, ONE)).reason == 1
    assert slot.do(PutNode(MAX_NODES + 1, ONE)).reason == 15
    assert len(node_table(slot.state)) == MAX_NODES
    assert slot.do(PutNode(7, NodeRow("b:1", 1, ""))).reason == 1, "a known one is none too many"
    slot.do(StartNodeRemoval(7))
    slot.do(FinishNodeRemoval(7))
    assert slot.do(PutNode(MAX_NODES + 1, ONE)).reason == 1


def test_a_removal_is_recorded_until_the_node_is_added_again() -> None:
    slot = slot_with()
    slot.do(StartNodeRemoval(1))
    since = Removal(ONE.disk, slot.state.now_ms)
    assert removed_nodes(slot.state) == {}, "it has not left yet"
    slot.do(StartNodeRemoval(1))
    slot.do(FinishNodeRemoval(1))
    assert removed_nodes(slot.state) == {1: since}
    other = NodeRow("b:1", 6, "")
    slot.do(PutNode(1, other))
    assert removed_nodes(slot.state) == {1: since}, "another one has its number"
    slot.do(PutNode(1, NodeRow("b:1", 0, "")))
    slot.do(PutNode(1, ONE))
    assert removed_nodes(slot.state) == {}


def test_removals_are_not_recorded_before_format_3() -> None:
    slot = slot_with(log_format=2)
    slot.do(StartNodeRemoval(1))
    assert slot.state.scan(b"D", prefix_end(b"D")) == []
