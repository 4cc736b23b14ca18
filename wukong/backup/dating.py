"""The times of a branch's backups, without those that a wrong clock has given.

Log positions give the order of the backups. The longest series whose times follow that order is trusted. Of a backup
that contradicts it, all that is known is that it was taken between its trusted neighbours.
"""

from bisect import bisect_right
from collections.abc import Sequence
from datetime import date, datetime, timedelta
from typing import Final, NamedTuple

from wukong.backup.manifest import Manifest

NEVER_MS: Final = 1 << 62
"""The `at_ms` of a backup with a wrong time that no trusted one follows."""
_DAY_BEGINS: Final = timedelta(hours=4)


def backup_day(time_ms: int) -> date:
    """The backup job's day of a time. It begins at 4:00 local time."""
    return (datetime.fromtimestamp(time_ms / 1000).astimezone() - _DAY_BEGINS).date()


class Dates(NamedTuple):
    """The times of a backup in unix ms, with the meaning of the manifest's fields."""

    began_ms: int
    at_ms: int


def correct_dates(manifests: Sequence[Manifest]) -> list[Dates]:
    """Return the times of backups that are sorted by their log positions."""
    trusted = _longest_rising([each.began_ms for each in manifests])
    dates = []
    for number, manifest in enumerate(manifests):
        began_ms, at_ms = manifest.began_ms, manifest.at_ms
        count = bisect_right(trusted, number)
        earliest_ms = manifests[trusted[count - 1]].began_ms if count else 0
        latest_ms = manifests[trusted[count]].at_ms if count < len(trusted) else NEVER_MS
        if at_ms < earliest_ms or began_ms > latest_ms:
            began_ms, at_ms = earliest_ms, latest_ms
        # A backup from the disk of a stopped node can be dated long after the backups that have more.
        dates.append(Dates(began_ms, min(at_ms, latest_ms)))
    return dates


def _longest_rising(times: Sequence[int]) -> list[int]:
    """Return the indexes of a longest subsequence that never falls.

    Of several, it takes the one that begins latest and ends earliest, because a wrong time is mostly an extreme one."""
    ends: list[int] = []  # by length - 1: the index of the lowest time that ends a subsequence of that length
    previous: list[int] = []
    for number, time_ms in enumerate(times):
        length = bisect_right(ends, time_ms, key=times.__getitem__)
        previous.append(ends[length - 1] if length else -1)
        ends[length : length + 1] = [number]
    found = ends[-1:]
    while found and previous[found[-1]] >= 0:
        found.append(previous[found[-1]])
    if len(found) > 1:
        candidates = (number for number in range(found[-2]) if times[number] <= times[found[-2]])
        found[-1] = max(candidates, key=times.__getitem__)
    return found[::-1]
