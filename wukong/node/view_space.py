"""Tells when a backup, or a copy to another node, is about to fill the node's disk.

Both read a view of the store, which keeps the table files of its moment on disk after compactions have replaced them.
"""

import asyncio
import os
from contextlib import suppress
from pathlib import Path

from wukong.node.disk_monitor import POLL_INTERVAL_S, DiskMonitor
from wukong.store.rocks import RocksStore
from wukong.util import paths


class ViewSpace:
    """Measures the disk space that one view keeps in use."""

    def __init__(self, store: RocksStore, disk: DiskMonitor) -> None:
        self._store, self._disk = store, disk
        self._files_at_start: set[str] = set()

    async def record_start(self) -> None:
        """List the files that a view which is opened now can keep. Raises OSError."""
        self._files_at_start = set(await asyncio.to_thread(os.listdir, self._store.path))

    async def excess_bytes(self, checkpoint: Path | None = None) -> int:
        """The space that closing the view would free, if the node needs that space; otherwise 0. Raises OSError.

        checkpoint: a folder of hard links that is deleted together with the view."""
        if not self._disk.is_low:
            return 0
        kept_bytes = await asyncio.to_thread(self._measure_kept_bytes, checkpoint)
        # A view that keeps little is not why the disk is low, and may be the operator's way to save the data.
        return kept_bytes if kept_bytes > max(self._disk.available_bytes, self._disk.reserve_bytes // 2) else 0

    async def wait_for_excess(self) -> int:
        """Wait until the node needs the space of a view that is opened now, and return its size in bytes."""
        while True:
            with suppress(OSError):  # for example, for lack of file descriptors
                if not self._files_at_start:
                    await self.record_start()
                if excess_bytes := await self.excess_bytes():
                    return excess_bytes
            await asyncio.sleep(POLL_INTERVAL_S)

    def _measure_kept_bytes(self, checkpoint: Path | None) -> int:
        kept_bytes = 0
        for name in self._store.unused_files() & self._files_at_start:
            with suppress(FileNotFoundError):
                kept_bytes += Path(self._store.path, name).stat().st_size
        for path in paths.list_tree(checkpoint) if checkpoint else ():
            # A file that also has a name outside the checkpoint is still in use, or was counted above.
            if paths.is_file(path) and (status := path.stat()).st_nlink == 1:
                kept_bytes += status.st_size
        return kept_bytes
