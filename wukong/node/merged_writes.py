"""Decides when a node without workers writes the changes of applied entries to its store.

The log already has these entries, and reads see the buffer. So a busy node merges the writes of many steps, in which
the rows that every step changes, such as the heads of active chats, are written only once.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from wukong.limits import KIB
from wukong.store.overlay import Overlay

INTERVAL_S: Final = 0.05
# Larger writes would block the event loop for more than a few milliseconds.
LIMIT_ROWS: Final = 1_024
LIMIT_LOG_BYTES: Final = 256 * KIB


class MergedWrites:
    """Writes at once after a quiet interval, and otherwise at the interval's end or at a limit."""

    def __init__(self, overlay: Overlay) -> None:
        self._overlay = overlay
        self._on_error: Callable[[OSError], None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._is_due = False
        self._log_bytes = 0

    def start(self, on_error: Callable[[OSError], None]) -> None:
        """Merge from now on. on_error: stops the node when a delayed write fails."""
        self._on_error = on_error

    def stop(self) -> None:
        """Write what is due, and every later step at once."""
        self._write_or_report()
        self._on_error = None
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def begin_step(self) -> None:
        """If applying fails, the buffer has half of an entry, and must never be written."""
        self._is_due = False

    def end_step(self, log_bytes: int) -> None:
        """Raises OSError."""
        self._is_due = True
        self._log_bytes += log_bytes
        if self._timer is None:
            self.write()
            self._begin_interval()
        elif len(self._overlay.changes) >= LIMIT_ROWS or self._log_bytes >= LIMIT_LOG_BYTES:
            self.write()

    def write(self) -> None:
        """Bring the store up to date, for someone who uses it without the buffer. Raises OSError."""
        if self._is_due:
            self._overlay.commit()
            self._is_due, self._log_bytes = False, 0

    def _begin_interval(self) -> None:
        if self._on_error is not None:
            self._timer = asyncio.get_running_loop().call_later(INTERVAL_S, self._end_interval)

    def _end_interval(self) -> None:
        self._timer = None
        if self._is_due:
            self._write_or_report()
            self._begin_interval()

    def _write_or_report(self) -> None:
        if self._on_error is not None:
            try:
                self.write()
            except OSError as error:
                self._on_error(error)
