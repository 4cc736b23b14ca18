import pytest
from msgspec.structs import replace

from tests.cli.cluster.fake_clusters import cluster_status, healthy_cluster, node_status, slot_status
from wukong.api.monitoring.problem import warning
from wukong.api.monitoring.status import ClusterStatus
from wukong.cli.cluster.conditions import ALL_SLOTS, Condition, has_joined, has_left, has_replaced, leads_slots

OLD = (1001, 1002, 1003)
ALL = (*OLD, 1004)
REPLACED = (1001, 1002, 1004)


def status_with(
    *slots: tuple[int, ...], nodes: tuple[int, ...] = ALL, learner: int = 0, **facts: object
) -> ClusterStatus:
    """Return a cluster status. `slots`: voters of each slot; `learner`: a learner of the last one."""
    last = len(slots) - 1
    made = [slot_status(at, 1001, voters, (learner,) * (at == last and learner > 0)) for at, voters in enumerate(slots)]
    return cluster_status(*(node_status(each, **(facts if each == nodes[-1] else {})) for each in nodes), slots=made)


STANDBY = status_with(OLD, learner=1004, state="learner", standby=True)
REJECTED = replace(warning("node 1004", "it is too old", "upgrade it"), name="rejected")

CASES: list[tuple[Condition, ClusterStatus, tuple[int, int], str]] = [
    (
        has_joined(1004),
        status_with(ALL, OLD, learner=1004, lag_entries=6),
        (1, 2),
        "node 1004 votes in 1 of 2 slots, is a learner in 1, 6 entries behind",
    ),
    (has_joined(1004), status_with(ALL, ALL), (2, 2), "node 1004 votes in 2 of 2 slots"),
    (has_joined(1004), healthy_cluster(), (0, 4), "start it with the other nodes in its cluster.initNodes"),
    (has_joined(1004), STANDBY, (1, 1), "node 1004 is a standby"),
    (has_joined(1004), replace(status_with(ALL), new_disks=[1004]), (0, 1), "has a new disk"),
    (has_joined(1004), status_with(ALL, state="joining"), (0, 1), "node 1004 is a voter"),
    (has_joined(1004), replace(status_with(ALL, connected=False), troubles=[REJECTED]), (0, 1), "too old; upgrade it"),
    (has_joined(1004), replace(status_with(ALL), troubles=[REJECTED]), (1, 1), "node 1004 is a voter"),
    (has_left(1003), status_with(OLD, (1001, 1002)), (1, 2), "node 1003 has left 1 of 2 slots"),
    (has_left(1003), status_with((1001, 1002), learner=1003), (0, 1), "is still a member"),
    (has_left(1003), status_with((1001, 1002), state="leaving"), (1, 1), "has left"),
    (has_left(1004), status_with(OLD, state="leaving"), (0, 1), "has left"),
    (has_left(1003), status_with(OLD, state="joining", connected=False), (0, 1), "until node 1004 has joined or is"),
    (has_left(1001), replace(status_with(OLD), removed="today"), (1, 1), "node 1001 was removed"),
    (has_left(1003), replace(status_with(OLD), removed="today"), (0, 1), "is still a member"),
    (has_replaced(1001, 1004), replace(status_with(OLD), removed="today"), (1, 1), "node 1001 was removed"),
    (has_replaced(1003, 1004), STANDBY, (0, 2), "node 1004 is a learner"),
    (has_replaced(1003, 1004), status_with(ALL), (1, 2), "node 1003 is still a member"),
    (has_replaced(1003, 1004), status_with((1001, 1002), nodes=OLD), (1, 2), "node 1004 has not joined"),
    (has_replaced(1003, 1004), status_with(REPLACED), (2, 2), "has left"),
    (leads_slots(1002, 0), healthy_cluster(), (0, 1), "slot 0: node 1001 leads"),
    (leads_slots(1002, 1), healthy_cluster(), (1, 1), "slot 1: node 1002 leads"),
    (leads_slots(1002, ALL_SLOTS), healthy_cluster(1), (0, 1), "node 1001 leads"),
    *(
        (goal, cluster_status(slots=[]), (0, 1), "")
        for goal in (has_joined(1), has_left(1), leads_slots(1, 0), leads_slots(1, ALL_SLOTS))
    ),
]


@pytest.mark.parametrize(("goal", "status", "steps", "words"), CASES)
def test_conditions(goal: Condition, status: ClusterStatus, steps: tuple[int, int], words: str) -> None:
    standing = goal(status)
    assert (standing.done, standing.total) == steps
    assert words in standing.text
    assert standing.is_done == (steps[0] == steps[1])


def test_slots_led_earlier_still_count() -> None:
    goal = leads_slots(1002, ALL_SLOTS)
    nodes = [node_status(each) for each in OLD]
    assert not goal(cluster_status(*nodes, slots=[slot_status(0, 1002, OLD), slot_status(1, 1001, OLD)])).is_done
    assert goal(cluster_status(*nodes, slots=[slot_status(0, 1003, OLD), slot_status(1, 1002, OLD)])).is_done
