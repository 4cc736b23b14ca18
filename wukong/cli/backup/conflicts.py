"""The backup job's check for a restic repository that has diverged from the backup directory.

That happens if a clone of the machine copies into the same repository, the machine was rolled back together with its
backup directory, or a restore has left out the last backups. The newest snapshot then lacks messages that an earlier
one has.
"""

import os
import shlex
import tempfile
from collections.abc import Iterable
from itertools import pairwise
from pathlib import Path
from typing import Final, NamedTuple

from wukong.backup.branch import RETIRED, Branch
from wukong.backup.divergence import find_missing_branches, is_one_history
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import MANIFEST, MANIFEST_COPY
from wukong.backup.times import format_time
from wukong.cli.backup.restic import DIVERGED_TAG, Repository, Snapshot
from wukong.errors import WukongError

_CLEAR_COMMAND: Final = f"restic tag --tag {DIVERGED_TAG} --remove {DIVERGED_TAG}"


def fetch_command(snapshot_id: str, directory: Path) -> str:
    """Return a shell command that adds a snapshot to a backup directory.

    It skips the existing folders of uploads, because restic 0.14 deletes a hard link instead of overwriting it."""
    quoted = shlex.quote(str(directory))
    excludes = f"$(cd {quoted} && find . -maxdepth 2 -name files | sed 's/^./--exclude=/')"
    return f"restic restore {snapshot_id} --target {quoted} {excludes}"


class Conflict(NamedTuple):
    """A snapshot that has changes which the directory lacks."""

    snapshot: Snapshot
    descriptions: list[str]
    """Of the branches with those changes."""
    is_only_ahead: bool
    """The backups show no fork, so the running cluster may well have those changes."""


class ConflictFinder:
    """Compares snapshots with the directory. own: its branch of the running cluster. Methods block."""

    def __init__(self, repository: Repository, lineage: Lineage, own: Branch) -> None:
        self._repository, self._lineage, self._own = repository, lineage, own
        self._names = {each.name for each in lineage.folders} | set(os.listdir(lineage.directory))

    def find(self, snapshots: Iterable[Snapshot]) -> Conflict | None:
        """Return the conflict with the first snapshot that has one. Raises WukongError if restic fails."""
        return next(filter(None, map(self._compare, snapshots)), None)

    def _compare(self, snapshot: Snapshot) -> Conflict | None:
        if self._repository.list_folders(snapshot) <= self._names:
            return None
        with tempfile.TemporaryDirectory(prefix="wukong-manifests-") as folder:
            self._repository.fetch(snapshot, (MANIFEST, MANIFEST_COPY, RETIRED), Path(folder))
            copy = Lineage(Path(folder))
            if not (missing := find_missing_branches(self._lineage, self._own, self._names, copy)):
                return None
            is_only_ahead = all(is_one_history(self._own, each) for each in missing)
            return Conflict(snapshot, [copy.describe(each) for each in missing], is_only_ahead)

    def check_without_backup(self, latest: list[Snapshot]) -> None:
        """Raise WukongError unless a run that took no backup has earlier ones to add to the latest snapshots.

        The server may have moved to another machine. This directory must not become the newest snapshot then."""
        directory, names = self._lineage.directory, {each.path.name for each in self._lineage.newest_first()}
        if conflict := self.find(latest):
            reason = f"snapshot {conflict.snapshot.id[:8]} has changes that {directory} lacks"
        elif any(names <= self._repository.list_folders(each) for each in latest):
            reason = f"the repository already has all backups in {directory}"
        else:
            return
        raise WukongError(
            f"nothing was copied to the restic repository, because this run took no backup and {reason}. Copying "
            "resumes after the next successful backup. If the server has moved to another machine, disable the backup "
            "job on this machine"
        )

    def check_after_copy(self, earlier: list[Snapshot], snapshots: list[Snapshot], conflict: Conflict | None) -> None:
        """Raise WukongError if there is a conflict, or an operator has not resolved an earlier one yet.

        earlier, snapshots: those before and after the job's copy. conflict: what was found before the copy."""
        related, earlier_ids = self._repository.select_related(snapshots), {each.id for each in earlier}
        # The timers of a clone and of its original fire at the same minute, so each may have missed the other's copy.
        added = [each for each in related if each.id not in earlier_ids][-2:]
        if not conflict and len(added) > 1 and (found := self.find(added)) and not found.is_only_ahead:
            self._repository.mark_diverged([each for each in added if each != found.snapshot])
            conflict = found
        if conflict:
            raise self._explain(conflict)
        if any(DIVERGED_TAG in each.tags for each in snapshots):
            # A job tags its copy if the previous snapshot is of the other branch.
            previous = [before for before, each in pairwise(related) if DIVERGED_TAG in each.tags]
            try:
                conflict = self.find(previous[-1:])
            except WukongError as error:
                error.add_note(
                    f"Snapshot {previous[-1].id[:8]} may have messages that the server lacks, so no snapshots are "
                    f"deleted. If it stays unreadable, clear this error: {_CLEAR_COMMAND}"
                )
                raise
            raise self._explain(conflict)

    def _explain(self, conflict: Conflict | None) -> WukongError:
        """Return an error with the steps that remain. conflict: None if only the tag is left of it."""
        directory = self._lineage.directory.absolute()
        quoted = shlex.quote(str(directory))
        error = WukongError(
            f"the restic repository has diverged from {directory}, so its newest snapshot may lack messages. Either "
            "the server was reset to an earlier state, or a clone of the server uses the same repository. The job "
            "keeps copying, but deletes no snapshots until you resolve the conflict:"
        )
        steps = [
            "If there is a clone, stop its backup job. Take the next steps on the machine that you keep, as the job's "
            "user and with its settings"
        ]
        if conflict:
            snapshot_id, time_ms = conflict.snapshot.id[:8], int(conflict.snapshot.time.timestamp()) * 1000
            for description in conflict.descriptions:
                error.add_note(f"  - Snapshot {snapshot_id} of {format_time(time_ms)} has {description}")
            error.add_note(f"  - {directory} has {self._lineage.describe(self._own)}")
            steps.append(f"Fetch the other branch: {fetch_command(snapshot_id, directory)}")
        steps += [
            f"Compare the branches with `wukong backup list {quoted}`. If two are current, retire the unwanted branch "
            "with `wukong backup retire BACKUP`",
            f"Clear this error: {_CLEAR_COMMAND}",
            'If you retired the running branch, restore the server. See "Resolve a diverged repository" in the manual',
        ]
        for number, step in enumerate(steps, 1):
            error.add_note(f"  {number}. {step}")
        return error
