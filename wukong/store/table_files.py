"""Sizes of RocksDB's table files by key range, to plan compactions."""

from bisect import bisect_left
from collections.abc import Iterable, Iterator
from itertools import accumulate


class TableFiles:
    """The files of the last level, which has nine tenths of the rows. files: (first key, last key, size in bytes)."""

    def __init__(self, files: Iterable[tuple[bytes, bytes, int]]) -> None:
        ordered = sorted(files)
        self._first_keys = [first for first, _, _ in ordered]
        self._last_keys = [last for _, last, _ in ordered]
        self._offsets = [0, *accumulate(size for _, _, size in ordered)]

    def bytes_within(self, start: bytes, end: bytes) -> int:
        """Size of the files that have only keys of a range."""
        first, stop = bisect_left(self._first_keys, start), bisect_left(self._last_keys, end)
        return max(0, self._offsets[stop] - self._offsets[first])

    def split(self, start: bytes, end: bytes, size_bytes: int) -> Iterator[tuple[bytes, bytes]]:
        """Divide a key range between files, into parts of about this size. Each part includes its last key."""
        first = bisect_left(self._last_keys, start)
        for number in range(first, bisect_left(self._last_keys, end)):
            if self._offsets[number + 1] - self._offsets[first] >= size_bytes:
                yield start, self._last_keys[number]
                start, first = self._last_keys[number] + b"\0", number + 1
        yield start, end

    def overlapping_bytes(self, ranges: Iterable[tuple[bytes, bytes]]) -> int:
        """Size of the files that overlap any of some sorted ranges."""
        total_bytes = stop = 0
        for start, end in ranges:
            first = max(stop, bisect_left(self._last_keys, start))
            stop = bisect_left(self._first_keys, end)
            total_bytes += self._offsets[stop] - self._offsets[first]
        return total_bytes
