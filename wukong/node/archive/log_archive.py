"""Keeps the log by time: saves applied entries to the archive, and deletes them from all files when they are old."""

import asyncio
import logging
from contextlib import suppress
from itertools import groupby
from typing import Final

from wukong.channel.commands import entry_time_ms
from wukong.limits import MIB, MINUTE_MS
from wukong.node.archive.files import ArchiveFiles
from wukong.node.archive.reader import LogReader
from wukong.raft.log import REGULAR, Entry
from wukong.raft.runtime import Runtime
from wukong.raft.wal import Wal
from wukong.util.aging import Aging
from wukong.util.clock import Clock
from wukong.util.log_throttle import LogThrottle
from wukong.util.metrics import MetricSpec, gauge

log = logging.getLogger(__name__)

_MAX_PERIOD_MS: Final = 15 * MINUTE_MS
_CHECKS_PER_PERIOD: Final = 3
_BATCH_BYTES: Final = 2 * MIB
_REPLICATION_S: Final = 0.5
"""Time in which the followers get an applied entry. It stays in memory for that long."""
_WARNING_INTERVAL_S: Final = 3_600.0
_LOW_DISK: Final = "the disk has too little free space"


class LogArchive:
    """Fills and empties a node's log archive. Call `load` before the runtime starts, and `run` after that.

    clock: the one that stamps the entries."""

    def __init__(
        self, files: ArchiveFiles, wal: Wal, runtime: Runtime, clock: Clock, *, retention_ms: int, limit_bytes: int
    ) -> None:
        self.reader = LogReader(files, wal.logs)
        self.aging = Aging.trusting(clock.now_ms)
        """A node's core replaces it."""
        self._files = files
        self._wal = wal
        self._runtime = runtime
        self._clock = clock
        self._period_ms = min(_MAX_PERIOD_MS, retention_ms // 4)
        """A file has the entries of one period, and the time at which that begins."""
        # With one period to spare, a retention of a day is enough for daily backups.
        self._max_age_ms = retention_ms + 2 * self._period_ms
        self._configured_bytes = self._limit_bytes = limit_bytes
        self._saving = asyncio.Lock()
        self._is_too_large = asyncio.Event()
        self._may_warn = LogThrottle(clock, _WARNING_INTERVAL_S)
        runtime.before_trim = self._save

    def metrics(self) -> list[MetricSpec]:
        return [
            gauge("wukong_log_archive_bytes", "Size of the log archive.", lambda: self._files.size_bytes),
            gauge("wukong_log_archive_age_seconds", "Age of the oldest file of the log archive.", self._age_s),
        ]

    def _age_s(self) -> float:
        oldest_ms = self._files.oldest_ms
        return 0 if oldest_ms is None else (self._clock.now_ms() - oldest_ms) / 1000

    async def load(self) -> None:
        """Find the archive's files of earlier starts."""
        try:
            await asyncio.to_thread(self._files.load, [each.last_index for each in self._wal.logs])
        except OSError as error:
            self._warn(str(error))

    def set_spare_disk_bytes(self, spare_bytes: int, floor_bytes: int = 0) -> None:
        """Limit the archive's growth after a measurement of the disk. A negative number shrinks it, to the floor."""
        self._limit_bytes = min(self._configured_bytes, max(floor_bytes, self._files.size_bytes + spare_bytes))
        if self._files.size_bytes > self._limit_bytes:
            self._is_too_large.set()

    async def run(self) -> None:
        """Delete entries that are too old or don't fit, until cancelled."""
        await asyncio.gather(self._expire_regularly(), self._shrink_on_demand())

    async def purge(self) -> None:
        """Delete all entries that are applied now from the archive and the write-ahead log. Raises OSError."""
        await self._trim_wal(self._applied())
        async with self._saving:
            await asyncio.to_thread(self._files.delete_expired, lambda _: True)

    def _applied(self) -> list[int]:
        return [self._runtime.applied_index(slot) for slot in range(self._runtime.group_count)]

    # -- saving

    async def _save(self, slot: int, until: int) -> None:
        """Add a slot's entries up to an applied index to the archive. A failure only leaves a gap."""
        memory = self._wal.logs[slot]
        async with self._saving:
            while (after := self._files.ranges[slot][1]) < until:
                if after < memory.base_index:
                    # A snapshot has skipped entries, or the archive is new.
                    await asyncio.to_thread(self._skip, slot, memory.base_index)
                    continue
                following = memory.entries_from(after + 1, _BATCH_BYTES)[: until - after]
                entries = [memory[after - memory.base_index], *following]
                await asyncio.to_thread(self._write, slot, entries, self._clock.now_ms())
                await self._shrink()

    def _write(self, slot: int, entries: list[Entry], now_ms: int) -> None:
        """Append entries to the files of their periods, in a thread. The first is only their predecessor."""
        times, start = entry_times(entries[1:], now_ms), 0
        try:
            if not self._limit_bytes:
                raise OSError(_LOW_DISK)
            for period, in_period in groupby(times, lambda ms: ms // self._period_ms):
                end = start + len(list(in_period))
                self._files.append(slot, entries[start : end + 1], period * self._period_ms)
                start = end
        except OSError as error:
            self._warn(str(error))
            self._skip(slot, entries[-1][1], times[0])

    def _skip(self, slot: int, index: int, time_ms: int = 0) -> None:
        # A file that cannot be deleted is tried again, and reported, when it expires.
        with suppress(OSError):
            self._files.skip_to(slot, index, time_ms)

    def _warn(self, cause: str) -> None:
        if self._may_warn():
            log.warning(
                "the log archive cannot keep entries for as long as wukong.logArchiveRetention specifies: %s. "
                "Backups and nodes that need older entries get a full copy of the data instead",
                cause,
            )

    # -- deleting

    async def _shrink_on_demand(self) -> None:
        while await self._is_too_large.wait():
            self._is_too_large.clear()
            await self._shrink()

    async def _shrink(self) -> None:
        if self._files.size_bytes > self._limit_bytes:
            is_configured = self._limit_bytes == self._configured_bytes
            self._warn("the archive has reached its size limit, wukong.logArchiveBytes" if is_configured else _LOW_DISK)
            with suppress(OSError):  # as in `_skip`
                await asyncio.to_thread(self._files.shrink, self._limit_bytes)

    async def _expire_regularly(self) -> None:
        while True:
            await self.expire()
            await asyncio.sleep(self._period_ms / _CHECKS_PER_PERIOD / 1000)

    async def expire(self) -> None:
        """Delete the entries that are too old from the archive and the write-ahead log."""
        # On a quiet server, nothing else moves entries to the archive, which alone knows their age.
        for slot, index in enumerate(self._applied()):
            await self._save(slot, index)
        try:
            await asyncio.to_thread(self._files.delete_expired, self._is_expired)
        except OSError as error:
            log.error("cannot delete old files of the log archive, which may contain erased messages: %s", error)
        # Entries that only didn't fit stay in the log until they expire: a running snapshot may need them.
        if (dropped_ms := self._files.dropped_ms) is not None and self._is_expired(dropped_ms):
            self._files.dropped_ms = None
            await self._trim_wal([base for base, _ in self._files.ranges])

    def _is_expired(self, time_ms: int) -> bool:
        return self.aging.has_outlived(time_ms, self._max_age_ms)

    async def _trim_wal(self, indexes: list[int]) -> None:
        """Return when no file of the write-ahead log has a slot's entries up to its index."""
        while self._wal.has_entries_up_to(indexes):
            # A segment is deleted as a whole, so its later entries have to go too. The archive keeps them.
            applied = self._applied()
            await asyncio.sleep(_REPLICATION_S)
            if self._wal.has_entries_up_to(indexes):
                self._runtime.trim_up_to(applied)


def entry_times(entries: list[Entry], now_ms: int) -> list[int]:
    """When each entry was proposed, never falling or in the future. Raft's own entries get the time of the next one."""
    times: list[int] = []
    latest_ms = 0
    for count, (command, _, _) in enumerate(entries, 1):
        if command[0] == REGULAR and len(command) > 1:
            latest_ms = max(latest_ms, min(entry_time_ms(memoryview(command)[1:]), now_ms))
            times += [latest_ms] * (count - len(times))
    return times + [now_ms] * (len(entries) - len(times))
