"""The saved logs after a restore point: the changes that a restore undoes, and the periods that they lack."""

from collections.abc import Callable
from typing import NamedTuple

from wukong.backup.branch import Branch, Positions
from wukong.backup.changes.restrictions import Restrictions
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import Backup
from wukong.backup.replay import read_entries
from wukong.backup.restore_point import RestorePoint
from wukong.errors import DataError


class Period(NamedTuple):
    """A period of which the backups lack changes, in unix ms."""

    from_ms: int
    to_ms: int | None
    """None: until now."""


class LaterChanges:
    """Reads all logs that follow a restore point, also those of later restores and of a fork's other side. Blocks.

    progress: gets the bytes read since its previous call. limit_count: the changes of each kind that are kept.
    """

    def __init__(
        self, lineage: Lineage, point: RestorePoint, progress: Callable[[int], None], limit_count: int
    ) -> None:
        self._progress = progress
        self.found = Restrictions(limit_count)
        self._covered_ms = min(point.at_ms, point.branch.dates(point.backup).began_ms)
        self.uncovered: list[Period] = []
        """Oldest first. The last one has no end."""
        self._read_branch(point.branch, point.positions)
        own, installation = point.branch, point.branch.identity.installation
        others = [each for each in lineage.branches_of(own.cluster, own.epoch) if each is not own]
        self.other_sides = [each for each in others if self._read_other_side(own, each)]
        """The branches with changes that this one lacks, because the cluster was started from an old copy."""
        for branch in lineage.branches[lineage.branches.index(own) + 1 :]:
            is_related = installation in ("", branch.identity.installation) and branch.restored_ms
            if is_related and not branch.is_retired and branch not in others:
                self._read_branch(branch, [(0, 0)] * branch.slot_count)
        self._add_gap(None)

    def _read_branch(self, branch: Branch, start: Positions) -> None:
        reached = [index for index, _ in start]
        for backup in branch.backups:
            ahead = [part for part in backup.manifest.slots if part.index > reached[part.slot]]
            if not ahead:
                continue
            has_all = [self._read_log(backup, part.slot, reached[part.slot]) for part in ahead]
            for part in ahead:
                reached[part.slot] = part.index
            began_ms, at_ms = branch.dates(backup)
            if not all(has_all):
                self._add_gap(min(at_ms, backup.manifest.at_ms))
            self._covered_ms = began_ms

    def _read_other_side(self, own: Branch, other: Branch) -> bool:
        """Also a retired side counts, because its users have erased and banned for real. False if it has no more."""
        lacking = own.side.lacks(other.side) if own.slot_count == other.slot_count else []
        for backup in lacking:
            for slot in range(other.slot_count):
                self._read_log(backup, slot, 0)
        return bool(lacking)

    def _add_gap(self, to_ms: int | None) -> None:
        from_ms = self._covered_ms
        if self.uncovered and (previous := self.uncovered[-1]).to_ms and from_ms <= previous.to_ms:
            from_ms = self.uncovered.pop().from_ms
        self.uncovered.append(Period(from_ms, to_ms))

    def _read_log(self, backup: Backup, slot: int, after: int) -> bool:
        """Collect the changes in a backup's entries of a slot after an index. Returns whether it has all of those."""
        part = backup.manifest.entries_of(slot)
        if part is None:
            return False
        try:
            for (index, _), packs, _ in read_entries(backup.path / part.file, part):
                for pack in packs if index > after else ():
                    for command in pack.commands:
                        self.found.read(command, pack.now_ms)
        except DataError:
            # A damaged later backup is often the reason for restoring an earlier one.
            return False
        self._progress(part.bytes)
        return part.from_index <= after
