"""Leader failure, partitions, leases and leadership transfer."""

import math

import msgspec
import pytest

from tests.raft.manual_cluster import CONFIG, ManualCluster, led_by_one, trimmed_without_three
from wukong.cluster.links.options import LinkOptions
from wukong.errors import NotLeader
from wukong.raft.log import Change

HASTE_SECONDS = 0.25 * CONFIG.election_min_ms / 1000


def run(cluster: ManualCluster, seconds: float, *nodes: int) -> None:
    """Run these nodes for some time, with elections enabled."""
    for _ in range(round(seconds / 0.01)):
        cluster.wait(0.01)
        cluster.tick(*nodes)
        cluster.deliver_all()


# -- leader failure


def test_broken_links_to_a_killed_leader_shorten_the_election_timeout() -> None:
    cluster = led_by_one()
    for node in (2, 3):
        cluster[node].raw._core._SyncObj__raftElectionDeadline = cluster.now + CONFIG.election_max_ms / 1000
    cluster.crash(1)
    run(cluster, HASTE_SECONDS + 0.02, 2)  # node 3 only responds
    assert cluster[2].raw.is_leader
    assert cluster[3].raw.leader == 2


@pytest.mark.slow
def test_links_that_time_out_do_not_shorten_a_long_election_timeout() -> None:
    cluster = led_by_one(config=msgspec.structs.replace(CONFIG, election_min_ms=10_000, election_max_ms=20_000))
    cluster.wait(0.2)
    cluster.tick()
    cluster.deliver_all()
    cluster.isolate(1)
    silence_s = LinkOptions().silence_ms / 1000
    run(cluster, silence_s, 2, 3)
    for node in (2, 3):
        cluster[node].raw.disconnected(1)
    run(cluster, 9.9 - silence_s, 2, 3)
    assert cluster[2].raw.leader == cluster[3].raw.leader == 1
    run(cluster, 10.2, 2, 3)
    assert cluster[2].raw.is_leader or cluster[3].raw.is_leader


def test_followers_with_the_same_deadline_elect_a_leader_at_once() -> None:
    cluster = led_by_one()
    cluster.crash(1)
    for node in (2, 3):
        cluster[node].raw._core._SyncObj__raftElectionDeadline = cluster.now
    run(cluster, 0.05)
    assert cluster[3].raw.is_leader
    assert [replica.raw.term for replica in cluster.nodes.values()] == [2, 2]


def test_a_leader_that_one_follower_cannot_reach_stays_leader() -> None:
    cluster = led_by_one()
    cluster.cut |= {(1, 3), (3, 1)}
    for a, b in ((1, 3), (3, 1)):
        cluster[a].raw.disconnected(b)
    cluster.sent.clear()
    run(cluster, 3.0)
    assert any(m["type"] == "pre_vote" for source, _, m in cluster.sent if source == 3)
    assert cluster[1].raw.is_leader
    assert [replica.raw.term for replica in cluster.nodes.values()] == [1, 1, 1]


def test_a_follower_with_a_slow_disk_keeps_its_leader_from_stepping_down() -> None:
    """The majority depends on this follower, as in a cluster of three with one node down."""
    cluster = led_by_one(2)
    cluster[2].auto_sync = False
    cluster.propose(1, b"a")
    run(cluster, 3.0)
    assert cluster[1].raw.is_leader
    assert [replica.raw.term for replica in cluster.nodes.values()] == [1, 1]
    assert cluster[1].values == [], "one of two has it"
    cluster[2].auto_sync = True
    cluster[2].sync()
    run(cluster, 0.3)
    assert cluster[1].values == cluster[2].values == [b"a"]


def test_a_follower_with_a_stalled_disk_stops_responding() -> None:
    cluster = led_by_one(2)
    cluster[2].auto_sync = False
    cluster[2].raw.set_disk_stalled(True)
    cluster.propose(1, b"a")
    run(cluster, 2.0)
    assert not cluster[1].raw.is_leader


def test_a_broken_link_to_a_follower_changes_nothing_for_the_lease() -> None:
    cluster = led_by_one()
    cluster[2].raw.disconnected(3)
    assert cluster[2].raw._filter._leader_is_alive()
    cluster[2].raw.disconnected(1)
    assert not cluster[2].raw._filter._leader_is_alive()


def test_the_next_heartbeat_renews_the_lease() -> None:
    cluster = led_by_one()
    cluster.reconnect(1, 2)
    assert not cluster[2].raw._filter._leader_is_alive()
    cluster.settle(1)
    assert cluster[2].raw._filter._leader_is_alive()


def test_reads_forwarded_to_a_lost_leader_fail_at_once_and_new_ones_are_not_sent() -> None:
    cluster = led_by_one()
    answers = cluster[2].read()
    assert answers == []
    cluster[2].raw.disconnected(1)
    assert answers == [None]
    cluster.sent.clear()
    cluster[2].raw.read_index(answers.append)
    cluster[2].pump()
    assert answers == [None, None]
    assert not [m for _, _, m in cluster.sent if m["type"] == "read"]


# -- last contact


def test_a_follower_records_the_last_contact_with_its_leader() -> None:
    cluster = led_by_one()
    assert cluster[2].raw.last_contact_at() == cluster.now
    before = cluster.now
    cluster.isolate(2)
    cluster.wait(0.3)
    cluster.tick()
    cluster.deliver_all()
    assert cluster[2].raw.last_contact_at() == before
    assert ManualCluster()[2].raw.last_contact_at() == -math.inf


def test_a_leader_records_the_last_contact_with_a_majority() -> None:
    cluster = led_by_one(5)
    start = cluster.now
    cluster.isolate(2)
    cluster.isolate(3)
    cluster.settle(2)
    assert cluster[1].raw.last_contact_at() == cluster.now > start
    last_contact = cluster.now
    cluster.isolate(4)
    cluster.settle(2)
    assert cluster[1].raw.last_contact_at() == last_contact


def test_a_lone_voter_always_has_contact_with_a_majority() -> None:
    cluster = ManualCluster(1)
    cluster.tick(1)
    assert cluster[1].raw.last_contact_at() == math.inf


# -- leadership transfer


def test_a_transfer_to_an_up_to_date_voter_completes_at_once() -> None:
    cluster = led_by_one()
    cluster.propose(1, b"a")
    cluster.settle()
    assert cluster[1].raw.transfer(3)
    cluster[1].pump()
    cluster.deliver_all()
    cluster.tick(3)
    cluster.deliver_all()
    cluster.tick()
    assert cluster[3].raw.is_leader
    assert not cluster[1].raw.is_transferring


def test_a_transfer_to_a_voter_that_is_behind_waits_for_it_and_loses_nothing() -> None:
    cluster = led_by_one()
    cluster.propose(1, b"a", b"b")  # in flight
    assert cluster[1].raw.transfer(2)
    cluster[1].pump()
    assert not [m for _, _, m in cluster.sent if m["type"] == "timeout_now"]
    assert cluster[1].raw.is_transferring
    with pytest.raises(NotLeader) as caught:
        cluster[1].raw.propose(b"c")
    assert caught.value.leader == 2
    cluster.deliver_all()
    cluster.tick(1)
    cluster.deliver_all()
    cluster.tick(2)
    cluster.deliver_all()
    cluster.settle()
    assert cluster[2].raw.is_leader
    cluster.propose(2, b"c")
    cluster.settle()
    assert all(replica.values == [b"a", b"b", b"c"] for replica in cluster.nodes.values())


def test_a_failed_transfer_times_out_and_the_leader_resumes() -> None:
    cluster = led_by_one()
    cluster.cut.add((1, 2))
    assert cluster[1].raw.transfer(2)
    cluster[1].pump()
    assert cluster[1].raw.is_transferring
    cluster.wait(CONFIG.election_max_ms / 1000)
    cluster.disable_elections()
    cluster.tick(1)
    cluster.deliver_all()
    assert cluster[1].raw.is_leader
    assert not cluster[1].raw.is_transferring
    cluster.propose(1, b"a")
    cluster.settle()
    assert cluster[3].values == [b"a"]


def test_a_transfer_ends_when_the_link_to_the_target_breaks() -> None:
    cluster = led_by_one()
    assert cluster[1].raw.transfer(2)
    cluster[1].raw.disconnected(2)
    cluster.tick(1)
    assert not cluster[1].raw.is_transferring


def test_an_entry_is_applied_once_when_the_old_leader_dies_during_a_transfer() -> None:
    cluster = led_by_one()
    cluster.propose(1, b"a")
    assert cluster[1].raw.transfer(2)
    cluster[1].pump()
    cluster.deliver(1, 2)
    cluster.deliver(2, 1)
    cluster.tick(1)
    cluster.deliver(1, 2)
    replica = cluster.crash(1)
    cluster.tick(2)
    cluster.deliver_all()
    assert cluster[2].raw.is_leader
    cluster.restart(replica)
    cluster.settle()
    assert all(other.values == [b"a"] for other in cluster.nodes.values())


@pytest.mark.parametrize("target", [1, 4, 7], ids=["itself", "a learner", "a stranger"])
def test_only_another_voter_can_take_over(target: int) -> None:
    cluster = led_by_one()
    cluster.join(4)
    cluster.change(1, "learn", 4)
    assert not cluster[1].raw.transfer(target)
    assert not cluster[2].raw.transfer(1)


def test_a_voter_that_is_disconnected_or_needs_a_snapshot_cannot_take_over() -> None:
    cluster = trimmed_without_three()
    cluster.heal()
    cluster.settle(1)
    assert not cluster[1].raw.transfer(3)
    cluster[1].raw.disconnected(2)
    assert not cluster[1].raw.transfer(2)


def test_members_do_not_change_during_a_transfer() -> None:
    cluster = led_by_one()
    assert cluster[1].raw.transfer(2)
    assert not cluster[1].raw.transfer(3)
    assert not cluster[1].raw.change_members(Change("rem", 3))
