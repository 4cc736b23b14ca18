"""Returns the disk space of deleted messages by compacting their key ranges.

RocksDB keeps deleted rows on disk until it compacts their files, which for old messages may never happen. Each node
therefore adds up what was deleted, and compacts a range when that frees enough space, one range at a time and in a
thread. See docs/retention.md.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

from wukong.channel.effects import MessagesRemoved
from wukong.channel.queries import log_key
from wukong.errors import DataError
from wukong.limits import MIB

log = logging.getLogger(__name__)

# Deletions of less than this wait for more, or for RocksDB's own compaction.
MIN_BYTES: Final = 4 * MIB
# Wait this long after the first deletion, because retention deletes many messages at once.
DELAY_S: Final = 2.0
RETRY_S: Final = 60.0


@dataclass
class _Range:
    """Range of deleted keys in a slot, from the first to the last one."""

    first: bytes
    last: bytes
    bytes: int
    is_erased: bool

    def include(self, other: "_Range") -> None:
        """Merge another range of deleted keys into this one. Including itself changes nothing."""
        if other is self:
            return
        self.first, self.last = min(self.first, other.first), max(self.last, other.last)
        self.bytes += other.bytes
        self.is_erased |= other.is_erased


class Compactor:
    """Background task that compacts the key ranges of deleted messages.

    compact: blocking function of the store; raises OSError or DataError. prefix: key prefix of a slot's current rows.
    is_disk_low: if true, even small ranges are compacted. wait_until_written: until the store has the deletions.
    Pending ranges are kept in memory and lost at a restart.
    """

    def __init__(
        self,
        compact: Callable[[bytes, bytes], None],
        prefix: Callable[[int], bytes],
        *,
        delay_s: float = DELAY_S,
        min_bytes: int = MIN_BYTES,
        is_disk_low: Callable[[], bool] = lambda: False,
        wait_until_written: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._compact = compact
        self._prefix = prefix
        self._delay_s = delay_s
        self._min_bytes = min_bytes
        self._is_disk_low = is_disk_low
        self._wait_until_written = wait_until_written
        # One range per slot and log, so at most two per slot.
        self._ranges: dict[tuple[int, bool], _Range] = {}
        self._range_due = asyncio.Event()
        self.compactions = 0

    def add_deleted(self, slot: int, effect: MessagesRemoved) -> None:
        """Record removed messages; schedule a compaction if they were erased, free much space, or the disk is low."""
        first, last = (log_key(effect.channel, seq, is_cmd=effect.is_cmd) for seq in (effect.first, effect.last))
        new = _Range(first, last, effect.bytes, effect.is_erased)
        found = self._ranges.setdefault((slot, effect.is_cmd), new)
        found.include(new)
        if self._is_worthwhile(found):
            self._range_due.set()

    def _is_worthwhile(self, found: _Range) -> bool:
        # Erased messages must disappear from the disk, however small they are.
        return found.is_erased or found.bytes >= self._min_bytes or self._is_disk_low()

    async def run(self) -> None:
        """Compact the key ranges of deleted messages as they become due, until cancelled.

        A compaction that has started runs to its end."""
        while True:
            await self._range_due.wait()
            await asyncio.sleep(self._delay_s)
            self._range_due.clear()
            for key in [key for key, found in self._ranges.items() if self._is_worthwhile(found)]:
                slot, _ = key
                found = self._ranges.pop(key)
                if self._wait_until_written is not None:
                    await self._wait_until_written()
                prefix = self._prefix(slot)
                try:
                    await asyncio.to_thread(self._compact, prefix + found.first, prefix + found.last + b"\x00")
                except (OSError, DataError) as error:
                    log.error("the disk space of deleted messages could not be freed: %s", error)
                    await asyncio.sleep(RETRY_S)
                    # More messages of the same log may have been deleted meanwhile.
                    self._ranges.setdefault(key, found).include(found)
                    self._range_due.set()
                else:
                    self.compactions += 1
