"""Gives the calling user access to a mounted directory. Runs as root, through a setuid interpreter (Dockerfile).

    python -I -m wukong.cli.container.chown DIRECTORY          make it the caller's data directory
    python -I -m wukong.cli.container.chown --reach DIRECTORY  only let the caller open files in it

A directory mounted from the host mostly belongs to root, while the server runs as another user. Only the directories of
data and users' files change their owner: files beside them and WuKongIM's data do not.
"""

import os
import sys
from pathlib import Path

from wukong.cli.container.storage import has_server_files
from wukong.store import wukongim_data
from wukong.util import paths


def make_reachable(directory: Path) -> None:
    """At a container's start, let all users enter a directory and its parents where the server's user cannot.

    They can then open files below it, but gain no right to list it. Raises OSError.
    """
    for path in (*reversed(directory.parents), directory):
        # os.access checks the real user, which is the caller.
        if paths.exists(path) and not os.access(path, os.X_OK):
            path.chmod(path.stat().st_mode | 0o001)


def chown_data_directory(directory: Path, user: int, group: int) -> None:
    """At a container's start, create or take over the data directory for a user who cannot use it yet.

    Files in it change their owner only if they are this server's data. Raises OSError.
    """
    missing = [path for path in (directory, *directory.parents) if not paths.exists(path)]
    for path in reversed(missing):
        path.mkdir(mode=0o700)
        os.chown(path, user, group)
    make_reachable(directory.parent)
    if not os.access(directory, os.R_OK | os.W_OK | os.X_OK):
        os.chown(directory, user, group)
    if has_server_files(directory):
        # Data of this server, written by another user or copied here.
        for path in paths.list_tree(directory):
            os.chown(path, user, group, follow_symlinks=False)


def main() -> int:
    directory = Path(sys.argv[-1])
    try:
        if sys.argv[1] == "--reach":
            make_reachable(directory)
            return 0
        if refusal := wukongim_data.startup_refusal(directory):
            sys.stderr.write(f"wukong: {refusal}\n")
            return 2
        chown_data_directory(directory, os.getuid(), os.getgid())
    except OSError:
        # The caller checks the directory again and explains the problem.
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
