"""A branch: the backups of one cluster, the times that they can restore, and the files that lead to those.

Each backup has the log entries since the previous one, unless the node no longer had them. A slot can be replayed from
any backup that has its rows, as far as the entries have no gap. Rows can hold changes up to their backup's `at_ms`, but
entries are only complete up to `began_ms`. So a replay covers the times from the first's `at_ms` to the last's
`began_ms`.
"""

from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import cached_property, reduce
from typing import Final, NamedTuple

from wukong.backup.dating import NEVER_MS, Dates, correct_dates
from wukong.backup.identity import Identity, read_epoch, read_identity
from wukong.backup.manifest import Backup, Fork, SlotSource
from wukong.backup.sides import Side, divide_into_sides
from wukong.errors import DataError

RETIRED: Final = "retired"
"""A file in a branch's newest backup. So a branch that goes on is no longer retired."""

Positions = Sequence[tuple[int, int]]
"""Index and term of an entry in each slot."""


class Span(NamedTuple):
    """A period in unix ms, including both ends."""

    from_ms: int
    to_ms: int


class Stretch(NamedTuple):
    """A part of one slot's history that has no gap."""

    source: SlotSource
    backups: list[Backup]
    """The backup with the source's rows, followed by the backup of each of its files of entries."""
    span: Span
    """The period of which the entries have all changes. It is a single moment if there are only rows."""


class Branch:
    """The backups of one life of a cluster, in the order of their log positions. Damaged files count as gaps.

    rivals: the other sides of a fork that was found only by comparing backups."""

    def __init__(self, side: Side, rivals: Sequence[Side] = ()) -> None:
        self.is_continued_by = side.is_continued_by
        self.backups = backups = side.backups
        self.has_rivals = bool(rivals)
        self.own_backups = [each for each in backups if not any(each.manifest.id in other.ids for other in rivals)]
        """Without those from before such a fork, which several branches share."""
        self.newest = self.backups[-1]
        newest = self.newest.manifest
        self.cluster, self.slot_count, self.rollback = newest.cluster, newest.slot_count, newest.rollback
        self.epoch = max(each.manifest.epoch for each in backups)
        """Empty if all backups are from before version 0.7."""
        self._ranks = {each.manifest.id: rank for rank, each in enumerate(self.backups)}
        self._dates = correct_dates([each.manifest for each in self.backups])

    def __contains__(self, backup: Backup) -> bool:
        return backup.manifest.id in self._ranks

    def is_of(self, cluster: str, epoch: str) -> bool:
        """Whether the backups can be of the cluster with this id and content epoch; an empty epoch is unknown.

        Two restores with the same --cluster-id reach the same indexes and terms with different entries. Only their
        epochs tell them apart.
        """
        return self.cluster == cluster and (not self.epoch or not epoch or self.epoch == epoch)

    def likeness(self, positions: Positions) -> tuple[bool, int]:
        """A sort key that is highest for the side of a fork from which these positions were restored."""
        is_saved = any([part.position for part in each.manifest.slots] == positions for each in self.backups)
        reached = zip(positions, self.end, strict=True)
        return is_saved, sum(index <= last and term <= last_term for (index, term), (last, last_term) in reached)

    def fork_at(self, positions: Positions) -> Fork:
        """Describe this branch as the parent of a cluster that is restored to these positions."""
        return Fork(cluster=self.cluster, epoch=self.epoch, rollback=self.rollback, positions=list(positions))

    @cached_property
    def identity(self) -> Identity:
        for _, manifest in reversed(self.backups):
            if manifest.installation or manifest.parent:
                return Identity(manifest.installation, manifest.parent)
        for path, manifest in self._with_first_rows():
            with suppress(DataError):
                return read_identity(path, manifest.slots[0], self.cluster)
        return Identity()

    @cached_property
    def restored_ms(self) -> int:
        """When the cluster first ran after its restore, which is its content epoch. 0 if it was never restored."""
        if self.epoch:
            return int(self.epoch)
        for path, manifest in self._with_first_rows():
            with suppress(DataError):
                return read_epoch(path, manifest.slots[0])
        return 0

    def _with_first_rows(self) -> Iterator[Backup]:
        return (each for each in reversed(self.backups) if each.manifest.slots[0].kind == "rows")

    @cached_property
    def furthest(self) -> list[Backup]:
        """For each slot, the backup that has most of it. One from a disk that lagged may lead in only some slots."""
        return [
            max(reversed(self.backups), key=lambda each: each.manifest.slots[slot].progress)
            for slot in range(self.slot_count)
        ]

    @cached_property
    def complete(self) -> dict[str, Backup]:
        """By id, oldest first, the backups that have all their files and those of their bases, judged by sizes."""
        found: dict[str, Backup] = {}
        for backup in self.backups:
            if (not backup.manifest.base or backup.manifest.base in found) and backup.is_complete():
                found[backup.manifest.id] = backup
        return found

    @property
    def end(self) -> Positions:
        return [backup.manifest.slots[slot].position for slot, backup in enumerate(self.furthest)]

    @property
    def is_retired(self) -> bool:
        return (self.newest.path / RETIRED).exists()

    def dates(self, backup: Backup) -> Dates:
        """The times of one of the backups, corrected if its clock was wrong."""
        return self._dates[self._ranks[backup.manifest.id]]

    def stretches(self, slot: int, since_ms: int = 0, end: tuple[int, int] | None = None) -> list[Stretch]:
        """Return a slot's history from a time to the newest backup, oldest first. Gaps lie between the spans.

        The first stretch begins with the newest rows from before that time; later if the time lies in a gap.
        end: index and term of the entry after which another branch has left this one.
        """
        found: list[Stretch] = []
        visited: set[str] = set()
        # Backups that ran at the same time continue the same backup, so the stretch of one covers the others.
        next_rank = len(self.backups)
        for rank, backup in reversed(list(enumerate(self.backups))):
            if backup.manifest.id in visited or rank > next_rank or not _is_needed(backup, slot, end):
                continue
            if found and (self._dates[rank].at_ms < since_ms or found[-1].span.from_ms <= since_ms):
                break
            visited.update(each.manifest.id for each in self._linked(backup, slot))
            if stretch := self.stretch_to(backup, slot, since_ms, end):
                found.append(stretch)
                next_rank = self._ranks[stretch.backups[0].manifest.id]
        return found[::-1]

    def stretch_to(self, last: Backup, slot: int, since_ms: int, end: tuple[int, int] | None = None) -> Stretch | None:
        """Return a slot's history up to a backup: from the newest rows not after `since_ms`, or else the oldest ones.

        None if no rows lead to that backup.
        """
        linked: list[Backup] = []
        count = 0
        for backup in self._linked(last, slot):
            linked.append(backup)
            part = backup.manifest.slots[slot]
            if part.kind == "rows" and backup.has_file(part) and (end is None or part.index <= end[0]):
                count = len(linked)
                if self.dates(backup).at_ms <= since_ms:
                    break
        if not count:
            return None
        first, *later = backups = linked[:count][::-1]
        rows = first.manifest.slots[slot]
        entries = [(each.path / log.file, log) for each in later if (log := each.manifest.entries_of(slot))]
        cut = end if end is not None and end[0] < last.manifest.slots[slot].index else None
        from_ms = self.dates(first).at_ms
        span = Span(from_ms, max(from_ms, *(self.dates(each).began_ms for each in backups)))
        return Stretch(SlotSource((first.path / rows.file, rows), entries, cut), backups, span)

    def spans(self) -> list[Span]:
        """Return the periods to which all slots can be restored, oldest first."""
        slots = range(self.slot_count)
        common = reduce(_intersect, (_merge([each.span for each in self.stretches(slot)]) for slot in slots))
        # Versions before 0.8 made backups with rows of some slots and entries of the others. Those lie in no common
        # span, but can be restored.
        for backup, (began_ms, at_ms) in zip(self.backups, self._dates, strict=True):
            if len({part.kind for part in backup.manifest.slots}) == 1:
                continue
            is_covered = any(span.from_ms <= at_ms and began_ms <= span.to_ms for span in common)
            if not is_covered and all(self.stretch_to(backup, slot, at_ms) for slot in slots):
                common.append(Span(at_ms, at_ms))
        return sorted(span for span in common if span.from_ms < NEVER_MS)

    def _linked(self, backup: Backup, slot: int) -> Iterator[Backup]:
        """Yield a backup, and the earlier ones from which a slot's entries lead to it, newest first."""
        for _ in self.backups:
            yield backup
            rank = self._ranks.get(backup.manifest.base or backup.manifest.previous)
            part = backup.manifest.entries_of(slot)
            if rank is None or part is None or not backup.has_file(part):
                return
            backup = self.backups[rank]
            if backup.manifest.slots[slot].position != (part.from_index, part.from_term):
                return


def _is_needed(backup: Backup, slot: int, end: tuple[int, int] | None) -> bool:
    """Whether a backup has a part of a slot that is not after `end`."""
    if end is None or backup.manifest.slots[slot].index <= end[0]:
        return True
    entries = backup.manifest.entries_of(slot)
    return entries is not None and entries.from_index < end[0]


def _merge(spans: list[Span]) -> list[Span]:
    """Sort periods, and join those that overlap."""
    merged: list[Span] = []
    for span in sorted(spans):
        if merged and span.from_ms <= merged[-1].to_ms:
            merged[-1] = Span(merged[-1].from_ms, max(merged[-1].to_ms, span.to_ms))
        else:
            merged.append(span)
    return merged


def _intersect(some: list[Span], others: list[Span]) -> list[Span]:
    """Return the periods that two results of `_merge` have in common."""
    common = []
    some, others = some[::-1], others[::-1]
    while some and others:
        span = Span(max(some[-1].from_ms, others[-1].from_ms), min(some[-1].to_ms, others[-1].to_ms))
        if span.from_ms <= span.to_ms:
            common.append(span)
        (some if some[-1].to_ms < others[-1].to_ms else others).pop()
    return common


def group_by_branch(backups: list[Backup]) -> list[Branch]:
    """Divide backups into the branches to which they belong. One from before a fork may belong to several."""
    # A backup without an epoch is from before version 0.7, so it belongs to the first cluster that had its id.
    first_epochs: dict[str, str] = {}
    for _, manifest in backups:
        if manifest.epoch:
            first_epochs[manifest.cluster] = min(
                first_epochs.get(manifest.cluster, manifest.epoch), manifest.epoch, key=int
            )
    groups: dict[tuple[str, int, str, int], list[Backup]] = {}
    for backup in backups:
        manifest = backup.manifest
        epoch = manifest.epoch or first_epochs.get(manifest.cluster, "")
        groups.setdefault((manifest.cluster, manifest.slot_count, epoch, manifest.rollback), []).append(backup)
    return [
        Branch(side, [each for each in sides if each is not side])
        for sides in map(divide_into_sides, groups.values())
        for side in sides
    ]
