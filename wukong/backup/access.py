"""Permissions and file types in a backup directory, where other users and programs may have left anything."""

import errno
import os
import pwd
import shlex
import stat
from collections.abc import Collection, Iterator
from contextlib import suppress
from io import BufferedReader
from pathlib import Path
from typing import Final

LOST_AND_FOUND: Final = "lost+found"
"""A folder of the file system itself, which only root can read."""
# Below this depth lie the copies of the users' files, of which there may be millions.
_SHALLOW_DEPTH: Final = 2


def open_regular_file(path: Path) -> BufferedReader:
    """Open a file for reading. Raises OSError if it is a FIFO or a device, which could block forever."""
    if not stat.S_ISREG(os.stat(path).st_mode):
        raise OSError(errno.EINVAL, "Expected a regular file, but found a directory, pipe or device", str(path))
    return path.open("rb")


def can_access(path: str | Path, mode: int = os.R_OK) -> bool:
    """Like `os.access`, for the effective user."""
    return os.access(path, mode, effective_ids=True)


def find_unreadable(directory: Path, checked_in_full: Collection[str] = ()) -> list[Path]:
    """List the files and folders in a backup directory that this user cannot read. Follows no symbolic links.

    The copies of the users' files are checked only in the folders whose names are in `checked_in_full`."""
    if not can_access(directory, os.R_OK | os.X_OK):
        return [directory]
    found: list[Path] = []
    with os.scandir(directory) as entries:
        for entry in (each for each in entries if each.name != LOST_AND_FOUND):
            found += _find_unreadable_in(entry, _SHALLOW_DEPTH + (entry.name in checked_in_full))
    return sorted(found)


def _find_unreadable_in(entry: os.DirEntry[str], depth: int) -> Iterator[Path]:
    # A backup that is being written or deleted changes meanwhile.
    with suppress(OSError):
        is_folder = entry.is_dir(follow_symlinks=False)
        if not is_folder and not entry.is_file(follow_symlinks=False):
            return
        if not can_access(entry.path, os.R_OK | os.X_OK if is_folder else os.R_OK):
            os.lstat(entry.path)
            yield Path(entry.path)
        elif is_folder and depth:
            with os.scandir(entry.path) as children:
                for child in children:
                    yield from _find_unreadable_in(child, depth - 1)


def describe_access_fix(path: Path) -> str:
    """Advice with the command that gives this user a file or a folder and everything in it."""
    try:
        user = pwd.getpwuid(os.geteuid()).pw_name
    except KeyError:
        user = str(os.geteuid())
    quoted = shlex.quote(os.path.realpath(path))
    return f"To fix this, run as root: chown -R {shlex.quote(user)} {quoted} && chmod -R u+rwX {quoted}"
