"""A wall clock that differs from the others is corrected."""

import pytest

from wukong.cluster.cluster_clock import ClusterClock

DAY_MS = 86_400_000


class Wall:
    def __init__(self) -> None:
        self.ms = 10 * DAY_MS
        self.monotonic_s = 1.0

    def now_ms(self) -> int:
        return self.ms

    def monotonic(self) -> float:
        return self.monotonic_s


@pytest.mark.parametrize(
    ("others", "ahead"),
    [
        ([], 0),
        ([-DAY_MS], 0),
        ([-DAY_MS, -DAY_MS], DAY_MS),
        ([-DAY_MS, 0], 0),
        ([DAY_MS], 0),
        ([DAY_MS, DAY_MS], -DAY_MS),
        ([9_000, DAY_MS], 0),
        ([11_000, 12_000], -11_000),
        ([DAY_MS, DAY_MS, 0, 0], 0),
        ([-9_000, -9_000], 0),
        ([-11_000, -12_000], 11_000),
        ([-DAY_MS, -DAY_MS, 0, 0], 0),
        ([-DAY_MS, -DAY_MS, -DAY_MS, 0], DAY_MS),
    ],
)
def test_only_a_clock_that_differs_from_a_majority_is_corrected(others: list[int], ahead: int) -> None:
    wall = Wall()
    clocks = ClusterClock(wall)
    for node, difference in enumerate(others, 2):
        clocks.record_peer_time(node, wall.ms + difference, difference)
    assert clocks.offset_ms == ahead
    assert clocks.now_ms() == wall.ms - ahead


@pytest.mark.parametrize(
    ("others", "ahead"), [([], 0), ([-DAY_MS], DAY_MS), ([DAY_MS], -DAY_MS), ([-DAY_MS, 0], 0), ([9_000, 0], 0)]
)
def test_two_clocks_that_differ_are_reported_by_both_nodes(others: list[int], ahead: int) -> None:
    wall = Wall()
    clocks = ClusterClock(wall)
    for node, difference in enumerate(others, 2):
        clocks.record_peer_time(node, wall.ms + difference, difference)
    assert clocks.difference_ms == ahead


def test_a_corrected_clock_is_used_again() -> None:
    wall = Wall()
    clocks = ClusterClock(wall)
    right = wall.ms - DAY_MS
    clocks.record_peer_time(2, right, right - wall.ms)
    clocks.record_peer_time(3, right, right - wall.ms)
    assert clocks.now_ms() == right
    wall.ms = right + 1_000
    clocks.record_peer_time(2, right + 1_000, 0)
    clocks.record_peer_time(3, right + 1_000, 0)
    assert (clocks.offset_ms, clocks.now_ms()) == (0, wall.ms)


@pytest.mark.parametrize("ahead_ms", [DAY_MS, -DAY_MS])
def test_nodes_that_exchange_reports_follow_jumps_of_a_clock_but_no_delay(ahead_ms: int) -> None:
    walls = Wall(), Wall()
    first, second = map(ClusterClock, walls)
    for expected_ms in (0, ahead_ms, 0):
        walls[0].ms = walls[1].ms + expected_ms
        for delay_ms in (0, 0, 15_000, 15_000):
            first.record_peer_time(2, walls[1].ms - delay_ms, second.measured_ahead_ms(1))
            second.record_peer_time(1, walls[0].ms, first.measured_ahead_ms(2))
        assert first.difference_ms == -second.difference_ms == expected_ms


@pytest.mark.parametrize("jump_ms", [DAY_MS, -DAY_MS])
def test_a_jump_is_corrected_before_the_next_reports_and_accepted_if_they_confirm_it(jump_ms: int) -> None:
    wall = Wall()
    clocks, single, right_ms = ClusterClock(wall), ClusterClock(wall), wall.ms + 60_000
    for node in (2, 3):
        clocks.record_peer_time(node, wall.ms, 0)
    wall.monotonic_s += 60
    for error_ms in (0, jump_ms, 0, jump_ms):
        wall.ms = right_ms + error_ms
        assert (clocks.now_ms(), single.now_ms()) == (right_ms, wall.ms)
    clocks.record_peer_time(2, wall.ms, 0)
    assert clocks.now_ms() == wall.ms


def test_removed_nodes_do_not_count() -> None:
    wall = Wall()
    clocks = ClusterClock(wall)
    for node in (2, 3):
        clocks.record_peer_time(node, wall.ms - DAY_MS, -DAY_MS)
    clocks.remove_peer(3)
    assert clocks.offset_ms == 0
