"""Checks the disk of the data directory: free space, inodes, file system, and latency of durable writes."""

import errno
import os
import tempfile
import time
from pathlib import Path
from typing import Final

from rich.filesize import decimal

from wukong.cli.container.storage import nearest_existing
from wukong.cli.doctor.check_result import ERROR, NOTE, OK, WARNING, CheckResult, not_checked
from wukong.store.disk_usage import (
    FULL_DISK_ADVICE,
    DiskLevel,
    DiskUsage,
    disk_level,
    read_disk_usage,
    reserve_bytes_for,
)
from wukong.util.mounts import IN_MEMORY, current_mounts, find_mount
from wukong.util.process import sync_file

CHECK: Final = "disk"

PROBES: Final = 16
PROBE_BYTES: Final = 4_096
PROBE_TIMEOUT_S: Final = 10.0
SLOW_S: Final = 0.02
VERY_SLOW_S: Final = 0.1

FEW_INODES_SHARE: Final = 0.02

_NETWORK: Final = ("nfs", "cifs", "smb", "9p", "afs", "ceph", "glusterfs", "lustre", "virtiofs", "fuse")


def check_disk(directory: Path, reserve_bytes: int | None = None) -> list[CheckResult]:
    """Check free space, inodes, file system and write latency of the data directory's disk.

    `reserve_bytes` is the configured `wukong.diskReserveBytes`.
    """
    existing = nearest_existing(directory)
    try:
        inodes, space = os.statvfs(existing), read_disk_usage(existing)
        mount = find_mount(existing, current_mounts())
    except OSError as error:
        return [not_checked(CHECK, f"{directory}: {error.strerror}")]
    return [
        evaluate_free_space(directory, space, reserve_bytes_for(space.total_bytes, reserve_bytes)),
        *evaluate_inodes(directory, inodes.f_files, inodes.f_favail),
        evaluate_file_system(directory, mount.kind if mount is not None else ""),
        _check_write_latency(directory, existing),
    ]


def evaluate_free_space(directory: Path, space: DiskUsage, reserve_bytes: int) -> CheckResult:
    """Evaluate the free disk space against the reserve below which the server refuses messages."""
    free, total, _ = space
    if not total:
        return not_checked(CHECK, f"{directory}: its file system does not report its free space")
    used_percent = 100 * (1 - free / total)
    text = f"the disk of {directory} is {used_percent:.0f} % full: {decimal(free)} of {decimal(total)} are free"
    level = disk_level(space, reserve_bytes)
    if level == DiskLevel.OK:
        return CheckResult(CHECK, OK, text)
    consequence = f"messages are rejected when less than {decimal(reserve_bytes)} is free (wukong.diskReserveBytes)"
    advice = f"{FULL_DISK_ADVICE}; never delete files in the data directory by hand"
    return CheckResult(CHECK, ERROR if level >= DiskLevel.FULL else WARNING, f"{text}; {consequence}", advice)


def evaluate_inodes(directory: Path, count: int, free_count: int) -> list[CheckResult]:
    """Report an error if few inodes are free. File systems without a limit report 0 of them."""
    if not count or free_count > FEW_INODES_SHARE * count:
        return []
    text = f"the file system of {directory} has {free_count:,} of {count:,} inodes left"
    return [CheckResult(CHECK, ERROR, text, "free some inodes by deleting files that don't belong to Wukong")]


def evaluate_file_system(directory: Path, kind: str) -> CheckResult:
    """Warn about file systems that are slow, volatile or lack reliable locks."""
    local = "use a local disk (ext4 or xfs)"
    if kind.startswith(_NETWORK):
        text = (
            f"{directory} is on {kind}, a network or user-space file system: locks and fdatasync may be unreliable "
            "there, and acknowledged messages could be lost"
        )
        return CheckResult(CHECK, WARNING, text, local)
    if kind in IN_MEMORY:
        return CheckResult(
            CHECK, WARNING, f"{directory} is on {kind}, so its data is lost when the machine restarts", local
        )
    if kind == "overlay":
        text = f"{directory} is not on a volume, so its data is lost when the container is removed"
        return CheckResult(CHECK, NOTE, text, "mount a volume there")
    if not kind:
        return not_checked(CHECK, "this system does not report the file system")
    return CheckResult(CHECK, OK, f"file system: {kind}")


def _check_write_latency(directory: Path, existing: Path) -> CheckResult:
    """Measure the latency of durable writes with a temporary file. Blocks for up to PROBE_TIMEOUT_S and one write."""
    if not os.access(existing, os.W_OK | os.X_OK):
        return not_checked(CHECK, f"write latency, because this user has no permission to write to {existing}")
    latencies_s: list[float] = []
    try:
        with tempfile.TemporaryFile(dir=existing, buffering=0) as file:
            while len(latencies_s) < PROBES and sum(latencies_s) < PROBE_TIMEOUT_S:
                started = time.perf_counter()
                file.write(bytes(PROBE_BYTES))
                sync_file(file.fileno())
                latencies_s.append(time.perf_counter() - started)
    except OSError as error:
        text = f"a test write in {existing} failed: {error.strerror}"
        is_full = error.errno in (errno.ENOSPC, errno.EDQUOT)
        advice = "repair the disk, or copy the data directory to a new disk and keep the old one"
        if is_full:
            advice = "leave the files in the data directory alone, and free disk space there"
        return CheckResult(CHECK, ERROR, text, f"the server would stop after this error; {advice}")
    return evaluate_write_latency(directory, latencies_s)


def evaluate_write_latency(directory: Path, latencies_s: list[float]) -> CheckResult:
    """Evaluate the median latency of durable writes, since every message waits for one."""
    median, worst = sorted(latencies_s)[len(latencies_s) // 2], max(latencies_s)
    text = f"a durable write in {directory} takes {1000 * median:.1f} ms ({1000 * worst:.1f} ms at worst)"
    if median < SLOW_S:
        return CheckResult(CHECK, OK, text)
    level = ERROR if median >= VERY_SLOW_S else WARNING
    advice = "use an SSD, or check whether other programs are writing to this disk"
    return CheckResult(CHECK, level, f"{text}; every message waits for such a write", advice)
