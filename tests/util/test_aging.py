"""No clock makes data older than it is by more than the time for which the clock was wrong."""

import random

import msgspec
import pytest

from tests.support.clock import FakeClock
from wukong.limits import DAY_MS, HOUR_MS, MINUTE_MS
from wukong.util.aging import Aging, AgingRecord

YEAR_MS = 365 * DAY_MS


class Node:
    def __init__(self, site_age_ms: int = YEAR_MS) -> None:
        self.clock = FakeClock()
        self.aging = Aging(self.clock, AgingRecord(self.clock.now_ms(), steady_ms=site_age_ms))

    def run(self, ms: int) -> None:
        self.clock.advance(ms / 1000)
        self.aging.observe()

    def jump(self, ms: int, *, restarts: bool = False) -> None:
        saved = msgspec.json.encode(self.aging.copy_record())
        self.clock.jump(ms)
        if restarts:
            self.aging = Aging(self.clock, msgspec.json.decode(saved, type=AgingRecord))
        self.aging.observe()


@pytest.mark.parametrize("seed", range(120))
def test_no_series_of_jumps_ages_anything_by_more_than_the_time_the_clock_was_wrong(seed: int) -> None:
    rng, node = random.Random(seed), Node()
    true_ms = wrong_ms = error_ms = 0
    written = [(node.clock.now_ms() - DAY_MS, -DAY_MS)]
    for _ in range(60):
        step_ms = rng.choice([-error_ms, rng.choice([-1, 1]) * rng.choice([10_000, 50 * MINUTE_MS, DAY_MS, YEAR_MS])])
        node.jump(step_ms, restarts=rng.random() < 0.5)
        error_ms += step_ms
        written.append((node.clock.now_ms(), true_ms))
        passed_ms = rng.choice([1_000, MINUTE_MS, HOUR_MS, DAY_MS])
        node.run(passed_ms)
        true_ms, wrong_ms = true_ms + passed_ms, wrong_ms + passed_ms * bool(error_ms)
        assert all(node.aging.age_ms(time_ms) <= true_ms - at_ms + wrong_ms for time_ms, at_ms in written)


def test_steps_below_the_tolerance_add_up() -> None:
    node = Node()
    time_ms = node.clock.now_ms()
    for _ in range(1_000):
        node.jump(1_000, restarts=True)
    assert node.aging.age_ms(time_ms) <= 2_000


def test_deletion_catches_up_with_a_downtime_and_reports_that_until_then() -> None:
    node = Node()
    time_ms = node.clock.now_ms()
    node.jump(2 * DAY_MS, restarts=True)
    assert node.aging.reported_lag_ms() == 2 * DAY_MS
    node.run(DAY_MS)
    assert node.aging.reported_lag_ms() == 0
    assert not node.aging.has_reached(time_ms, 3 * DAY_MS)
    assert node.aging.reported_lag_ms() == DAY_MS
    node.run(DAY_MS)
    assert (node.aging.age_ms(time_ms), node.aging.reported_lag_ms()) == (4 * DAY_MS, 0)


def test_a_second_restart_does_not_end_the_report_of_a_jump() -> None:
    node = Node()
    node.jump(2 * DAY_MS, restarts=True)
    node.jump(5_000, restarts=True)
    assert node.aging.reported_lag_ms() == 2 * DAY_MS + 5_000


def test_a_corrected_clock_delays_only_what_was_misdated_even_after_a_confirmation() -> None:
    node = Node()
    earlier_ms = node.clock.now_ms() - 10 * DAY_MS
    node.jump(-YEAR_MS)
    misdated_ms = node.clock.now_ms()
    node.run(MINUTE_MS)
    node.jump(YEAR_MS)
    node.aging.confirm()
    node.run(20 * DAY_MS)
    assert 20 * DAY_MS <= node.aging.age_ms(misdated_ms) <= 20 * DAY_MS + 2 * MINUTE_MS
    assert node.aging.age_ms(earlier_ms) == 30 * DAY_MS + MINUTE_MS


def test_a_site_that_began_with_a_clock_far_behind_keeps_its_first_messages_for_their_whole_time() -> None:
    node = Node(site_age_ms=0)
    misdated_ms = node.clock.now_ms()
    node.run(MINUTE_MS)
    node.jump(50 * YEAR_MS)
    node.run(20 * DAY_MS)
    assert node.aging.age_ms(misdated_ms) <= 20 * DAY_MS + 2 * MINUTE_MS


def test_erased_content_survives_a_jump_back_but_only_for_its_usual_time() -> None:
    node = Node()
    time_ms = node.clock.now_ms()
    node.jump(-YEAR_MS)
    assert not node.aging.has_outlived(time_ms, DAY_MS)
    node.run(DAY_MS)
    assert node.aging.has_outlived(time_ms, DAY_MS)


def test_a_new_node_deletes_nothing_that_the_others_doubt() -> None:
    old = Node()
    time_ms = old.clock.now_ms()
    old.jump(YEAR_MS)
    new = Aging(old.clock, AgingRecord(old.clock.now_ms(), is_provisional=True))
    assert not new.has_reached(time_ms, DAY_MS)
    new.adopt([old.aging.copy_record()])
    assert not new.has_reached(time_ms, DAY_MS) and new.has_reached(time_ms - DAY_MS, DAY_MS)
