"""Clocks for tests: manual, without process pauses, and idle time only."""

import asyncio
import threading
import time
from collections.abc import Awaitable, Callable
from typing import Any

import pytest

from wukong.util.clock import SystemClock

START_MS = 1_700_000_000_000


class FakeClock:
    """A manual clock. ms: wall time, whole unless a test advances by less. The monotonic clock has another origin."""

    def __init__(self) -> None:
        self.ms: float = START_MS
        self._jumped_ms = 0

    def advance(self, seconds: float) -> None:
        self.ms += seconds * 1000

    def jump(self, ms: int) -> None:
        """Set the wall clock, while no time passes."""
        self.ms += ms
        self._jumped_ms += ms

    def now_ms(self) -> int:
        return round(self.ms)

    def monotonic(self) -> float:
        return 100 + (self.ms - self._jumped_ms - START_MS) / 1000


def replace_sleep(monkeypatch: pytest.MonkeyPatch, fake: Callable[[float], Awaitable[None]]) -> None:
    """Replace `asyncio.sleep` only in this thread, so that event loops in other threads can't move a test's clock."""
    real, thread = asyncio.sleep, threading.current_thread()

    def sleep(delay_s: float) -> Awaitable[None]:
        return fake(delay_s) if threading.current_thread() is thread else real(delay_s)

    monkeypatch.setattr(asyncio, "sleep", sleep)


class SteadyClock(SystemClock):
    """A clock that skips pauses of this process, which would look like a silent leader."""

    def __init__(self) -> None:
        self._passed_s, self._seen_s = 0.0, time.monotonic()

    def monotonic(self) -> float:
        before_s, self._seen_s = self._seen_s, time.monotonic()
        self._passed_s += min(self._seen_s - before_s, 0.02)
        return self._passed_s


class IdleTime:
    """Time for an event loop that passes only while the loop waits, so that work takes no time on any machine.

    A short timeout then expires only if nothing else is left to do, never because the machine is busy. Work in other
    threads and processes counts as waiting."""

    _TURN_S = 0.000_01  # for tests that poll with sleep(0)

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._now_s = loop.time()
        self._select = loop._selector.select  # type: ignore[attr-defined]

    def now(self) -> float:
        return self._now_s

    def select(self, timeout_s: float | None) -> Any:
        if events := self._select(0):
            self._now_s += self._TURN_S
            return events
        began_s = time.monotonic()
        events = self._select(timeout_s)
        waited_s = time.monotonic() - began_s
        self._now_s += self._TURN_S + (waited_s if timeout_s is None else min(waited_s, timeout_s))
        return events
