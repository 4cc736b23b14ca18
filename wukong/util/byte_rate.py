"""Rate limit for a stream of data."""

from collections.abc import Callable


class ByteRate:
    """Spaces the pieces of a stream so that it stays within bytes_per_s, which is 0 for no limit.

    The time that the sender needs to read and send a piece counts as part of the pause before it. Idle time earns no
    credit beyond one piece."""

    def __init__(self, bytes_per_s: int, monotonic: Callable[[], float]) -> None:
        self._bytes_per_s = bytes_per_s
        self._monotonic = monotonic
        self._next_at = monotonic()

    def add(self, size_bytes: int) -> None:
        """Count a piece that was just sent."""
        if self._bytes_per_s:
            self._next_at = max(self._next_at + size_bytes / self._bytes_per_s, self._monotonic())

    @property
    def pause_s(self) -> float:
        """How long to wait before reading the next piece."""
        return max(0.0, self._next_at - self._monotonic())
