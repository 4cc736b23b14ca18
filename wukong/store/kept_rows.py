"""Rows of one slot that stay in memory, because the requests of an app read them again and again.

Each write through the slot's view drops the row, so a kept row is always what the store would return.
"""

from typing import Final

from wukong.limits import MIB
from wukong.util.sized_cache import SizedCache

# Memory for the objects of a row, besides the bytes of its key and value.
_OVERHEAD_BYTES: Final = 150
# A larger dict would block the event loop for more than a few milliseconds when it grows.
_PART_LIMIT_BYTES: Final = 4 * MIB


class KeptRows:
    """The rows that were read last, up to limit_bytes. The value None means that the store has no such row."""

    __slots__ = ("_caches", "loading", "parts")

    def __init__(self, limit_bytes: int) -> None:
        count = 1 + limit_bytes // _PART_LIMIT_BYTES
        self._caches = [SizedCache(limit_bytes // count, _size_bytes) for _ in range(count)]
        self.parts: Final = [cache.entries for cache in self._caches]
        """The rows, each in the part `hash(key) % len(parts)`. Read only."""
        self.loading: dict[bytes, object] = {}
        """Key -> the last read in a thread that began after the row's last write. Only its result is up to date."""

    def __contains__(self, key: bytes) -> bool:
        return key in self.parts[hash(key) % len(self.parts)]

    def put(self, key: bytes, value: bytes | None) -> None:
        self._caches[hash(key) % len(self.parts)].put(key, value)

    def drop(self, key: bytes) -> None:
        self._caches[hash(key) % len(self.parts)].drop(key)

    def clear(self) -> None:
        for cache in self._caches:
            cache.clear()

    def invalidate(self, key: bytes) -> None:
        """Forget a row that is being written, and the read of it that is in progress."""
        self.loading.pop(key, None)
        self.drop(key)

    def end_loading(self, key: bytes, read: object) -> bool:
        """Record that a read in a thread has ended. Returns whether its result may be kept."""
        if self.loading.get(key) is not read:
            return False
        del self.loading[key]
        return True


def _size_bytes(key: bytes, value: bytes | None) -> int:
    return _OVERHEAD_BYTES + len(key) + len(value or b"")
