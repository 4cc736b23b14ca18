"""Key ranges whose deleted or overwritten rows may still be in this node's files, and since when an erasure waits.

The rows belong to this node alone. Each is written before the deletion that it describes, and writes reach the disk in
their order, so no crash keeps the deletion and loses its range.

    META_PREFIX "c" start  -> end of a range
    META_PREFIX "e"        -> time of the oldest erasure that is not purged (u64)
    META_PREFIX "t"           the store has recorded its ranges; missing in restored stores and those of version 0.6
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from operator import attrgetter
from typing import Final, NamedTuple

from wukong.store.interface import Store
from wukong.store.overlay import prefix_end

RANGES_LIMIT_COUNT: Final = 1_024
"""A further range is merged with a neighbour."""
_KEY_LIMIT_BYTES: Final = 256


class KeyRange(NamedTuple):
    """The keys with start <= key < end."""

    start: bytes
    end: bytes


class StaleRanges:
    """The durable list of ranges that wait for a compaction. Its methods raise OSError if the store has failed."""

    def __init__(self, store: Store, meta_prefix: bytes) -> None:
        self._store = store
        self._meta_prefix = meta_prefix
        self._prefix, self._time_key, self._tracked_key = (meta_prefix + kind for kind in (b"c", b"e", b"t"))
        rows = store.scan(self._prefix, prefix_end(self._prefix))
        self.ranges = [KeyRange(key.removeprefix(self._prefix), end) for key, end in rows]
        """Sorted, and without overlaps."""
        row = store.get(self._time_key)
        self.erased_at_ms = None if row is None else int.from_bytes(row, "big")
        """Time of the oldest erasure that is not purged."""
        self._erased_during_purge_ms: int | None = None

    def add_unrecorded(self, slot_count: int, now_ms: int) -> None:
        """At the first start with a store that another program has written, assume an erasure in all its rows."""
        if self._store.get(self._tracked_key) is None:
            if self._store.scan(b"", self._meta_prefix, limit=1):
                self.add_all(slot_count)
                self.add_erasure(now_ms)
            self._store.write({self._tracked_key: b""})

    def add_all(self, slot_count: int) -> None:
        """Record all generations of all slots."""
        for slot in range(slot_count):
            self.add(slot.to_bytes(2, "big"), (slot + 1).to_bytes(2, "big"))

    def add(self, start: bytes, end: bytes) -> None:
        """Record a range before its deletions are written."""
        start = start[:_KEY_LIMIT_BYTES]
        if len(end) > _KEY_LIMIT_BYTES:
            end = prefix_end(end[:_KEY_LIMIT_BYTES])
        first = bisect_right(self.ranges, start, key=attrgetter("end"))
        stop = bisect_left(self.ranges, end, key=attrgetter("start"))
        if first == stop and len(self.ranges) >= RANGES_LIMIT_COUNT:
            first = max(first - 1, 0)
            stop = first + 1
        if merged := self.ranges[first:stop]:
            start, end = min(start, merged[0].start), max(end, merged[-1].end)
        if merged != [(start, end)]:
            self._store.write({self._prefix + each.start: None for each in merged} | {self._prefix + start: end})
        # Always a new object, by which `remove` notices deletions that its compaction may have missed.
        self.ranges[first:stop] = [KeyRange(start, end)]

    def divide(self, keys: Iterable[bytes]) -> None:
        """Divide the ranges at these keys, so that `remove` can record the progress within a large one."""
        for key in (each[:_KEY_LIMIT_BYTES] for each in keys):
            at = bisect_right(self.ranges, key, key=attrgetter("end"))
            if at < len(self.ranges) and self.ranges[at].start < key:
                start, end = self.ranges[at]
                self._store.write({self._prefix + start: key, self._prefix + key: end})
                self.ranges[at : at + 1] = KeyRange(start, key), KeyRange(key, end)

    def remove(self, compacted: list[KeyRange]) -> None:
        """Forget items of `ranges` after their compaction, unless they have got further deletions meanwhile."""
        unchanged = set(map(id, compacted))
        self._store.write({self._prefix + each.start: None for each in self.ranges if id(each) in unchanged})
        self.ranges = [each for each in self.ranges if id(each) not in unchanged]

    def add_erasure(self, at_ms: int) -> None:
        """Record the time of an erasure, from which the deadline of all ranges is counted."""
        if self._erased_during_purge_ms is None or at_ms < self._erased_during_purge_ms:
            self._erased_during_purge_ms = at_ms
        if self.erased_at_ms is None or at_ms < self.erased_at_ms:
            self._set_erased_at(at_ms)

    @contextmanager
    def purging(self) -> Iterator[None]:
        """Forget the erasures from before the block, if it ends without an exception."""
        self._erased_during_purge_ms = None
        yield
        self._set_erased_at(self._erased_during_purge_ms)

    def _set_erased_at(self, at_ms: int | None) -> None:
        self._store.write({self._time_key: None if at_ms is None else at_ms.to_bytes(8, "big")})
        self.erased_at_ms = at_ms
