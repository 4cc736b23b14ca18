"""Keeps a node's record of its clock on disk, so that no restart makes a wrong clock trusted."""

import asyncio
import logging
import math
from pathlib import Path
from typing import Final

from wukong.store.clock_file import read_clock_file, write_clock_file
from wukong.util.aging import SAVE_INTERVAL_S, Aging, AgingRecord
from wukong.util.clock import Clock
from wukong.util.log_throttle import LogThrottle

log = logging.getLogger(__name__)

_CHECK_INTERVAL_S: Final = 1.0


class ClockKeeper:
    """Creates and saves the node's `Aging`. first_ms, last_ms: the oldest and newest time known to the log, or 0."""

    def __init__(self, data_dir: Path, clock: Clock, first_ms: int, last_ms: int) -> None:
        self._data_dir, self._clock = data_dir, clock
        record = read_clock_file(data_dir) or AgingRecord(
            last_ms or clock.now_ms(), steady_ms=max(last_ms - first_ms, 0) if first_ms else 0, is_provisional=True
        )
        self.aging = Aging(clock, record)
        self._saved_revision, self._saved_s = -1, -math.inf
        self._may_warn = LogThrottle(clock, 3_600.0)

    async def save(self) -> None:
        """Write the record. If that fails, the next start doubts more time, which deletes nothing early."""
        record, revision = self.aging.copy_record(), self.aging.revision
        try:
            await asyncio.to_thread(write_clock_file, self._data_dir, record)
        except OSError as error:
            if self._may_warn():
                log.warning("cannot save the time in %s, and will retry: %s", self._data_dir, error.strerror)
        else:
            self._saved_revision, self._saved_s = revision, self._clock.monotonic()

    async def run(self) -> None:
        """Watch the clock, and save the record after each jump and at intervals, until cancelled."""
        while True:
            await asyncio.sleep(_CHECK_INTERVAL_S)
            self.aging.observe()
            is_old = self._clock.monotonic() - self._saved_s >= SAVE_INTERVAL_S
            if is_old or self.aging.revision != self._saved_revision:
                await self.save()
