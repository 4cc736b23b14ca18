"""Rate limit for repeated log lines."""

import math
from collections.abc import Callable, Hashable

from wukong.util.clock import Clock


class LogThrottle:
    """Rate limit for log lines and notices: calling it returns True at most once per interval and key."""

    def __init__(self, clock: Clock, interval_s: float) -> None:
        self._monotonic: Callable[[], float] = clock.monotonic
        self._interval_s = interval_s
        self._last_at: dict[Hashable, float] = {}

    def __call__(self, key: Hashable = None) -> bool:
        now = self._monotonic()
        if now - self._last_at.get(key, -math.inf) < self._interval_s:
            return False
        self._last_at[key] = now
        return True
