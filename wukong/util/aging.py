"""Measures the age of timestamps for deletions, so that a wrong clock deletes early by at most the time it was wrong.

Only time in which a node runs is certain to have passed. A jump ahead and a downtime look the same, so both count
gradually. See docs/design/cluster.md.
"""

import copy
import logging
import math
from collections.abc import Callable
from typing import Final

import msgspec

from wukong.util.clock import Clock

log = logging.getLogger(__name__)

_HOUR_MS: Final = 3_600_000
_DAY_MS: Final = 24 * _HOUR_MS
_TOLERANCE_MS: Final = 2_000
"""Smaller steps of the clock add up until they exceed this."""
SAVE_INTERVAL_S: Final = 600
_MARGIN_MS: Final = 1_200_000
"""Timestamps may be rounded down by a quarter of an hour, and a crash loses the last SAVE_INTERVAL_S of a period."""
_PERIODS_LIMIT_COUNT: Final = 32


class Period(msgspec.Struct):
    """A range of timestamps after which the clock has jumped."""

    first_ms: int
    last_ms: int
    doubt_ms: int = 0
    """The clock may overstate their age by this much. Negative if it has gone back."""
    misdated_ms: int = 0
    """The part of `doubt_ms` that is known to be no downtime, because the clock has only made up for a jump back."""
    ended_ago_ms: int = 0
    """Running time since the jump."""


class AgingRecord(msgspec.Struct):
    """The saved history of a clock's jumps. Nodes, backups and later versions read it, so its fields never change."""

    seen_ms: int
    """The clock's last reading."""
    steady_ms: int = 0
    """Running time since the clock went back, or since the site began, less what has become `credit_ms`."""
    first_ms: int = 0
    """The first timestamp that no period needs to cover."""
    credit_ms: int = 0
    """How much of the jumps ahead is still to be caught up."""
    periods: list[Period] = []
    """Oldest first."""
    is_provisional: bool = False
    """The node is new, and has not yet asked the others about earlier jumps."""

    @property
    def lag_ms(self) -> int:
        """By how much deletion is late if the clock is right."""
        return max([0, *(each.doubt_ms - each.misdated_ms for each in self.periods)])


class _TrustedClock:
    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms

    def now_ms(self) -> int:
        return self._now_ms()

    def monotonic(self) -> float:
        return self._now_ms() / 1000


class Aging:
    """Watches a clock for jumps, and tells how old a timestamp is at least. Use it only on the event loop.

    record: of the previous start. The time since its last reading counts as a jump."""

    def __init__(self, clock: Clock, record: AgingRecord) -> None:
        self._clock = clock
        self._record = record
        self._monotonic_ms = int(1000 * clock.monotonic())
        self._held_back_s = -math.inf
        self.revision = 0
        """Rises with each change that must be saved immediately."""

    @classmethod
    def trusting(cls, now_ms: Callable[[], int]) -> Aging:
        """An instance that never sees a jump, for components that run without a data directory."""
        return cls(_TrustedClock(now_ms), AgingRecord(now_ms(), steady_ms=1 << 62))

    def copy_record(self) -> AgingRecord:
        self.observe()
        return copy.deepcopy(self._record)

    def age_ms(self, time_ms: int) -> int:
        """How long ago something was given a timestamp, at least. Negative for a time in the future."""
        return self._age_ms(time_ms, self.observe())

    def has_reached(self, time_ms: int, limit_ms: int) -> bool:
        """Whether a user's data with this timestamp is due for deletion. If not, `reported_lag_ms` may report that."""
        now_ms = self.observe()
        if self._record.is_provisional:
            return False
        has_reached = self._age_ms(time_ms, now_ms) >= limit_ms
        if not has_reached and now_ms - time_ms >= limit_ms:
            self._held_back_s = self._clock.monotonic()
        return has_reached

    def has_outlived(self, time_ms: int, limit_ms: int) -> bool:
        """Whether something that may contain erased content is due, even if it is dated years in the future."""
        age_ms = self.age_ms(time_ms)
        return age_ms >= limit_ms or (-age_ms >= max(limit_ms, _HOUR_MS) and self._record.steady_ms >= limit_ms)

    def largest_doubt_ms(self) -> int:
        """By how much the clock may overstate the age of any timestamp."""
        self.observe()
        return max([0, *(each.doubt_ms for each in self._record.periods)])

    def reported_lag_ms(self) -> int:
        """The lag if operators should know of it: after a large jump, and while it delays deletions. Otherwise 0."""
        self.observe()
        record = self._record
        is_new = any(each.doubt_ms > _DAY_MS and each.ended_ago_ms < _HOUR_MS for each in record.periods)
        # Retention pauses for up to a day between its passes.
        has_held_back = 1000 * (self._clock.monotonic() - self._held_back_s) < _DAY_MS + _HOUR_MS
        return record.lag_ms if record.lag_ms > _HOUR_MS and (is_new or has_held_back) else 0

    def confirm(self) -> None:
        """Count all jumps ahead as downtime, because an operator has checked the clock."""
        self.observe()
        record = self._record
        for each in record.periods:
            each.doubt_ms = min(each.doubt_ms, each.misdated_ms)
        record.credit_ms = 0
        self.revision += 1

    def adopt(self, others: list[AgingRecord]) -> None:
        """End `is_provisional`. Continues the record with the largest jump among those of other nodes, if any."""

        def doubt_ms(record: AgingRecord) -> int:
            return max([0, *(abs(each.doubt_ms) for each in record.periods)])

        self.observe()
        self._record = max(others, key=doubt_ms, default=self._record)
        self._record.is_provisional = False
        self.revision += 1

    def _age_ms(self, time_ms: int, now_ms: int) -> int:
        age_ms = wall_age_ms = now_ms - time_ms
        for each in self._record.periods:
            if each.first_ms - _MARGIN_MS <= time_ms <= each.last_ms + _MARGIN_MS:
                age_ms = min(age_ms, max(wall_age_ms - each.doubt_ms, each.ended_ago_ms))
        return age_ms

    def observe(self) -> int:
        """Compare the clock with the running time, and return its reading."""
        now_ms, monotonic_ms = self._clock.now_ms(), int(1000 * self._clock.monotonic())
        self._run_for(monotonic_ms - self._monotonic_ms)
        self._monotonic_ms = monotonic_ms
        jump_ms = now_ms - self._record.seen_ms
        if abs(jump_ms) > _TOLERANCE_MS:
            self._end_period(now_ms, jump_ms)
        return now_ms

    def _run_for(self, passed_ms: int) -> None:
        record = self._record
        caught_up_ms = min(max(passed_ms, 0), record.credit_ms)
        record.seen_ms += passed_ms
        record.steady_ms += passed_ms
        record.credit_ms -= caught_up_ms
        for each in record.periods:
            each.ended_ago_ms += passed_ms
            each.doubt_ms -= min(each.doubt_ms, caught_up_ms) if each.doubt_ms > 0 else max(each.doubt_ms, -passed_ms)
            each.misdated_ms = min(each.misdated_ms, max(each.doubt_ms, 0))
            if not each.doubt_ms:
                record.first_ms = min(record.first_ms, each.first_ms)
        record.periods = [each for each in record.periods if each.doubt_ms]

    def _end_period(self, now_ms: int, jump_ms: int) -> None:
        record, periods = self._record, self._record.periods
        behind_ms = next((-each.doubt_ms for each in periods if not each.first_ms), 0)
        periods.append(Period(min(record.first_ms, record.seen_ms), record.seen_ms))
        if (last_ms := max(each.last_ms for each in periods)) < now_ms:
            # Other nodes may have written during a downtime.
            periods.append(Period(last_ms, now_ms))
        for each in periods:
            each.doubt_ms += jump_ms
            if 0 < behind_ms <= 2 * jump_ms and each.first_ms:
                each.misdated_ms += min(jump_ms, behind_ms)
        while len(periods) > _PERIODS_LIMIT_COUNT:
            periods[1:3] = [_merge(*periods[1:3])]
        if jump_ms > 0:
            # The clock may also have been wrong before the jump, and for only a short time.
            granted_ms = min(jump_ms, record.steady_ms)
            record.credit_ms, record.steady_ms = record.credit_ms + granted_ms, record.steady_ms - granted_ms
        else:
            record.credit_ms, record.steady_ms = max(record.credit_ms + jump_ms, 0), 0
        record.first_ms = record.seen_ms = now_ms
        self.revision += 1
        if jump_ms > _DAY_MS:
            log.warning(
                "the clock has jumped ahead by %.1f days, or this node was inactive for that long. If the clock is "
                "right, run `wukong retention confirm-clock`, so that old messages and files are deleted on time",
                jump_ms / _DAY_MS,
            )


def _merge(older: Period, newer: Period) -> Period:
    """A period that protects the timestamps of both."""
    return Period(
        min(older.first_ms, newer.first_ms),
        max(older.last_ms, newer.last_ms),
        max(older.doubt_ms, newer.doubt_ms),
        max(older.misdated_ms, newer.misdated_ms),
        newer.ended_ago_ms,
    )
