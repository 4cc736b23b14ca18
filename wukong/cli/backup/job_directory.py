"""The backup job's own files in its directory, and its check for files that it cannot use.

None of these files can stop a backup. If one belongs to another user or is not a regular file, the job works without it
and reports it.
"""

import fcntl
import os
import shlex
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from wukong.backup.access import can_access, describe_access_fix, find_unreadable
from wukong.backup.dating import backup_day
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import UNFINISHED, Backup, backup_chain, list_backups
from wukong.errors import DataError, WukongError
from wukong.util import paths

# Each file has the day on which its daily steps last succeeded. So the next run makes up for a failed or missed one.
FULL_DAY_FILE: Final = ".last-full-day"
COPY_DAY_FILE: Final = ".last-copy-day"
_LOCK_FILE: Final = ".lock"
_OWN_FILES: Final = (_LOCK_FILE, FULL_DAY_FILE, COPY_DAY_FILE)
_NAMED_PATHS_COUNT: Final = 5


class JobDirectory:
    """The state that one run of the job leaves for the next."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._day = str(backup_day(time.time_ns() // 1_000_000))

    @contextmanager
    def lock(self) -> Iterator[int]:
        """Lock the directory, and yield the descriptor. Raises WukongError if another job has the lock.

        The lock ends with the job's processes, so a crash leaves none behind."""
        try:
            # On NFS, only a file that is open for writing can be locked. So the directory is the second choice.
            if self._is_usable(_LOCK_FILE):
                descriptor = os.open(self._path / _LOCK_FILE, os.O_WRONLY | os.O_CREAT, 0o666)
            else:
                descriptor = os.open(self._path, os.O_RDONLY)
        except PermissionError as error:
            raise DataError(f"{self._path}: {error.strerror}. {describe_access_fix(self._path)}") from None
        try:
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise WukongError(
                    f"another backup job is still using {self._path}. If this happens again, check whether that job "
                    "hangs"
                ) from None
            except OSError:
                if self._is_usable(_LOCK_FILE):
                    raise
            yield descriptor
        finally:
            os.close(descriptor)

    def is_due(self, name: str) -> bool:
        """Whether the daily steps that a file records have not succeeded today."""
        if self._is_usable(name):
            with suppress(FileNotFoundError):
                return (self._path / name).read_bytes().strip() != self._day.encode()
            return True
        # If every run counted as the first of its day, it would take a full backup every hour.
        full = (each.manifest for _, each, _ in list_backups(self._path) if each and not each.manifest.base)
        return all(str(backup_day(each.at_ms)) != self._day for each in full)

    def record_day(self, name: str) -> None:
        if self._is_usable(name):
            (self._path / name).write_text(f"{self._day}\n")

    def note_copy(self) -> None:
        """Remember that the job makes copies, so that it fails if it loses restic's settings."""
        if self._is_usable(COPY_DAY_FILE):
            (self._path / COPY_DAY_FILE).touch()

    def has_made_copies(self) -> bool:
        return _is_file(self._path / COPY_DAY_FILE)

    def forget_copies(self) -> None:
        if self.has_made_copies():
            (self._path / COPY_DAY_FILE).unlink()

    def _is_usable(self, name: str) -> bool:
        path = self._path / name
        return not paths.exists(path, follow_symlinks=False) or (_is_file(path) and can_access(path, os.R_OK | os.W_OK))

    def check_files(self, lineage: Lineage, taken: Backup | None) -> None:
        """Raise DataError, with the commands that fix it, if files hinder the job or would hinder a restore."""
        unusable = [self._path / each for each in _OWN_FILES if not self._is_usable(each)]
        chain = {each.path.name for each in backup_chain(taken)} if taken else set()
        # Another user may be writing an unfinished backup right now. Pruning reports one that stays.
        unreadable = [each for each in find_unreadable(self._path, chain) if not each.name.endswith(UNFINISHED)]
        denied = sorted({*unreadable, *filter(_is_file, unusable)})
        newest = max(lineage.newest_first(), key=lambda each: each.manifest.at_ms, default=None)
        misleading = [self._path / name for name in lineage.unreadable_after(newest)] if taken else []
        aside = _quote(self._path / "other")
        problems = []
        if denied:
            problems.append(f"The job's user has no access to {_name_paths(denied)}. {describe_access_fix(self._path)}")
        problems += [
            f"{path} is not a regular file. To fix this, run as root: rm -r {_quote(path)}"
            for path in unusable
            if path not in denied
        ]
        problems += [
            f"{path} is not a readable backup, but its name sorts after the newest backup, so `wukong restore` refuses "
            f"the directory. To fix this, run as root: mkdir -p -m 755 {aside} && mv {_quote(path)} {aside}"
            for path in misleading
            if not any(each.is_relative_to(path) for each in denied)
        ]
        if problems:
            error = DataError(f"{self._path} contains files that the job cannot use:")
            for problem in problems:
                error.add_note(f"  - {problem}")
            raise error


def _name_paths(files: list[Path]) -> str:
    others = files[_NAMED_PATHS_COUNT:]
    return ", ".join(map(str, files[:_NAMED_PATHS_COUNT])) + (f" and {len(others):,} more" if others else "")


def _is_file(path: Path) -> bool:
    return os.path.isfile(path)  # ignores errors: `check_files` reports a link that leads to no file


def _quote(path: Path) -> str:
    return shlex.quote(str(path.absolute()))
