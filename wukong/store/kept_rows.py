"""Rows of one slot that stay in memory, because the requests of an app read them again and again.

Each write through the slot's view drops the row, so a kept row is always what the store would return.
"""

from itertools import islice
from typing import Final

from wukong.limits import MIB

# Memory for the objects of a row, besides the bytes of its key and value.
_OVERHEAD_BYTES: Final = 150
# A larger dict would block the event loop for more than a few milliseconds when it grows.
_LIMIT_BYTES: Final = 8 * MIB
# Several at once, because finding the first row of a dict passes all rows that were deleted before it.
_EVICTED_ROWS: Final = 64


class KeptRows:
    """The rows that were read last, up to limit_bytes."""

    __slots__ = ("free_bytes", "loading", "rows")

    def __init__(self, limit_bytes: int) -> None:
        self.rows: dict[bytes, bytes | None] = {}
        """The oldest first. None: the store has no such row."""
        self.loading: dict[bytes, object] = {}
        """Key -> the last read in a thread that began after the row's last write. Only its result is up to date."""
        self.free_bytes = min(limit_bytes, _LIMIT_BYTES)

    def keep(self, key: bytes, value: bytes | None) -> None:
        """Keep a row that was just read from the store. The oldest rows make room for it."""
        if key not in self.rows:
            self.rows[key] = value
            self.free_bytes -= _size_bytes(key, value)
        while self.free_bytes < 0:
            for oldest in list(islice(self.rows, _EVICTED_ROWS)):
                self.drop(oldest)

    def drop(self, key: bytes) -> None:
        """Forget a row, and the read of it that is in progress."""
        self.loading.pop(key, None)
        if key in self.rows:
            self.free_bytes += _size_bytes(key, self.rows.pop(key))

    def end_loading(self, key: bytes, read: object) -> bool:
        """Record that a read in a thread has ended. Returns whether its result may be kept."""
        if self.loading.get(key) is not read:
            return False
        del self.loading[key]
        return True


def _size_bytes(key: bytes, value: bytes | None) -> int:
    return _OVERHEAD_BYTES + len(key) + len(value or b"")
