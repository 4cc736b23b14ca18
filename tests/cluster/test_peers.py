"""Reachability of other nodes, where each direction can fail alone."""

import math

import pytest

from tests.cluster.control_fakes import node_info
from tests.support.clock import FakeClock
from wukong.cluster.peers import REACHABLE_SILENCE_S, Peers


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


@pytest.fixture
def peers(clock: FakeClock) -> Peers:
    return Peers(1, clock)


def test_a_node_is_reachable_with_an_open_link_and_recent_messages(peers: Peers, clock: FakeClock) -> None:
    peers.record_contact(2)
    assert not peers.is_reachable(2), "there is no link from this node"
    peers.connected(2)
    assert peers.reachable() == {1, 2}
    clock.advance(REACHABLE_SILENCE_S + 0.1)
    assert peers.reachable() == {1}
    peers.record_contact(2)
    peers.disconnected(2)
    assert peers.reachable() == {1}


def test_silence_starts_when_either_direction_fails(peers: Peers, clock: FakeClock) -> None:
    assert peers.silent_s(2) == math.inf
    peers.connected(2)
    clock.advance(2)
    assert peers.silent_s(2) == 2, "its info arrives in a moment"
    peers.record_contact(2)
    assert peers.silent_s(2) == 0
    peers.disconnected(2)
    clock.advance(3)
    peers.record_contact(2)
    assert peers.silent_s(2) == 3
    peers.connected(2)
    assert peers.silent_s(2) == 0


def test_a_node_that_sent_until_its_links_closed_has_exited(peers: Peers, clock: FakeClock) -> None:
    assert not peers.has_exited(2)
    for node in (2, 3):
        peers.connected(node)
        peers.record_contact(node)
    clock.advance(0.8)
    peers.disconnected(2)
    clock.advance(3.2)
    peers.disconnected(3)
    clock.advance(100)
    assert (peers.has_exited(1), peers.has_exited(2), peers.has_exited(3)) == (False, True, False)
    peers.record_contact(2)
    assert not peers.has_exited(2), "it sends, though this node has no link to it yet"
    peers.connected(2)
    assert not peers.has_exited(2)


def test_a_node_that_only_sends_its_info_is_silent(peers: Peers, clock: FakeClock) -> None:
    for _ in range(20):
        clock.advance(1)
        peers.update_info(4, node_info(4))
    assert peers.silent_s(4) == 20
    assert peers.since_contact_s(4) == 0


def test_a_broken_direction_differs_from_a_silent_node(peers: Peers, clock: FakeClock) -> None:
    for node in (2, 3, 4):
        peers.update_info(node, node_info(node))
    for node in (3, 4):
        peers.connected(node)
    for _ in range(8):
        clock.advance(1)
        for node in (2, 4):
            peers.record_contact(node)
    nodes = range(1, 6)
    assert [node for node in nodes if peers.is_only_heard(node)] == [2]
    assert [node for node in nodes if peers.is_only_linked(node)] == [3]
    peers.connected(2)
    peers.disconnected(3)
    assert not any(peers.is_only_heard(node) or peers.is_only_linked(node) for node in nodes)


def test_contact_counts_without_a_link_in_the_other_direction(peers: Peers, clock: FakeClock) -> None:
    assert peers.since_contact_s(2) == math.inf
    peers.update_info(2, node_info(2))
    clock.advance(4)
    assert peers.since_contact_s(2) == 4


def test_a_disk_is_silent_since_its_last_contact_or_the_start(peers: Peers, clock: FakeClock) -> None:
    clock.advance(5)
    assert peers.disk_silent_s(2, 20) == 5
    peers.update_info(2, node_info(2))
    clock.advance(1)
    peers.update_info(2, node_info(2, disk=21))
    clock.advance(1)
    peers.record_contact(2)
    assert peers.disk_silent_s(2, 20) == 2
    assert peers.disk_silent_s(2, 21) == 0
