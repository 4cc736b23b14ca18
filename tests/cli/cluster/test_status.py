import pytest

from tests.cli.cluster.fake_clusters import cluster_status, healthy_cluster, node_status, slot_status
from wukong.cli.cluster.status import describe_removal, describe_replacement, summary

ALL = (1, 2, 3)
LED = slot_status(0, 1, ALL)


def test_healthy_cluster_tolerates_a_failure() -> None:
    assert summary(healthy_cluster()).endswith("3 nodes, 3 voters, 4 slots; can tolerate 1 node failure.")


def test_a_removed_node_that_is_still_listed_is_not_counted() -> None:
    status = cluster_status(*map(node_status, ALL), node_status(4, state="unknown"), slots=[LED])
    assert "3 nodes, 3 vote" in summary(status)


@pytest.mark.parametrize(
    ("voters", "away", "losses"),
    [
        (0, 0, "cannot tolerate any node failures"),
        (2, 0, "cannot tolerate any node failures"),
        (3, 0, "can tolerate 1 node failure"),
        (3, 1, "cannot tolerate any more node failures"),
        (5, 0, "can tolerate 2 node failures"),
        (5, 1, "can tolerate 1 more node failure"),
    ],
)
def test_tolerated_failures(voters: int, away: int, losses: int) -> None:
    nodes = [node_status(number, connected=number > away) for number in range(1, voters + 1)]
    text = summary(cluster_status(*nodes, slots=[slot_status(0, voters, range(1, voters + 1))]))
    assert text.endswith(f"; {losses}.")


def test_the_summary_names_a_missing_majority() -> None:
    nodes = [node_status(number, connected=number == 1) for number in ALL]
    assert summary(cluster_status(*nodes, slots=[LED])).endswith("no majority is available.")


def test_only_voters_of_all_slots_count() -> None:
    status = cluster_status(*map(node_status, ALL), slots=[LED, slot_status(1, 1, (1, 2), (3,))])
    assert status.voters() == {1, 2}
    assert cluster_status(slots=[]).voters() == set()


def test_the_question_before_a_removal_counts_the_standby_that_takes_over() -> None:
    nodes = (
        node_status(1),
        node_status(2),
        node_status(3, connected=False),
        node_status(4, state="learner", standby=True),
    )
    status = cluster_status(*nodes, slots=[slot_status(0, 1, ALL, [4])])
    assert describe_removal(status, 3) == "3 voters will remain; the cluster can then tolerate 1 node failure."


def test_the_question_before_a_removal_names_the_node_that_a_mistyped_replacement_removes() -> None:
    nodes = node_status(1), node_status(2), node_status(3, state="leaving"), node_status(15, state="joining")
    question = describe_removal(cluster_status(*nodes, slots=[LED]), 15)
    assert question.startswith(
        "Node 3 is leaving too; to keep it, first run wukong cluster add 3 host3:11110. 2 voters will remain"
    )


def test_the_question_before_a_replacement_names_another_voter_that_is_down() -> None:
    status = cluster_status(node_status(1), node_status(2), node_status(3, connected=False), slots=[LED])
    assert describe_replacement(status, 3) == "Node 3 leaves the cluster."
    assert describe_replacement(status, 2) == "Node 2 leaves the cluster. Node 3 is down, and stays a member."
