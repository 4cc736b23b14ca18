"""Monitors free space on the data disk, so that the node can refuse new data before the disk is full.

Every node stores all data, so each log entry also takes space on this disk. The disk is measured at regular intervals,
and at once when the log may have used half of the space that was free. The reserve holds the entries that are
still in flight then.
"""

import asyncio
import logging
import math
from collections.abc import Callable
from typing import Final

from wukong.store.disk_usage import (
    DiskLevel,
    DiskUsage,
    disk_level,
    low_limit_bytes,
    reserve_bytes_for,
    resume_bytes_for,
)
from wukong.util.tasks import wait_for_event

log = logging.getLogger(__name__)

LOW_DISK_POLL_S: Final = 0.25
"""Interval of measurements while little space is free."""
POLL_INTERVAL_S: Final = 1.0
"""Interval of measurements while enough space is free. Growth through the log triggers one earlier (`add_log_bytes`),
and other programs do not fill that much in a second."""
LOG_SHARE: Final = 0.25
"""Size limit of the log while little space is free, as a share of the reserve."""
DISK_BYTES_PER_LOG_BYTE: Final = 4
"""Upper limit of the disk space that a byte in the log takes: in the log itself, the store's write-ahead log and the
rows."""


class DiskMonitor:
    """Background task that tracks how much disk space is free.

    read_usage: blocking function that measures the disk. reserve_bytes: configured reserve, if any. Until the first
    measurement the disk counts as free.
    """

    def __init__(self, read_usage: Callable[[], DiskUsage] = DiskUsage, reserve_bytes: int | None = None) -> None:
        self._read_usage = read_usage
        self._configured_reserve_bytes = reserve_bytes
        self._refresh_due = asyncio.Event()
        self._grown_bytes = 0
        self._may_grow_bytes = math.inf
        """Growth that triggers the next measurement."""
        self.usage = DiskUsage()
        self.level = DiskLevel.OK

    @property
    def is_low(self) -> bool:
        return self.level >= DiskLevel.LOW

    @property
    def is_full(self) -> bool:
        return self.level >= DiskLevel.FULL

    @property
    def is_critical(self) -> bool:
        return self.level >= DiskLevel.CRITICAL

    @property
    def reserve_bytes(self) -> int:
        """Free disk space below which new data is refused; it is reserved for compactions and trimming."""
        return reserve_bytes_for(self.usage.total_bytes, self._configured_reserve_bytes)

    @property
    def resume_bytes(self) -> int:
        """Free space from which a full disk counts as free again."""
        return resume_bytes_for(self.reserve_bytes, self.usage.pending_bytes)

    @property
    def available_bytes(self) -> int:
        """Free space above the reserve at the last measurement."""
        return max(0, self.usage.available_bytes - self.reserve_bytes)

    @property
    def spare_bytes(self) -> int:
        """Free space that the log archive may take. It turns negative before the disk counts as low."""
        return self.available_bytes - int(low_limit_bytes(self.usage, self.reserve_bytes))

    @property
    def archive_floor_bytes(self) -> int:
        """Size that the log archive may keep even without spare space. It falls to 0 as the disk becomes full.

        A full backup may fill the disk down to twice the reserve before it is canceled. The incremental backup that
        replaces it needs the newest entries."""
        return 0 if self.is_full else min(self.reserve_bytes, self.available_bytes)

    def update(self, usage: DiskUsage) -> None:
        """Store a measurement of the free disk space, and derive from it whether the disk is low, full or critical."""
        if not usage.total_bytes:
            return  # this file system does not report its size
        self.usage = usage
        reserve = self.reserve_bytes
        self.level = disk_level(usage, reserve, self.level)
        # A full disk keeps filling with entries of the other nodes, until this node suspends its log.
        next_bytes = reserve / 2 if self.is_full else reserve
        self._may_grow_bytes = math.inf if self.is_critical else max(0.0, usage.available_bytes - next_bytes) / 2

    def add_log_bytes(self, log_bytes: int) -> None:
        """Count bytes added to the log or received in a snapshot, and measure the disk early if they may fill it."""
        self._grown_bytes += DISK_BYTES_PER_LOG_BYTE * log_bytes
        if self._grown_bytes > self._may_grow_bytes:
            self._refresh_due.set()

    async def refresh(self) -> None:
        """Measure the free disk space now, in a thread, and update `usage` and `level`."""
        self._refresh_due.clear()
        self._grown_bytes = 0
        try:
            self.update(await asyncio.to_thread(self._read_usage))
        except OSError as error:
            log.debug("cannot measure the free disk space: %s", error)

    async def run(self, on_refresh: Callable[[], None]) -> None:
        """Measure the free disk space regularly until cancelled, and call on_refresh after each measurement."""
        while True:
            await self.refresh()
            on_refresh()
            await wait_for_event(self._refresh_due, LOW_DISK_POLL_S if self.is_low else POLL_INTERVAL_S)
