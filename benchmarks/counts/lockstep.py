"""An event loop that runs nodes and their clients in one thread and in virtual time, so each run does the same work.

Sockets are real, on loopback. The clients are one generator, the driver. Each of its `yield`s lets the nodes work until
nothing is left to do, and only that work is metered.
"""

# mypy: disable-error-code="override"

import asyncio
import gc
import heapq
import itertools
import select
import signal
import socket
import time
from collections import deque
from collections.abc import Callable, Generator
from contextvars import Context, copy_context
from dataclasses import dataclass
from functools import partial
from typing import Any, Protocol, TypeVar

import uvloop

EPOCH_S = 1_790_000_000
_QUIET_TURNS_COUNT = 2
"""Writes and closes take effect one turn of the loop later."""

T = TypeVar("T")
Steps = Generator[None, None, T]
"""A part of the driver that returns a T."""


class Switch(Protocol):
    """Turns a meter on and off."""

    def resume(self) -> None: ...

    def pause(self) -> None: ...


class VirtualClock:
    """The time of this process. It moves only when it is advanced."""

    def __init__(self, start_s: float) -> None:
        self._now_us = 0
        self.advance(start_s)

    def advance(self, seconds: float) -> None:
        self._now_us += round(seconds * 1e6)
        self.monotonic = self._now_us / 1e6
        self.time = EPOCH_S + self.monotonic
        self.time_ns = EPOCH_S * 10**9 + self._now_us * 1_000

    def install(self) -> None:
        """Replace the clocks of the module `time`, with functions that are about as cheap."""
        for name in ("monotonic", "time", "time_ns"):
            setattr(time, name, partial(getattr, self, name))
        # The scheduler and the rate limit of calls would otherwise depend on the speed of the machine.
        time.thread_time = time.process_time = float


@dataclass(slots=True, eq=False)
class Timer:
    """A stand-in for asyncio's TimerHandle. is_background: it is not caused by the measured operations."""

    due: float
    callback: Callable[[], object] | None
    is_background: bool

    def cancel(self) -> None:
        self.callback = None

    def cancelled(self) -> bool:
        return self.callback is None

    def when(self) -> float:
        return self.due

    def run(self) -> None:
        if self.callback is not None:
            self.callback()


class Loop(uvloop.Loop):
    """uvloop with the timers of a virtual clock, and without threads."""

    def __init__(self, clock: VirtualClock) -> None:
        super().__init__()
        # uvloop has no public way to tell whether callbacks or sockets are waiting.
        [self._callbacks] = (each for each in gc.get_referents(self) if type(each) is deque)
        self._sockets = select.poll()
        self._sockets.register(self._get_backend_id(), select.POLLIN)  # type: ignore[attr-defined]
        self.time = partial(getattr, clock, "monotonic")  # type: ignore[method-assign]
        self.thread_work: deque[Callable[[], object]] = deque()
        """The work of other threads. It runs when the nodes are idle, and is not metered."""
        self._clock = clock
        self._timers: list[tuple[float, int, Timer]] = []
        self._timer_numbers = itertools.count()
        self._background_timers: deque[Timer] = deque()
        self._is_in_background = False
        self._meter: Switch | None = None
        self._running_meter: Switch | None = None
        self._quiet_turns_count = 0

    def set_meter(self, meter: Switch | None) -> None:
        """Meter from now on. The present timers, and all that follows from them, are background work and left out."""
        self._meter = meter
        for _, _, timer in self._timers:
            timer.is_background = True

    def call_at(self, when: float, callback: Any, *arguments: Any, context: Context | None = None) -> Any:
        run = (copy_context() if context is None else context).run
        timer = Timer(when, partial(run, callback, *arguments), self._is_in_background)
        heapq.heappush(self._timers, (when, next(self._timer_numbers), timer))
        return timer

    def call_later(self, delay: float, callback: Any, *arguments: Any, context: Context | None = None) -> Any:
        return self.call_at(self._clock.monotonic + delay, callback, *arguments, context=context)

    def run_in_executor(self, executor: object, func: Callable[..., Any], *arguments: Any) -> Any:
        future = self.create_future()

        def run() -> None:
            if not future.cancelled():
                try:
                    future.set_result(func(*arguments))
                except Exception as error:
                    future.set_exception(error)

        self.thread_work.append(run)
        return future

    async def getaddrinfo(self, host: Any, port: Any, **_: Any) -> Any:
        assert host == "127.0.0.1", host
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (host, port))]

    def advance(self, seconds: float) -> None:
        """Let time pass. The timers that are due run at the driver's next `yield`."""
        self._clock.advance(seconds)
        while self._timers and self._timers[0][0] <= self._clock.monotonic:
            if (timer := heapq.heappop(self._timers)[2]).cancelled():
                continue
            if timer.is_background:
                self._background_timers.append(timer)
            else:
                self.call_soon(timer.run)

    def drive(self, driver: Steps[T]) -> T:
        """Run the loop until the driver ends, and return its result."""
        result: asyncio.Future[T] = self.create_future()
        # The signals of the stack sampler must not wake the loop.
        self.call_soon(signal.set_wakeup_fd, -1)
        self.call_soon(self._turn, driver, result)
        return self.run_until_complete(result)

    def _has_work(self) -> bool:
        return bool(self._callbacks or self._sockets.poll(0))

    def _turn(self, driver: Steps[T], result: asyncio.Future[T]) -> None:
        """Runs once in each iteration of the loop, between the callbacks of the nodes."""
        if self._running_meter is not None:
            self._running_meter.pause()
        self._quiet_turns_count = 0 if self._has_work() else self._quiet_turns_count + 1
        if self._quiet_turns_count == _QUIET_TURNS_COUNT:
            self._quiet_turns_count = 0
            try:
                self._start_next_work(driver)
            except StopIteration as end:
                result.set_result(end.value)
                return
            except Exception as error:
                result.set_exception(error)
                return
        self._running_meter = None if self._is_in_background or not self._has_work() else self._meter
        self.call_soon(self._turn, driver, result)
        if self._running_meter is not None:
            self._running_meter.resume()

    def _start_next_work(self, driver: Steps[object]) -> None:
        if self.thread_work:
            for _ in range(len(self.thread_work)):
                self.thread_work.popleft()()
        elif self._background_timers:
            self._is_in_background = True
            while self._background_timers:
                self.call_soon(self._background_timers.popleft().run)
        else:
            self._is_in_background = False
            next(driver)
