"""Size and free space of the data disk, and the reserve that must stay free.

The store and the log need the reserve to free space again: to compact deleted messages and to trim the log.
"""

import math
import os
from contextlib import suppress
from enum import IntEnum
from pathlib import Path
from typing import NamedTuple

from wukong.limits import DISK_LOW_SHARE, DISK_RESERVE_BYTES, DISK_RESERVE_SHARE, GIB, KIB, MIB

MAX_WRITE_BUFFER_BYTES = 32 * MIB
RESUME_FACTOR = 2
_MIN_WRITE_BUFFER_BYTES = 256 * KIB
_BUFFERS_PER_DISK = 512
_BUFFERS_PER_RESERVE = 24
"""Space for one compaction and the data that waits to be written, see rocks_options.py."""
_MIN_RESERVE_BYTES = 20 * MIB
"""Proposals that are in flight when the disk becomes full still arrive. They take several MiB on a disk of any size."""
_MIN_RESERVE_SHARE = 0.25
"""A disk that is too small for that keeps this share of its size, so that it can count as free again."""

FULL_DISK_ADVICE = (
    "enlarge the disk, or move backups off it; as a last resort, delete old messages with wukong retention and then "
    "run wukong purge --all, which can't be undone (see docs/resources.md, A disk that fills up)"
)


class DiskUsage(NamedTuple):
    """Size and free space of a file system."""

    free_bytes: int = 0
    """Free space that this process may use."""
    total_bytes: int = 0
    """0 if the file system does not report its size."""
    pending_bytes: int = 0
    """Part of the free space that the store is about to use."""

    @property
    def available_bytes(self) -> int:
        return self.free_bytes - self.pending_bytes


def read_disk_usage(path: Path) -> DiskUsage:
    """Measure size and free space of the file system that holds a path.

    Raises OSError. Network file systems may block for long."""
    result = os.statvfs(path)
    return DiskUsage(result.f_bavail * result.f_frsize, result.f_blocks * result.f_frsize)


def write_buffer_bytes_for(total_bytes: int) -> int:
    """Choose the size of RocksDB's write buffers for a data disk of total_bytes, when the store is opened.

    Smaller buffers mean smaller files, so that on a small disk the reserve has space for the output of a compaction."""
    if not total_bytes:
        return MAX_WRITE_BUFFER_BYTES
    return max(_MIN_WRITE_BUFFER_BYTES, min(MAX_WRITE_BUFFER_BYTES, total_bytes // _BUFFERS_PER_DISK))


def reserve_bytes_for(total_bytes: int, configured_bytes: int | None) -> int:
    """Free space to keep in reserve on a disk of total_bytes; below it, a node refuses new data.

    The store and the proposals in flight always need some, even if configured_bytes is less."""
    configured_bytes = configured_bytes or min(DISK_RESERVE_BYTES, int(DISK_RESERVE_SHARE * total_bytes))
    in_flight_bytes = min(_MIN_RESERVE_BYTES, int(_MIN_RESERVE_SHARE * total_bytes))
    return max(configured_bytes, _BUFFERS_PER_RESERVE * write_buffer_bytes_for(total_bytes), in_flight_bytes)


def resume_bytes_for(reserve_bytes: int, pending_bytes: int) -> int:
    """Free space with which a full disk accepts data again. It is rounded up, so that the printed figure is enough."""
    needed_bytes = RESUME_FACTOR * reserve_bytes + pending_bytes
    step_bytes = GIB if needed_bytes > 10 * GIB else GIB / 10 if needed_bytes > GIB else MIB
    return round(math.ceil(needed_bytes / step_bytes) * step_bytes)


class DiskLevel(IntEnum):
    """How scarce free disk space is, from OK to CRITICAL. Each level includes the ones before it."""

    OK = 0
    LOW = 1
    """Operators are warned, and the log is kept short."""
    FULL = 2
    """Free space is below the reserve: commands that make the data grow are refused."""
    CRITICAL = 3
    """Free space is below half of the reserve: only commands that free space are accepted."""


def low_limit_bytes(usage: DiskUsage, reserve_bytes: int) -> float:
    """Free disk space below which the level LOW begins."""
    return max(2 * reserve_bytes, DISK_LOW_SHARE * usage.total_bytes)


def disk_level(usage: DiskUsage, reserve_bytes: int, previous: DiskLevel = DiskLevel.OK) -> DiskLevel:
    """Classify free disk space as OK, LOW, FULL or CRITICAL, with hysteresis against the previous level.

    The previous level ends at RESUME_FACTOR times the space at which it begins. So compactions, which take space for a
    moment, cause no flapping."""
    if not usage.total_bytes:
        return DiskLevel.OK
    limits = low_limit_bytes(usage, reserve_bytes), reserve_bytes, reserve_bytes / 2
    begun = [
        usage.available_bytes < (RESUME_FACTOR * limit if level <= previous else limit)
        for level, limit in enumerate(limits, 1)
    ]
    return DiskLevel(sum(begun))


def is_read_only(directory: Path) -> bool:
    """Whether a directory, or else its nearest parent that exists, is mounted read-only for this process. Blocks."""
    for path in (directory, *directory.parents):
        with suppress(OSError):
            return bool(os.statvfs(path).f_flag & os.ST_RDONLY)
    return False
