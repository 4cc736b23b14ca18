"""The free space that backups of a running server leave on their disk, because the server may use the same disk."""

import errno
from pathlib import Path
from typing import Final

from wukong.limits import MIB
from wukong.store.disk_usage import RESUME_FACTOR, read_disk_usage, reserve_bytes_for
from wukong.util.metrics import format_bytes

_MANIFESTS_BYTES: Final = MIB


def server_room_bytes(total_bytes: int) -> int:
    """The space to leave free on a disk of this size."""
    return RESUME_FACTOR * reserve_bytes_for(total_bytes, None)


def require_server_room(folder: Path, size_bytes: int) -> None:
    """Raise OSError unless a full backup can write this much, and still be completed. Blocks."""
    usage = read_disk_usage(folder)
    room_bytes = server_room_bytes(usage.total_bytes)
    if usage.total_bytes and usage.free_bytes - size_bytes - _MANIFESTS_BYTES < room_bytes:
        raise OSError(
            errno.ENOSPC,
            f"the full backup was canceled, because it would leave less than {format_bytes(room_bytes)} free on the "
            "backup disk, which a server on the same disk may need. Free up space, or back up to another disk",
        )
