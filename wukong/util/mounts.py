"""The kernel's mount table: which file system a directory is on, and whether it outlives its container."""

import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final, NamedTuple

SERVER_VARIABLE: Final = "WUKONG_IS_SERVER"
"""The image's entry point sets it for the server. `running_server.py` repeats the name, because it imports nothing."""
_MOUNTS: Final = Path("/proc/self/mountinfo")
_FIRST_PROCESS: Final = Path("/proc/1/cmdline")

# Docker's name of an anonymous volume: 64 hexadecimal digits.
_ANONYMOUS_VOLUME: Final = re.compile(r"/volumes/[0-9a-f]{64}/_data(/|$)")
_EMPTY_DIR: Final = "kubernetes.io~empty-dir"
IN_MEMORY: Final = ("tmpfs", "ramfs")
_ESCAPE: Final = re.compile(r"\\([0-7]{3})")


class Mount(NamedTuple):
    """An entry of the mount table."""

    point: Path
    source: str
    """Mounted directory of the file system."""
    kind: str
    """Type of the file system, like `ext4`."""


def parse_mounts(text: str) -> list[Mount]:
    """Parse the content of /proc/self/mountinfo, see proc(5)."""
    found = []
    for line in text.splitlines():
        before, _, after = line.partition(" - ")
        fields = [_ESCAPE.sub(lambda match: chr(int(match[1], 8)), field) for field in before.split(" ")]
        if len(fields) > 4 and after:
            found.append(Mount(Path(fields[4]), fields[3], after.split(" ")[0]))
    return found


def current_mounts() -> list[Mount]:
    """Return the mount table of this process; empty on systems other than Linux."""
    try:
        return parse_mounts(_MOUNTS.read_text(errors="replace"))
    except OSError:
        return []


def is_server_container(environ: Mapping[str, str]) -> bool:
    """Whether this container was created to run a server, so that an upgrade replaces it with its files."""
    try:
        first = _FIRST_PROCESS.read_bytes().replace(b"\0", b" ")
    except OSError:
        first = b""
    return SERVER_VARIABLE in environ or b"wukong serve" in first


def is_temporary_by_choice(directory: Path, mounts: Iterable[Mount]) -> bool:
    """Whether the operator has mounted temporary storage for the directory: memory, or an emptyDir."""
    mount = find_mount(directory, mounts)
    return mount is not None and (mount.kind in IN_MEMORY or _EMPTY_DIR in mount.source)


def data_loss_reason(directory: Path, mounts: Iterable[Mount]) -> str:
    """Return why files in the directory would be lost with the container; "" if it is on a persistent volume."""
    mount = find_mount(directory, mounts)
    if mount is None:
        return ""
    if mount.point == Path("/"):
        return "in the container itself"
    if _ANONYMOUS_VOLUME.search(mount.source):
        return "in an anonymous volume"
    if mount.kind in IN_MEMORY:
        return "in memory"
    return "in an emptyDir" if _EMPTY_DIR in mount.source else ""


def find_mount(directory: Path, mounts: Iterable[Mount]) -> Mount | None:
    """Return the mount that a directory is on; None without a mount table."""
    path = Path(os.path.realpath(directory))
    candidates = [mount for mount in mounts if path.is_relative_to(mount.point)]
    # A later mount covers an earlier one at the same point, and `max` returns the first of equal ones.
    return max(reversed(candidates), key=lambda mount: len(mount.point.parts), default=None)
