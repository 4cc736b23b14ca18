"""TimerWheel with a simulated clock."""

import random

import pytest

from wukong.gateway.timer_wheel import TimerWheel


class Timer:
    """A timer with the deadline `due`. seen: the times at which it fired. again: its next deadline after that."""

    def __init__(self, due: float, again: float | None = None) -> None:
        self.wheel_bucket = 0
        self.due = due
        self.again = again
        self.seen: list[float] = []
        self.checks = 0

    def check_deadline(self, now: float) -> float | None:
        self.checks += 1
        if now < self.due:
            return self.due
        self.seen.append(now)
        again, self.again = self.again, None
        if again is not None:
            self.due = again
        return again


@pytest.fixture
def wheel() -> TimerWheel:
    return TimerWheel(tick_s=0.25, now=0.0)


def add_timers(wheel: TimerWheel, *deadlines: float) -> list[Timer]:
    timers = [Timer(due) for due in deadlines]
    for timer in timers:
        wheel.add(timer, timer.due)
    return timers


def run(wheel: TimerWheel, begin: float, end: float, step: float = 0.25) -> None:
    now = begin
    while now < end:
        now += step
        while wheel.advance(now, 10):
            pass


def test_every_entry_is_checked_at_most_two_ticks_late() -> None:
    wheel = TimerWheel(tick_s=0.25, now=1000.0)
    timers = add_timers(wheel, *(1000.0 + random.uniform(0, 400) for _ in range(500)))
    assert len(wheel) == 500
    assert set(wheel.entries()) == set(timers)
    run(wheel, 1000.0, 1401.0)
    assert len(wheel) == 0
    for timer in timers:
        assert len(timer.seen) == 1
        assert timer.due <= timer.seen[0] <= timer.due + 0.5


def test_a_deadline_extended_by_every_read_needs_few_checks(wheel: TimerWheel) -> None:
    [timer] = add_timers(wheel, 180.0)
    now = 0.0
    while now < 3600:
        now += 0.25
        timer.due = now + 180.0
        wheel.advance(now, 10)
    assert timer.checks < 40
    run(wheel, now, now + 181)
    assert len(timer.seen) == 1


def test_an_earlier_deadline_moves_an_entry(wheel: TimerWheel) -> None:
    [timer] = add_timers(wheel, 180.0)
    timer.due = 2.0
    wheel.move(timer, timer.due)
    assert len(wheel) == 1
    run(wheel, 0.0, 3.0)
    assert 2.0 <= timer.seen[0] <= 2.5


def test_removed_entries_are_not_checked(wheel: TimerWheel) -> None:
    timer, other = add_timers(wheel, 1.0, 1.0)
    wheel.remove(timer)
    wheel.remove(timer)
    assert len(wheel) == 1
    run(wheel, 0.0, 2.0)
    assert timer.checks == 0
    assert len(other.seen) == 1


def test_an_entry_may_return_its_next_deadline(wheel: TimerWheel) -> None:
    timer = Timer(1.0, again=3.0)
    wheel.add(timer, 1.0)
    run(wheel, 0.0, 4.0)
    assert [round(seen) for seen in timer.seen] == [1, 3]
    assert len(wheel) == 0


def test_many_due_entries_are_checked_in_portions(wheel: TimerWheel) -> None:
    timers = add_timers(wheel, *[1.0] * 25)
    calls = 1
    while wheel.advance(5.0, 10):
        calls += 1
    assert calls == 3
    assert all(len(timer.seen) == 1 for timer in timers)


def test_an_entry_removed_before_its_portion_is_not_checked(wheel: TimerWheel) -> None:
    timers = add_timers(wheel, *[1.0] * 5)
    assert wheel.advance(1.5, 2)
    for timer in timers:
        wheel.remove(timer)
    assert not wheel.advance(1.5, 10)
    assert sum(timer.checks for timer in timers) == 2
    assert len(wheel) == 0


def test_after_a_clock_jump_every_entry_is_checked(wheel: TimerWheel) -> None:
    timers = add_timers(wheel, *range(1, 2000, 13))
    while wheel.advance(100_000.0, 10):
        pass
    assert all(timer.seen for timer in timers)
