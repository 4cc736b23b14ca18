"""The rule that decides whether one backup continues another, or the cluster has run on an old copy of its data.

Such a cluster writes other entries at the same indexes, also in the same terms. So positions only say which log has to
contain the other one. Checksums and the counters of incarnations show whether it does. See docs/design/backups.md.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from wukong.backup.manifest import Mark
from wukong.channel.cluster.incarnations import Incarnation


class Log(NamedTuple):
    """What is known of the logs in a backup, on a disk or in a running cluster."""

    ends: Sequence[Mark]
    """The last entry of each slot."""
    find_entry: Callable[[int, int], Mark]
    """Describes the entry of a slot at an index before its end, as far as it is known. May read files."""
    find_confirmed: Callable[[int], Mark] | None = None
    """Returns how much of a slot is known to be committed. None if all of every slot is."""
    is_running: bool = False

    def reaches(self, other: "Log") -> bool:
        """Whether no slot is behind the other log, by Raft's order."""
        return all(own.progress >= end.progress for own, end in zip(self.ends, other.ends, strict=True))


def continues(later: Log, earlier: Log) -> bool:
    """Whether two logs of a cluster are of one history. False only on evidence of a fork; no clock is evidence.

    A saved log may be behind in some slots, like the disk of a follower that lagged. A running cluster may not.
    """
    if later.is_running and not later.reaches(earlier):
        return False
    return all(
        _contains(later, earlier, slot) if own.progress >= end.progress else _contains(earlier, later, slot)
        for slot, (own, end) in enumerate(zip(later.ends, earlier.ends, strict=True))
    )


def _contains(upper: Log, lower: Log, slot: int) -> bool:
    """Whether the log that is further in a slot has all that Raft guarantees it to have of the other one."""
    end = lower.ends[slot]
    if not _lacks(upper, slot, end):
        return True
    # Only a leader of a later term replaces entries, and only uncommitted ones.
    if lower.find_confirmed is None or end.term in (upper.ends[slot].term, _entry_at(upper, slot, end.index).term):
        return False
    return not _lacks(upper, slot, lower.find_confirmed(slot))


def _lacks(log: Log, slot: int, mark: Mark) -> bool:
    """Whether a slot's log is known not to have an entry and all before it."""
    end = log.ends[slot]
    if end.index < mark.index or any(_lacks_commands(end.incarnations, each) for each in mark.incarnations):
        return True
    found = _entry_at(log, slot, mark.index)
    facts = (found.term, mark.term), (found.checksum, mark.checksum), (found.time_ms, mark.time_ms)
    return any(own and other and own != other for own, other in facts)


def _lacks_commands(known: Sequence[Incarnation], wanted: Incarnation) -> bool:
    """Whether a log has skipped an incarnation, or has fewer of its commands."""
    number, node, _ = wanted
    latest = max((each for each in known if each[1] == node and each[0] <= number), default=wanted)
    return latest < wanted


def _entry_at(log: Log, slot: int, index: int) -> Mark:
    end = log.ends[slot]
    return end if index == end.index else log.find_entry(slot, index) if 0 < index < end.index else Mark(index)
