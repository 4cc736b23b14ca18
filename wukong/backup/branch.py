"""A branch: the backups of one cluster, the times that they can restore, and the files that lead to those.

Each backup has the log entries since the previous one, unless the node no longer had them. A slot can be replayed from
any backup that has its rows, as far as the entries have no gap. Rows can hold changes up to their backup's `at_ms`, but
entries are only complete up to `began_ms`. So a replay covers the times from the first's `at_ms` to the last's
`began_ms`.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import cached_property, reduce
from typing import Final, NamedTuple

from wukong.backup.damage import Damage, ReadProgress
from wukong.backup.dating import NEVER_MS, Dates, correct_dates
from wukong.backup.identity import Identity, read_epoch, read_identity
from wukong.backup.manifest import Backup, Fork, SlotSource
from wukong.backup.sides import Side, divide_into_sides, read_mark
from wukong.errors import DataError
from wukong.util import paths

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
        self.side, self.is_continued_by = side, side.is_continued_by
        self.backups = backups = side.backups
        self.has_rivals = bool(rivals)
        self.own_backups = [each for each in backups if not any(each.manifest.id in other.ids for other in rivals)]
        """Without those from before such a fork, which several branches share."""
        self.newest = self.backups[-1]
        newest = self.newest.manifest
        self.cluster, self.slot_count = newest.cluster, newest.slot_count
        self.rollback = max(each.manifest.rollback for each in backups)
        self.epoch = max(each.manifest.epoch for each in backups)
        """Empty if all backups are from before version 0.7."""
        self.is_retired = paths.exists(self.newest.path / RETIRED)
        self.damage = Damage()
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
            with suppress(DataError, OSError):
                return read_identity(path, manifest.slots[0], self.cluster)
        return Identity()

    @cached_property
    def restored_ms(self) -> int:
        """When the cluster first ran after its restore, which is its content epoch. 0 if it was never restored."""
        if self.epoch:
            return int(self.epoch)
        for path, manifest in self._with_first_rows():
            with suppress(DataError, OSError):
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
        """By id, oldest first, the backups that can be restored, judged by the sizes of files."""
        found: dict[str, Backup] = {}
        for backup in self.backups:
            base = backup.manifest.base
            if base in self._ranks and base not in found:
                continue
            is_whole = (not base or base in found) and backup.is_complete()
            if is_whole or all(self.stretch_to(backup, slot, NEVER_MS) for slot in range(self.slot_count)):
                found[backup.manifest.id] = backup
        return found

    @property
    def end(self) -> Positions:
        return [backup.manifest.slots[slot].position for slot, backup in enumerate(self.furthest)]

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
            visited.update(each.manifest.id for each, _ in self._walk_back(backup, slot, []))
            if stretch := self.stretch_to(backup, slot, since_ms, end):
                found.append(stretch)
                visited.add(first_id := stretch.backups[0].manifest.id)
                next_rank = self._ranks[first_id]
        return found[::-1]

    def stretch_to(self, last: Backup, slot: int, since_ms: int, end: tuple[int, int] | None = None) -> Stretch | None:
        """Return a slot's history up to a backup: from the newest rows not after `since_ms`, or else the oldest ones.

        None if no rows lead to that backup.
        """

        def choose_rows(starts: Iterable[tuple[Backup, int]]) -> tuple[Backup, int] | None:
            chosen = None
            for backup, count in starts:
                part = backup.manifest.slots[slot]
                if part.kind == "rows" and (not end or part.index <= end[0]) and self.damage.is_usable(backup, part):
                    chosen = backup, count
                    if self.dates(backup).at_ms <= since_ms:
                        break
            return chosen

        logs: list[Backup] = []
        target = last.manifest.slots[slot].position
        start = choose_rows(self._walk_back(last, slot, logs)) or choose_rows(self._rows_within(target, slot, logs))
        if start is None:
            return None
        first, later = start[0], logs[: start[1]][::-1]
        rows = first.manifest.slots[slot]
        entries = [(each.path / log.file, log) for each in later if (log := each.manifest.entries_of(slot))]
        source = SlotSource((first.path / rows.file, rows), entries)
        cut = end if end is not None and end[0] < target[0] else target
        from_ms, rank = self.dates(first).at_ms, self._ranks[last.manifest.id]
        began_ms = max(self.dates(each).began_ms for each in (last, *later) if self._ranks[each.manifest.id] <= rank)
        span = Span(from_ms, max(from_ms, began_ms))
        return Stretch(source if cut == source.end else source._replace(cut=cut), [first, *later], span)

    def intact_stretch_to(self, last: Backup, slot: int, progress: ReadProgress) -> Stretch | None:
        """Return the shortest history that leads to a backup's slot and whose files have been read without a fault."""
        while stretch := self.stretch_to(last, slot, NEVER_MS):
            if self.damage.check(stretch.source.files, progress):
                break
        return stretch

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

    def _walk_back(self, last: Backup, slot: int, logs: list[Backup]) -> Iterator[tuple[Backup, int]]:
        """Yield a backup, and the earlier ones from which a slot's entries lead to it, newest first.

        logs: gets the backups with those entries. With each result comes how many of them it needs."""
        backup: Backup | None = last
        position = last.manifest.slots[slot].position
        for _ in range(len(self.backups) + 1):
            owner = None
            if backup is not None:
                yield backup, len(logs)
                log = backup.manifest.entries_of(slot)
                if log is None and self.damage.is_usable(backup, backup.manifest.slots[slot]):
                    return
                # Pruning deletes a full backup's entries together with the previous backup, which is no damage.
                previous = backup.manifest.previous
                is_pruned = log and previous and previous not in self._ranks and not backup.has_file(log)
                owner = backup if log and not is_pruned and self.damage.is_usable(backup, log) else None
            owner = owner or self._find_other_log(position, slot)
            if owner is None or (log := owner.manifest.entries_of(slot)) is None:
                return
            logs.append(owner)
            position = log.from_index, log.from_term
            rank = self._ranks.get(owner.manifest.base or owner.manifest.previous)
            parent = None if rank is None else self.backups[rank]
            backup = parent if parent and parent.manifest.slots[slot].position == position else None

    def _find_other_log(self, position: tuple[int, int], slot: int) -> Backup | None:
        """Return a backup whose log has the entries up to a position, as when two backups continue the same one."""
        for backup in self.backups:
            log = backup.manifest.entries_of(slot)
            is_there = log and log.from_index < position[0] <= log.index and backup.has_file(log)
            if log and is_there and self.damage.is_usable(backup, log) and _passes(backup, slot, position):
                return backup
        return None

    def _rows_within(self, target: tuple[int, int], slot: int, logs: list[Backup]) -> Iterator[tuple[Backup, int]]:
        """Like `_walk_back`, for the rows of any backup at a position that its logs pass."""
        for backup in reversed(self.backups):
            part = backup.manifest.slots[slot]
            if part.position == target:
                yield backup, 0
            elif part.kind == "rows" and part.index < target[0]:
                starts = (log.from_index for each in logs if (log := each.manifest.entries_of(slot)))
                count = next((count for count, index in enumerate(starts, 1) if index <= part.index), 0)
                if count and _passes(logs[count - 1], slot, part.position):
                    yield backup, count


def _passes(backup: Backup, slot: int, position: tuple[int, int]) -> bool:
    """Whether a backup's entries of a slot begin after a position or include it. A disk's may have been replaced."""
    log, (index, term) = backup.manifest.entries_of(slot), position
    if log is None or not log.from_index < index < log.index:
        return log is not None and position in (log.position, (log.from_index, log.from_term))
    return read_mark(backup.path / log.file, log, index).term == term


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
    for key in sorted(groups, reverse=True):
        if key[-1]:
            _adopt_unnumbered(groups[key], groups.get((*key[:-1], 0), []))
    return [
        Branch(side, [each for each in sides if each is not side])
        for sides in map(divide_into_sides, filter(None, groups.values()))
        for side in sides
    ]


def _adopt_unnumbered(group: list[Backup], first_group: list[Backup]) -> None:
    """Move the backups that continue a group after a rollback into it, if their command knew no `rollback`.

    Those are from before version 0.8. Their times can only keep them apart, which leaves the choice to the operator.
    """
    first = min((each.manifest for each in group), key=lambda each: each.progress)
    candidates = [
        each
        for each in first_group
        if each.manifest.at_ms > first.at_ms
        and all(not own.time_ms and own.progress >= first.slots[own.slot].progress for own in each.manifest.slots)
    ]
    sides = divide_into_sides([*group, *candidates]) if candidates else []
    for each in candidates:
        if any({each.manifest.id, first.id} <= side.ids for side in sides):
            first_group.remove(each)
            group.append(each)
