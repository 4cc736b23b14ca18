"""The time source, which tests can replace, and a service's uptime by it."""

import time
from typing import Protocol


class Clock(Protocol):
    """Source of the time, passed to every component that needs it, so that tests and the simulation control it."""

    def now_ms(self) -> int:
        """Wall clock in milliseconds since 1970."""
        ...

    def monotonic(self) -> float:
        """Seconds since an arbitrary start. Never goes backwards."""
        ...


class SystemClock:
    def now_ms(self) -> int:
        return time.time_ns() // 1_000_000

    monotonic = staticmethod(time.monotonic)


class Uptime:
    """Measures for how long a service has been up without a break, from samples taken several times a second.

    A pause between samples is a break, because the process was frozen. So is a jump of the wall clock, after which
    earlier times cannot be compared with it."""

    _MAX_STEP_MS = 5_000

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._since_ms: int | None = None
        self._sampled_ms = 0

    def sample(self, *, is_up: bool) -> None:
        now_ms = self._clock.now_ms()
        if not is_up:
            self._since_ms = None
        elif self._since_ms is None or abs(now_ms - self._sampled_ms) > self._MAX_STEP_MS:
            self._since_ms = now_ms
        self._sampled_ms = now_ms

    def duration_ms(self) -> int:
        """The time since the last break; 0 while the service is down or the last sample is outdated."""
        if self._since_ms is None or abs(self._clock.now_ms() - self._sampled_ms) > self._MAX_STEP_MS:
            return 0
        return self._sampled_ms - self._since_ms
