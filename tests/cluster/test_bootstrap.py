"""Forming a cluster: one node decides, whatever is restarted or wiped meanwhile."""

import itertools

import msgspec
import pytest

from wukong.channel.cluster.nodes import MAX_NODES
from wukong.cluster.bootstrap import MAX_OUTSIDERS, Bootstrap, NodeInfo, read_node_info
from wukong.cluster.links.options import LinkOptions
from wukong.cluster.refusals import Refusal
from wukong.errors import DataError
from wukong.store.datadir import Formation

WANTED = frozenset((1, 2, 3))
FORMED = Formation(77, ((1, 11), (2, 12), (3, 13)))


def blank(disk: int) -> NodeInfo:
    return NodeInfo(disk, 16, join=True)


def formed(disk: int, formation: Formation = FORMED) -> NodeInfo:
    return NodeInfo(disk, 16, formation.cluster, formation.members)


def test_the_lowest_node_decides_when_all_infos_have_arrived() -> None:
    bootstrap = Bootstrap(1, 11, 16, WANTED)
    assert bootstrap.find_formation(77) is None
    bootstrap.handle_node_info(2, blank(12))
    assert bootstrap.missing_nodes == [3]
    assert bootstrap.find_formation(77) is None
    bootstrap.handle_node_info(3, blank(13))
    assert bootstrap.find_formation(77) == FORMED


def test_other_nodes_adopt_the_decision() -> None:
    bootstrap = Bootstrap(2, 12, 16, WANTED)
    bootstrap.handle_node_info(1, blank(11))
    bootstrap.handle_node_info(3, blank(13))
    assert bootstrap.find_formation(78) is None
    bootstrap.handle_node_info(1, formed(11))
    assert bootstrap.find_formation(78) == FORMED


def test_a_node_with_a_lost_disk_adopts_the_old_formation() -> None:
    bootstrap = Bootstrap(1, 99, 16, WANTED)
    bootstrap.handle_node_info(2, formed(12))
    bootstrap.handle_node_info(3, blank(13))
    assert bootstrap.find_formation(78) == FORMED
    assert dict(FORMED.members)[1] != 99


def test_a_node_that_disconnects_before_the_decision_is_awaited_again() -> None:
    bootstrap = Bootstrap(1, 11, 16, WANTED)
    bootstrap.handle_node_info(2, blank(12))
    bootstrap.handle_disconnect(2)
    bootstrap.handle_node_info(3, blank(13))
    assert bootstrap.find_formation(77) is None
    bootstrap.handle_node_info(2, blank(22))
    assert bootstrap.find_formation(77) == Formation(77, ((1, 11), (2, 22), (3, 13)))


def test_a_node_with_a_seed_never_forms_a_cluster() -> None:
    bootstrap = Bootstrap(4, 14, 16, frozenset())
    bootstrap.handle_node_info(1, blank(11))
    assert bootstrap.find_formation(78) is None
    bootstrap.handle_node_info(1, formed(11))
    assert bootstrap.find_formation(78) == FORMED


@pytest.mark.parametrize("value", [None, 7, "x", [], {}, {"disk": "x"}, {"disk": 1, "members": [[1]]}, {"disk": None}])
def test_a_malformed_node_info_is_rejected(value: object) -> None:
    assert read_node_info(2, value) is None


def test_node_infos_survive_encoding_and_get_the_authenticated_node_id() -> None:
    sent = NodeInfo(12, 16, 77, FORMED.members, "h:1", nodes={1: "a:1"}, node=99)
    carried = msgspec.msgpack.decode(msgspec.msgpack.encode(msgspec.to_builtins(sent)))
    assert read_node_info(2, carried) == msgspec.structs.replace(sent, node=2)


# -- slot counts


def founder(disk: int, slots: int | None) -> NodeInfo:
    """An empty node with a configured slot count, or without one. The latter announces a number that doesn't count."""
    return NodeInfo(disk, slots or 7, join=True, adopts_slots=slots is None)


@pytest.mark.parametrize("configured", list(itertools.product([None, 1, 64], repeat=3)), ids=str)
def test_founders_take_the_slot_count_that_any_of_them_specifies_and_wait_if_they_disagree(
    configured: tuple[int | None, ...],
) -> None:
    bootstrap = Bootstrap(1, 11, configured[0], WANTED)
    bootstrap.handle_node_info(2, founder(12, configured[1]))
    bootstrap.handle_node_info(3, founder(13, configured[2]))
    specified = {node: slots for node, slots in enumerate(configured, 1) if slots}
    if len(set(specified.values())) > 1:
        assert (bootstrap.find_formation(77), bootstrap.slot_conflict) == (None, specified)
    else:
        assert (bootstrap.find_formation(77), bootstrap.slot_count) == (FORMED, max(specified.values(), default=1))


def test_a_founders_slot_count_is_forgotten_when_it_restarts_without_one() -> None:
    bootstrap = Bootstrap(1, 11, None, WANTED)
    bootstrap.handle_node_info(2, founder(12, 4))
    bootstrap.handle_node_info(3, founder(13, 64))
    bootstrap.handle_disconnect(2)
    assert (bootstrap.slot_conflict, bootstrap.slot_count) == ({}, 64)
    bootstrap.handle_node_info(3, founder(13, None))
    assert bootstrap.slot_count == 1


@pytest.mark.parametrize("expected_nodes", [WANTED, frozenset()], ids=["initNodes", "seed"])
def test_an_empty_node_adopts_the_slot_count_of_its_cluster(expected_nodes: frozenset[int]) -> None:
    bootstrap = Bootstrap(1, 99, None, expected_nodes)
    bootstrap.handle_node_info(3, founder(13, 4))
    bootstrap.handle_node_info(2, formed(12))
    assert (bootstrap.find_formation(78), bootstrap.slot_count) == (FORMED, 16)


def test_a_configured_slot_count_that_differs_from_the_clusters_is_refused_with_advice() -> None:
    bootstrap = Bootstrap(4, 14, 16, frozenset())
    bootstrap.handle_node_info(1, NodeInfo(11, 64, 77, FORMED.members))
    with pytest.raises(DataError, match=r"node 1 has 64 slots.*specifies 16.*remove the settings wukong.slotCount"):
        bootstrap.find_formation(1)
    bootstrap.handle_node_info(1, formed(11))
    assert bootstrap.find_formation(1) == FORMED


# -- trusted nodes


FOREIGN = Formation(666, ((7, 70), (8, 80)))
DIALER = msgspec.structs.replace(formed(70, FOREIGN), nodes={1: "h:1", 7: "h:7"})


def test_an_unconfigured_node_that_does_not_know_this_id_is_ignored() -> None:
    bootstrap = Bootstrap(1, 11, 16, WANTED)
    bootstrap.handle_node_info(7, formed(70, FOREIGN), named=False)
    bootstrap.handle_node_info(8, blank(80), named=False)
    assert bootstrap.find_formation(78) is None
    assert bootstrap.missing_nodes == [2, 3]


def test_nothing_is_founded_while_any_founder_listens() -> None:
    bootstrap = Bootstrap(1, 11, 16, WANTED)
    bootstrap.handle_node_info(2, blank(12))
    bootstrap.handle_node_info(3, NodeInfo(13, 16, join=True, is_listening=True))
    assert bootstrap.find_formation(77) is None
    bootstrap.handle_node_info(3, blank(13))
    assert bootstrap.find_formation(77, has_listened=False) is None
    assert bootstrap.find_formation(77) == FORMED


def test_a_single_node_joins_a_cluster_that_dials_it_when_it_has_listened() -> None:
    bootstrap = Bootstrap(1, 11, None, frozenset([1]))
    bootstrap.handle_node_info(7, DIALER, named=False)
    assert bootstrap.find_formation(78, has_listened=False) is None
    assert (bootstrap.find_formation(78), bootstrap.slot_count) == (FOREIGN, 16)


@pytest.mark.parametrize("has_listened", [False, True])
def test_the_cluster_of_a_configured_node_takes_precedence_over_a_dialing_one(has_listened: bool) -> None:
    bootstrap = Bootstrap(1, 99, 16, WANTED)
    bootstrap.handle_node_info(7, DIALER, named=False)
    bootstrap.handle_node_info(2, formed(12))
    assert bootstrap.find_formation(78, has_listened=has_listened) == FORMED


def test_a_node_whose_id_was_removed_neither_founds_nor_joins_until_it_is_added() -> None:
    bootstrap = Bootstrap(1, 11, 16, frozenset([1]))
    former = msgspec.structs.replace(formed(70, FOREIGN), removed={1: (10, 5)}, node=7)
    bootstrap.handle_node_info(7, former, named=False)
    assert (bootstrap.find_formation(78), bootstrap.former_peer) == (None, former)
    bootstrap.handle_node_info(7, DIALER, named=False)
    assert (bootstrap.find_formation(78), bootstrap.former_peer) == (FOREIGN, None)


def test_a_formation_with_this_nodes_disk_is_accepted_from_any_node() -> None:
    bootstrap = Bootstrap(1, 11, 16, WANTED)
    bootstrap.handle_node_info(7, formed(70), named=False)
    assert bootstrap.find_formation(78) == FORMED


@pytest.mark.parametrize("slots", [None, 16])
def test_the_slot_count_of_an_unconfigured_node_is_ignored(slots: int | None) -> None:
    bootstrap = Bootstrap(1, 11, slots, WANTED)
    bootstrap.handle_node_info(7, NodeInfo(70, 64, 666, FOREIGN.members), named=False)
    bootstrap.handle_node_info(8, NodeInfo(80, 64), named=False)
    assert (bootstrap.find_formation(77), bootstrap.slot_conflict, bootstrap.slot_count) == (None, {}, slots or 1)


@pytest.mark.parametrize(
    "field",
    [
        {"disk": 1 << 63},
        {"cluster": -1},
        {"slots": 0},
        {"slots": 1_025},
        {"addr": "nowhere"},
        {"addr": "h:0"},
        {"addr": "h" * 300 + ":1"},
        {"api_url": "u" * 1_025},
        {"version": "v" * 300},
        {"nodes": {0: "h:1"}},
        {"nodes": {1_024: "h:1"}},
        {"nodes": dict.fromkeys(range(1, 200), "h:1")},
        {"members": [[0, 1]]},
        {"members": [[1, 1]] * 65},
        {"init_nodes": [1] * 65},
        {"refusals": dict.fromkeys(range(65), "full")},
        {"refusals": {1: "r" * 65}},
    ],
)
def test_a_node_info_over_a_limit_is_rejected(field: dict[str, object]) -> None:
    assert read_node_info(2, {"disk": 12}) is not None
    assert read_node_info(2, {"disk": 12, **field}) is None


def test_invalid_addresses_of_other_nodes_are_left_out() -> None:
    info = read_node_info(2, {"disk": 12, "nodes": {1: "h:1", 3: "h:²", 4: ""}})
    assert info is not None
    assert info.nodes == {1: "h:1"}


def test_the_node_info_of_a_full_table_is_within_all_limits() -> None:
    ids = range(1, MAX_NODES + 1)
    disk = 1 << 62
    addresses = dict.fromkeys(ids, "h" * 249 + ":11110")
    sent = NodeInfo(disk, 1_024, disk, tuple((node, disk) for node in ids), addresses[1], "u" * 1_024, nodes=addresses)
    refusals = {disk - number: max(Refusal, key=len).value for number in range(MAX_OUTSIDERS)}
    removed = dict.fromkeys(ids, (disk, disk))
    carried = msgspec.to_builtins(msgspec.structs.replace(sent, removed=removed, init_nodes=(*ids,), refusals=refusals))
    assert read_node_info(1, carried) is not None
    assert len(msgspec.msgpack.encode(carried)) < LinkOptions().node_info_limit_bytes - 100
