"""Tests and listings of paths that tell a missing path from an unreachable one.

`Path.exists`, `Path.glob`, `os.path.isdir`, `os.walk` and their siblings ignore every OSError, so data that this user
may not reach, or that is on a failed disk, looks as if it had never existed. These functions raise the error instead.
"""

import errno
import fnmatch
import os
import stat
from collections.abc import Iterator
from pathlib import Path

_MISSING = (FileNotFoundError, NotADirectoryError)


def exists(path: str | Path, *, follow_symlinks: bool = True) -> bool:
    return _read_mode(path, follow_symlinks) != 0


def is_dir(path: str | Path) -> bool:
    return stat.S_ISDIR(_read_mode(path))


def is_file(path: str | Path) -> bool:
    return stat.S_ISREG(_read_mode(path))


def is_symlink(path: str | Path) -> bool:
    return stat.S_ISLNK(_read_mode(path, follow_symlinks=False))


def check_links(path: Path) -> None:
    """Raise FileNotFoundError if a path is, or lies below, a link whose target is missing. Call it before `mkdir`."""
    for link in (path, *path.parents):
        if is_symlink(link) and not exists(link):
            text = f"{link} links to {link.readlink()}, which is missing, so check whether its disk is mounted"
            raise FileNotFoundError(errno.ENOENT, text, str(path))


def list_dir(directory: Path, pattern: str = "*") -> list[Path]:
    """List the entries of a directory whose names match a shell pattern, sorted. A missing directory has none."""
    try:
        names = os.listdir(directory)
    except _MISSING:
        return []
    return [directory / name for name in sorted(fnmatch.filter(names, pattern))]


def list_tree(directory: Path) -> Iterator[Path]:
    """Yield everything below a directory, without following symbolic links. A missing directory has nothing."""
    for parent, folders, files in directory.walk(on_error=_raise_unless_missing):
        yield from (parent / name for name in (*folders, *files))


def _read_mode(path: str | Path, follow_symlinks: bool = True) -> int:
    """Return the type and permissions of a path, or 0 if it is missing."""
    try:
        return os.stat(path, follow_symlinks=follow_symlinks).st_mode
    except _MISSING:
        return 0


def _raise_unless_missing(error: OSError) -> None:
    if not isinstance(error, _MISSING):
        raise error
