"""A jump of the clock makes no restic snapshots expire."""

from datetime import UTC, datetime, timedelta

import pytest

from wukong.cli.backup.restic import extend_by_gaps

YEAR = 365 * 24


@pytest.mark.parametrize(
    ("hours", "kept"),
    [
        (range(200), "7d"),
        (range(0, 2_000, 168), "7d"),
        ([*range(200), *range(YEAR + 200, YEAR + 260)], f"{168 + YEAR}h"),
        ([*range(200), *range(YEAR + 200, YEAR + 400)], "7d"),
        ([0, YEAR], f"{167 + YEAR}h"),
    ],
    ids=["hourly", "weekly", "days after a jump", "over a week after a jump", "a jump after the first copy"],
)
def test_an_unusual_gap_counts_like_a_usual_one(hours: list[int], kept: str) -> None:
    times = [datetime(2026, 1, 1, tzinfo=UTC) + timedelta(hours=each) for each in hours]
    assert extend_by_gaps("7d", times) == kept
