"""Compaction of the key ranges in which messages were deleted, content was erased or a long queue was drained.

RocksDB keeps old rows on disk until it compacts their files, which for old messages may never happen. The compactor
does that when it frees enough space, and for a purge (purge.py). See docs/design/erasure.md.
"""

import asyncio
import logging
from collections.abc import Callable
from typing import Final

from wukong.channel.integrations import backlogs
from wukong.channel.queries import log_key
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import ContentErased, MessagesRemoved
from wukong.errors import DataError
from wukong.limits import GIB, MIB
from wukong.node.node import Node
from wukong.store.overlay import prefix_end
from wukong.store.rocks import RocksStore
from wukong.store.stale_ranges import KeyRange
from wukong.store.table_files import TableFiles

log = logging.getLogger(__name__)

# Deletions of less than this wait for more, or for RocksDB's own compaction.
MIN_BYTES: Final = MIB
# To free a byte, at most this many are rewritten.
REWRITE_RATIO: Final = 10
# Wait this long after the first deletion, because retention deletes many messages at once.
DELAY_S: Final = 2.0
RETRY_S: Final = 60.0
_BATCH_BYTES: Final = GIB
_PARTS_COUNT: Final = 16


class Compactor:
    """Records where rows were deleted, and rewrites those parts of the store in a thread.

    is_disk_low: if true, even small deletions are compacted."""

    def __init__(self, store: RocksStore, node: Node, is_disk_low: Callable[[], bool]) -> None:
        self._store = store
        self._node = node
        self._is_disk_low = is_disk_low
        self._stale = node.generations.stale_ranges
        self._compacting = asyncio.Lock()
        self._deleted_bytes = 0
        self._worthwhile_bytes = MIN_BYTES
        self._may_be_worthwhile = asyncio.Event()
        self.remaining_bytes = 0
        """Size of the files that the running compaction has yet to rewrite."""

    def add_deleted(self, slot: int, effect: MessagesRemoved | ContentErased) -> None:
        """Record a deletion while its entry is applied, before the store has it."""
        prefix = self._node.generations.prefix(slot)
        # Only stored messages are left out, so no other kind of row with a copy of the content can be missed.
        self._stale.add(prefix, prefix + row_keys.MESSAGE)
        self._stale.add(prefix + prefix_end(row_keys.MESSAGE), prefix_end(prefix))
        if effect.channel is not None and not effect.is_cmd:
            # With the preceding seq, the ranges of consecutive deletions overlap, and become one.
            first, last = (log_key(effect.channel, seq, is_cmd=False) for seq in (effect.first - 1, effect.last))
            self._stale.add(prefix + first, prefix + last + b"\x00")
        if isinstance(effect, ContentErased):
            self._stale.add_erasure(self._node.states[slot].now_ms)
        else:
            self._deleted_bytes += effect.bytes
            if self._is_worthwhile():
                self._may_be_worthwhile.set()

    def add_drained(self, size_bytes: int) -> None:
        """Record that the queues of webhooks, bots and plugins have shrunk by so much."""
        for slot in range(self._node.slot_count):
            for start in (self._node.generations.prefix(slot) + each for each in backlogs.ROW_PREFIXES):
                self._stale.add(start, prefix_end(start))
        self._deleted_bytes += size_bytes
        if self._is_worthwhile():
            self._may_be_worthwhile.set()

    def _is_worthwhile(self) -> bool:
        return self._deleted_bytes >= self._worthwhile_bytes or self._is_disk_low()

    async def run(self) -> None:
        """Free the disk space of deleted messages, until cancelled."""
        while await self._may_be_worthwhile.wait():
            await asyncio.sleep(DELAY_S)
            self._may_be_worthwhile.clear()
            try:
                rewritten_bytes = self._store.table_files().overlapping_bytes(self._stale.ranges)
                self._worthwhile_bytes = max(MIN_BYTES, rewritten_bytes // REWRITE_RATIO)
                if self._is_worthwhile():
                    await self.compact()
            except (OSError, DataError) as error:
                log.error("the disk space of deleted messages could not be freed: %s; retrying later", error)
                await asyncio.sleep(RETRY_S)
                self._may_be_worthwhile.set()

    async def compact(self) -> None:
        """Rewrite the ranges of all deletions that are applied now. Raises OSError or DataError."""
        async with self._compacting:
            self._divide_large_ranges()
            ranges, deleted_bytes = list(self._stale.ranges), self._deleted_bytes
            await self._node.wait_until_written()
            # This deletes RocksDB's write-ahead log, which has the old rows too.
            await asyncio.to_thread(self._store.flush_memtables)
            while ranges:
                files = self._store.table_files()
                self.remaining_bytes = files.overlapping_bytes(ranges)
                batch = _first_batch(ranges, files)
                await asyncio.to_thread(self._store.compact, batch[0].start, batch[-1].end)
                self._stale.remove(batch)
                del ranges[: len(batch)]
            self._deleted_bytes -= deleted_bytes
            self._worthwhile_bytes, self.remaining_bytes = MIN_BYTES, 0

    def _divide_large_ranges(self) -> None:
        """Divide the ranges into parts, so that the progress shows, and a restart repeats only one part."""
        files, ranges = self._store.table_files(), self._stale.ranges
        part_bytes = max(_BATCH_BYTES, files.overlapping_bytes(ranges) // _PARTS_COUNT)
        self._stale.divide([start for each in ranges for start, _ in files.split(*each, part_bytes)])


def _first_batch(ranges: list[KeyRange], files: TableFiles) -> list[KeyRange]:
    """The first ranges that no whole file separates. One by one, each would rewrite the files that they share."""
    for count in range(1, len(ranges)):
        end = ranges[count - 1].end
        if files.bytes_within(end, ranges[count].start) or files.bytes_within(ranges[0].start, end) >= _BATCH_BYTES:
            return ranges[:count]
    return list(ranges)
