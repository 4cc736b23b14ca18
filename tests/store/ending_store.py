"""A store that simulates a crash at a chosen write."""

from collections.abc import Callable
from typing import Any

from tests.support.memory_store import MemoryStore


class Ended(BaseException):
    """The process has ended here."""


class EndingStore(MemoryStore):
    """Ends before a given write. `flush` does not reach the disk, so any number of the last writes can be lost."""

    batches_left = 1 << 30
    ended = False
    flushes: Callable[[], None] = staticmethod(lambda: None)

    def flush(self) -> None:
        self.flushes()

    def write(self, changes: Any) -> None:
        self._count()
        super().write(changes)

    def delete_range(self, start: bytes, end: bytes) -> None:
        self._count()
        super().delete_range(start, end)

    def _count(self) -> None:
        if self.batches_left == 0:
            self.ended = True
            raise Ended
        self.batches_left -= 1
