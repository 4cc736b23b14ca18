"""Which nodes may take over the slots of node 1."""

from typing import Any

import pytest

from wukong.cluster.leader_ranking import BEST, WORST, Fitness, LeaderRanking

Faults = dict[int, dict[str, Any] | None]
"""How the report of each node differs from a faultless one. None: the node sends no report."""

DAMAGED = {"is_intact": False}
NOT_SERVING = {"is_serving": False}
NO_WEBHOOK = {"webhooks": {"main": False}}
NO_ADDRESS = {"webhooks": {}, "lacks_webhook": True}


def reaches(*nodes: int) -> dict[str, Any]:
    return {"reaches": nodes}


CUT_1_2: Faults = {1: reaches(1, 3), 2: None}
CUT_2_3: Faults = {2: reaches(1, 2), 3: reaches(1, 3)}


class View:
    """The ranking of node 1 in a cluster that has run without faults for a while."""

    def __init__(self, size: int = 3) -> None:
        self.ranking, self.voters, self.now = LeaderRanking(1), set(range(1, size + 1)), 0
        self.run({}, 20)

    def run(self, faults: Faults, seconds: int) -> set[int]:
        """Report once per second, and return the nodes that may take over afterwards."""
        faultless = {"reaches": tuple(self.voters), "is_intact": True, "is_serving": True, "webhooks": {"main": True}}
        faults = {node: {} for node in self.voters} | faults
        reports = {node: Fitness(**faultless | fields) for node, fields in faults.items() if fields is not None}
        own = reports.pop(1)
        for _ in range(seconds):
            self.now += 1
            for node, report in reports.items():
                self.ranking.record_peer(node, report, self.now)
            self.ranking.update(own, self.voters, self.now)
        return {node for node in faults if node != 1 and self.ranking.may_take_over(node, 10)}

    @property
    def is_outranked(self) -> bool:
        return max(map(self.ranking.rank, self.voters)) > self.ranking.rank(1)


# The faults, the nodes that may get slots, and whether node 1 should give away all of its slots.
CASES: dict[str, tuple[Faults, set[int], bool]] = {
    "no fault": ({}, {2, 3}, False),
    "own link is cut": (CUT_1_2, {3}, True),
    "own link is cut one way": ({1: reaches(1, 3), 2: reaches(2, 3)}, {3}, True),
    "link of the others is cut": (CUT_2_3, set(), False),
    "dead voter": (CUT_1_2 | {3: reaches(1, 3)}, {3}, False),
    "voter that is only heard": ({1: reaches(1, 3), 2: reaches(2), 3: reaches(1, 3)}, {3}, False),
    "expired report": ({2: None}, {3}, False),
    "only a peer reaches a learner": ({2: reaches(1, 2, 3, 4)}, {2, 3}, False),
    "damaged": ({1: DAMAGED, 2: DAMAGED}, {3}, True),
    "all are damaged": (dict.fromkeys((1, 2, 3), DAMAGED), set(), False),
    "not serving": ({1: NOT_SERVING, 2: DAMAGED, 3: NO_WEBHOOK}, {3}, True),
    "no webhook": ({1: NO_WEBHOOK, 2: NO_WEBHOOK}, {3}, True),
    "no webhook address": ({1: NO_ADDRESS, 2: NO_ADDRESS}, {3}, True),
    "peer has no webhook address": ({2: NO_ADDRESS}, {3}, False),
    "no node has a webhook address": (dict.fromkeys((1, 2, 3), NO_ADDRESS), {2, 3}, False),
    "webhook is down for all": (dict.fromkeys((1, 2, 3), NO_WEBHOOK), {2, 3}, False),
    "peer has not checked the webhook": ({1: NO_WEBHOOK, 2: NO_WEBHOOK, 3: {"webhooks": {}}}, {2, 3}, False),
    "second webhook is down for all": (
        {node: {"webhooks": {"main": node == 3, "agent": False}} for node in (1, 2, 3)},
        {3},
        True,
    ),
    "links outrank own disk": (CUT_2_3 | {1: DAMAGED}, set(), False),
    "links outrank own webhook": (CUT_2_3 | {1: NO_WEBHOOK}, set(), False),
    "links outrank own lag": (CUT_2_3 | {1: NOT_SERVING}, set(), False),
    "links outrank all faults of a peer": (CUT_1_2 | {3: DAMAGED | NO_WEBHOOK}, {3}, True),
    "stopping peer with all links": (CUT_1_2 | {3: NOT_SERVING}, set(), True),
    "disk outranks own webhook": ({1: NO_WEBHOOK, 2: DAMAGED, 3: DAMAGED}, set(), False),
    "disk outranks the webhook of a peer": ({1: DAMAGED, 2: DAMAGED, 3: NO_WEBHOOK}, {3}, True),
}


@pytest.mark.parametrize("case", CASES)
def test_slots_go_only_to_nodes_that_rank_higher_or_have_no_fault(case: str) -> None:
    faults, successors, is_outranked = CASES[case]
    view = View()
    assert (view.run(faults, 60), view.is_outranked) == (successors, is_outranked)


@pytest.mark.parametrize(("faults", "delay_s"), [(CUT_1_2, 5), ({1: NO_WEBHOOK}, 25)])
def test_an_own_fault_counts_once_it_has_lasted_without_interruption(faults: Faults, delay_s: int) -> None:
    view = View()
    for _ in range(2):
        view.run({}, 1)
        view.run(faults, delay_s)
        assert not view.is_outranked
    view.run(faults, 1)
    assert view.is_outranked


@pytest.mark.parametrize("faults", [CUT_2_3, {2: NO_WEBHOOK, 3: DAMAGED}])
def test_the_fault_of_a_peer_counts_immediately_and_for_a_while_after_its_end(faults: Faults) -> None:
    view = View()
    assert view.run(faults, 1) == view.run(faults, 30) == view.run({}, 10) == set()
    assert view.run({}, 1) == {2, 3}


def test_a_webhook_outage_that_this_node_notices_first_and_leaves_last_does_not_lower_its_rank() -> None:
    view = View()
    for nodes, seconds in [((1,), 14), ((1, 2, 3), 100), ((1,), 14)]:
        view.run(dict.fromkeys(nodes, NO_WEBHOOK), seconds)
        assert view.ranking.rank(1) == BEST


def test_a_webhook_outage_returns_no_slots_to_a_node_that_had_lost_the_webhook_before() -> None:
    view = View()
    view.run({2: NO_WEBHOOK}, 30)
    assert view.run(dict.fromkeys((1, 2, 3), NO_WEBHOOK), 60) == {3}


def test_a_restart_that_a_peer_reports_late_does_not_delay_a_handover_to_that_peer() -> None:
    view = View()
    view.run({2: None, 3: reaches(1, 3)}, 2)
    assert 3 in view.run({1: DAMAGED}, 1)


def test_a_leaderless_moment_does_not_delay_the_handover_of_a_node_with_a_cut_link() -> None:
    view = View()
    view.run(CUT_1_2 | {3: NOT_SERVING}, 6)
    assert view.run(CUT_1_2, 1) == {3}


def test_slots_stay_if_every_node_has_a_cut_link() -> None:
    view = View(4)
    assert view.run({1: reaches(1, 3, 4) | NOT_SERVING, 2: None, 3: reaches(1, 2, 3), 4: reaches(1, 2, 4)}, 60) == set()
    assert view.ranking.rank(2) == WORST


@pytest.mark.parametrize(
    ("faults", "is_refused"),
    [
        (CUT_2_3, True),
        ({2: DAMAGED}, True),
        ({2: NO_WEBHOOK}, True),
        ({1: DAMAGED, 2: DAMAGED}, False),
        ({2: NOT_SERVING}, False),
        ({2: None}, False),
    ],
)
def test_an_operator_is_refused_only_for_a_known_and_lasting_fault(faults: Faults, is_refused: bool) -> None:
    view = View()
    view.run(faults, 60)
    assert view.ranking.would_hand_back(2, 1) is is_refused
