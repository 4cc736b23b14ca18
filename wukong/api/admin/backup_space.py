"""Tells when a running backup is about to fill the node's disk.

A backup reads a snapshot, which keeps the table files of its moment on disk after compactions have replaced them.
"""

import asyncio
import os
from contextlib import suppress
from pathlib import Path

from wukong.node.disk_monitor import DiskMonitor
from wukong.store.rocks import RocksStore


class BackupSpace:
    """Measures the disk space that the running backup keeps in use. Its methods raise OSError."""

    def __init__(self, store: RocksStore, disk: DiskMonitor) -> None:
        self._store, self._disk = store, disk
        self._files_at_start: set[str] = set()

    async def record_start(self) -> None:
        """List the files that a snapshot which is opened now can keep."""
        self._files_at_start = set(await asyncio.to_thread(os.listdir, self._store.path))

    async def excess_bytes(self) -> int:
        """The space that cancelling the backup would free, if the node needs that space; otherwise 0."""
        if not self._disk.is_low:
            return 0
        kept_bytes = await asyncio.to_thread(self._measure_kept_bytes)
        # A backup that keeps little is not why the disk is low, and may be the operator's way to save the data.
        return kept_bytes if kept_bytes > max(self._disk.available_bytes, self._disk.reserve_bytes // 2) else 0

    def _measure_kept_bytes(self) -> int:
        kept_bytes = 0
        for name in self._store.unused_files() & self._files_at_start:
            with suppress(FileNotFoundError):
                kept_bytes += Path(self._store.path, name).stat().st_size
        return kept_bytes
