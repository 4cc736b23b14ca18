"""Temporary directories for messages and secrets, which don't outlast their process even if it is killed.

The kernel removes only unnamed files, and a database needs names. So a small process waits for the owner's end, and
deletes the directory. If that is killed too, as in a power failure, a later command finds the directory unlocked.
"""

import fcntl
import os
import shutil
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, Literal, get_args

Purpose = Literal["restore", "import", "settings"]

_LARGE_FILES: Final = "/var/tmp"
_WAIT_AND_DELETE: Final = 'trap "" HUP INT TERM; read -r line; rm -rf -- "$1"'


def scratch_prefix(purpose: Purpose) -> str:
    """The start of a directory's name. No operator would choose it for one that has to stay."""
    return f"wukong-{purpose}-scratch-"


def large_scratch_root() -> Path:
    """The directory for large files: TMPDIR, or else /var/tmp, because /tmp is often small and in memory."""
    default = _LARGE_FILES if os.access(_LARGE_FILES, os.W_OK) else "/tmp"
    return Path(os.environ.get("TMPDIR") or default)


@contextmanager
def scratch_directory(purpose: Purpose, root: Path | None = None) -> Iterator[Path]:
    """Create a directory that only this user can read, and delete it after the block. Raises OSError."""
    remove_abandoned_scratch()
    with ExitStack() as stack:
        directory = tempfile.TemporaryDirectory(prefix=scratch_prefix(purpose), dir=root)
        path = Path(directory.name).absolute()
        with suppress(OSError):
            stack.enter_context(_locked(path))
        with suppress(OSError):
            # The pipe closes when this process ends. Its own session protects the shell from a kill of the group.
            watcher = subprocess.Popen(
                ["/bin/sh", "-c", _WAIT_AND_DELETE, "wukong-cleanup", path],
                stdin=subprocess.PIPE,
                stdout=subprocess.DEVNULL,
                stderr=subprocess.DEVNULL,
                cwd="/",
                env={"PATH": os.defpath},
                start_new_session=True,
            )
            stack.enter_context(watcher)
            stack.callback(watcher.kill)
        stack.callback(directory.cleanup)
        yield path


def remove_abandoned_scratch() -> None:
    """Delete the directories that no process uses any longer, as far as this user may."""
    for root in {large_scratch_root(), Path(os.environ.get("TMPDIR") or "/tmp")}:
        for purpose in get_args(Purpose):
            for path in root.glob(f"{scratch_prefix(purpose)}*"):  # ignores errors: only a sweep
                with suppress(OSError):
                    # An empty one may be about to be locked.
                    if any(path.iterdir()):
                        with _locked(path):
                            shutil.rmtree(path)


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(descriptor)
