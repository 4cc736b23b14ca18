"""Rate-limited log for links, so that clients that keep connecting cannot fill the disk with log lines."""

import logging
from collections import Counter

from wukong.util.clock import Clock
from wukong.util.log_throttle import LogThrottle

log = logging.getLogger("wukong.links")


class ThrottledLog:
    """Logs at most one line per key and interval, and how many were left out.

    Keys are (reason, node), with node 0 for unauthenticated clients, so their number is limited.
    """

    def __init__(self, clock: Clock, interval_s: float) -> None:
        self._may_log = LogThrottle(clock, interval_s)
        self._suppressed: Counter[tuple[str, int]] = Counter()

    def write(self, level: int, key: tuple[str, int], text: str, error: BaseException | None = None) -> None:
        """Log a line, or count it as suppressed if its key was logged within the interval."""
        if not self._may_log(key):
            self._suppressed[key] += 1
            return
        if suppressed := self._suppressed.pop(key, 0):
            text = f"{text} ({suppressed} more since the last such line)"
        log.log(level, "%s", text, exc_info=error)
