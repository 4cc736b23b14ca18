"""Measures the resources of a node: CPU, memory, and the disk of its data directory."""

import asyncio
import logging
import math
from functools import partial

import msgspec
import psutil

from wukong.node.disk_monitor import DiskMonitor
from wukong.util import process
from wukong.util.metrics import MetricSpec, gauge

log = logging.getLogger(__name__)

INTERVAL_S = 5.0


class ResourceUsage(msgspec.Struct, frozen=True):
    """Resources used by the node's process and its workers. 0 for unknown values."""

    cpu_percent: float = 0.0
    """Percent of one core, on average since the last measurement."""
    cores: int = 0
    memory_bytes: int = 0
    machine_memory_bytes: int = 0
    disk_free_bytes: int = 0
    """Space that this process can still use."""
    disk_bytes: int = 0
    """Size of the data directory's file system."""
    disk_reserve_bytes: int = 0
    """Free space that the node keeps in reserve, see store/disk_usage.py."""
    disk: str = ""
    """Warning about disk space: `low`, or `full` if nothing new is stored; empty for none."""
    disk_pending_bytes: int = 0
    """Free space that the database is about to use, in addition to the reserve."""

    @property
    def disk_used_percent(self) -> float | None:
        return round(100 * (1 - self.disk_free_bytes / self.disk_bytes), 1) if self.disk_bytes else None


class ResourceMonitor:
    """Measures resource usage every INTERVAL_S. Free disk space comes from the node's DiskMonitor."""

    def __init__(self, disk: DiskMonitor) -> None:
        self._disk = disk
        self._process = psutil.Process()
        self._workers: dict[int, psutil.Process] = {}
        self.usage = ResourceUsage()

    async def run(self) -> None:
        """Update `usage` every INTERVAL_S until cancelled. Measures in a thread, because a network disk may block."""
        while True:
            try:
                self.usage = await asyncio.to_thread(self.measure)
            except (psutil.Error, OSError) as error:
                log.debug("resource usage cannot be measured: %s", type(error).__name__)
            await asyncio.sleep(INTERVAL_S)

    def measure(self) -> ResourceUsage:
        """Measure the current resource usage. Blocks. Raises psutil.Error, OSError."""
        disk = self._disk
        # Keep the objects: cpu_percent is measured since the last call on the same object.
        self._workers = {proc.pid: self._workers.get(proc.pid, proc) for proc in self._process.children()}
        processes = (self._process, *self._workers.values())
        return ResourceUsage(
            cpu_percent=round(sum(proc.cpu_percent() for proc in processes), 1),
            cores=psutil.cpu_count() or 0,
            memory_bytes=sum(proc.memory_info().rss for proc in processes),
            machine_memory_bytes=psutil.virtual_memory().total,
            disk_free_bytes=disk.usage.free_bytes,
            disk_bytes=disk.usage.total_bytes,
            disk_reserve_bytes=disk.reserve_bytes if disk.usage.total_bytes else 0,
            disk="full" if disk.is_full else "low" if disk.is_low else "",
            disk_pending_bytes=disk.usage.pending_bytes,
        )

    def metrics(self) -> list[MetricSpec]:
        own = self._process
        return [
            gauge("process_virtual_memory_bytes", "Virtual memory of the server.", lambda: own.memory_info().vms),
            gauge("process_start_time_seconds", "Start time of the server, as a Unix timestamp.", own.create_time),
            gauge("process_max_fds", "Maximum number of open file descriptors.", process.open_file_limit),
            gauge("wukong_disk_free_bytes", "Free space on the data disk.", partial(self._disk_bytes, free=True)),
            gauge("wukong_disk_size_bytes", "Size of the data disk.", partial(self._disk_bytes, free=False)),
        ]

    def _disk_bytes(self, *, free: bool) -> float:
        """Free or total bytes of the disk; NaN before it is measured, so that no alert takes it for a full one."""
        if not self.usage.disk_bytes:
            return math.nan
        return self.usage.disk_free_bytes if free else self.usage.disk_bytes
