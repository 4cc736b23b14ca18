"""Time source that tests can replace, and helpers that keep long work from blocking the event loop."""

import asyncio
import logging
import math
import random
import time
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Hashable, Iterable
from typing import Any, ClassVar, Final, Protocol, Self
from weakref import WeakKeyDictionary

log = logging.getLogger(__name__)

SLICE_S: Final = 0.004
"""Long or bursty work may hold the event loop for this long at a time."""
_LOW_PRIORITY_SLICE_S: Final = 0.001
_SHORT_TURN_S: Final = 0.008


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


class Throttle:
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


def backoff_s(attempt: int, first_s: float, max_s: float, rng: random.Random) -> float:
    """Seconds to wait before the next retry: doubles with each attempt, up to max_s.

    Random jitter of up to one half keeps nodes and requests from retrying at the same moment."""
    return min(first_s * 2.0 ** min(attempt - 1, 30), max_s) * rng.uniform(0.5, 1.0)


async def cancel_and_wait(tasks: Iterable[asyncio.Task[Any] | None]) -> None:  # any result
    """Cancel the tasks and wait until they have ended. Entries that are None are skipped."""
    running = [task for task in tasks if task is not None]
    for task in running:
        task.cancel()
    await asyncio.gather(*running, return_exceptions=True)


class TaskSet(set[asyncio.Task[None]]):
    """Set of running background tasks, which keeps them from garbage collection. Each leaves the set when it ends."""

    def start(self, work: Coroutine[Any, Any, None], name: str | None = None) -> asyncio.Task[None]:
        """Run a coroutine as a task in this set."""
        task = asyncio.get_running_loop().create_task(work, name=name)
        self.add(task)
        task.add_done_callback(self.discard)
        return task


async def do_nothing() -> None:
    """The default of a callback that is awaited."""


async def wait_for_event(event: asyncio.Event, timeout_s: float) -> bool:
    """Wait until the event is set, for at most timeout_s. Returns False if the time ran out."""
    try:
        async with asyncio.timeout(timeout_s):
            return await event.wait()
    except TimeoutError:
        return False


class WorkQueue:
    """Spreads bursts of short work, such as logins and logouts, over event loop iterations so that none blocks it.

    Used for logins and logouts: when all clients reconnect after an outage, those already connected hardly notice. An
    iteration runs callbacks for at most SLICE_S, and a limited number of them, because some cause more work in the next
    iteration, such as closing a socket. Subclasses have other limits, and their own queue."""

    limits: ClassVar = 64, 64
    """Least and most callbacks per iteration. Their number doubles after a short one, and halves after a long one."""
    _all: ClassVar[WeakKeyDictionary[asyncio.AbstractEventLoop, dict[type, Any]]] = WeakKeyDictionary()

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._priority: deque[Callable[[], object]] = deque()
        self._normal: deque[Callable[[], object]] = deque()
        self._per_turn = self._left_in_turn = self.limits[0]
        self._scheduled_at = 0.0
        self._is_scheduled = False

    @classmethod
    def current(cls) -> Self:
        """Return the running event loop's queue of this class, and create it at the first call."""
        loop = asyncio.get_running_loop()
        if (queues := cls._all.get(loop)) is None:
            queues = cls._all[loop] = {}
        if cls not in queues:
            queues[cls] = cls(loop)
        queue: Self = queues[cls]
        return queue

    def add(self, callback: Callable[[], object]) -> None:
        """Queue a callback to run in a later iteration of the event loop, after all that were queued before."""
        self._normal.append(callback)
        self._schedule()

    def add_priority(self, callback: Callable[[], object]) -> None:
        """Queue a callback ahead of all that `add` queued: for closes, logouts and later steps of a begun login.

        Finishing work that was begun frees resources."""
        self._priority.append(callback)
        self._schedule()

    async def join(self) -> None:
        """Wait until all callbacks queued so far have run."""
        done = asyncio.Event()
        self.add(done.set)
        await done.wait()

    def _schedule(self) -> None:
        if not self._is_scheduled:
            self._is_scheduled, self._scheduled_at = True, self._loop.time()
            self._loop.call_soon(self._start_turn)

    def _start_turn(self) -> None:
        self._is_scheduled = False
        now, (least, most) = self._loop.time(), self.limits
        is_short = now - self._scheduled_at < _SHORT_TURN_S
        self._per_turn = min(2 * self._per_turn, most) if is_short else max(self._per_turn // 2, least)
        self._left_in_turn = self._per_turn
        while self._left_in_turn and (queue := self._priority or self._normal):
            self._left_in_turn -= 1
            try:
                queue.popleft()()
            except Exception:
                # The remaining callbacks serve other clients.
                log.exception("queued work failed")
            if self._loop.time() >= now + SLICE_S:
                break
        if self._left_in_turn < self._per_turn:
            self._schedule()


class TaskThrottle(WorkQueue):
    """Limits how many tasks continue per event loop iteration, before HTTP requests and after read barriers."""

    limits = 4, 64

    async def wait_turn(self) -> None:
        """Wait until this task may continue, in order of arrival. Call it before the task's work."""
        if self._left_in_turn:
            self._left_in_turn -= 1
            self._schedule()
        else:
            await self.join()


class _LongWork(WorkQueue):
    """Work queue behind `TimeSlice`: lets one long job continue per iteration of the event loop."""

    limits = 1, 1


class TimeSlice:
    """Splits long work on the event loop into slices of a few milliseconds.

    Call `await time_slice.yield_if_expired()` between steps of the work. All slices of an event loop take turns:
    however many long jobs there are, one iteration of the loop runs one slice."""

    wait_for_urgent_work: ClassVar[Callable[[], Awaitable[bool]] | None] = None
    """Set while code of low priority runs. Its slices are short, and await this first; it returns whether it waited."""

    def __init__(self, slice_s: float = SLICE_S) -> None:
        self._loop = asyncio.get_running_loop()
        self._slice_s = slice_s
        self._end = self._loop.time() + (slice_s if TimeSlice.wait_for_urgent_work is None else _LOW_PRIORITY_SLICE_S)

    async def yield_if_expired(self) -> None:
        """Let other tasks run if this slice has used up its time."""
        if self._loop.time() >= self._end:
            await self.yield_now()

    async def yield_now(self) -> None:
        """Let other tasks run and wait for the next slice, even if this one has time left."""
        await _LongWork.current().join()
        if (wait := TimeSlice.wait_for_urgent_work) is not None and await wait():
            # Other slices have waited for the same work.
            await _LongWork.current().join()
        is_urgent = TimeSlice.wait_for_urgent_work is None
        self._end = self._loop.time() + (self._slice_s if is_urgent else _LOW_PRIORITY_SLICE_S)


class SharedRounds:
    """Runs some work for many tasks, one round at a time. A round counts for all that have come before its start."""

    def __init__(self) -> None:
        self._lock = asyncio.Lock()
        self._joined_count = self._served_count = 0

    async def join(self, work: Callable[[], Awaitable[object]]) -> None:
        """Wait for the end of a round that starts after this call. All tasks must pass the same work."""
        self._joined_count += 1
        position = self._joined_count
        async with self._lock:
            if position > self._served_count:
                last_position = self._joined_count
                await work()
                self._served_count = last_position


class Paced:
    """Runs `act` soon after a request, but at most once in `interval_s`, so that requests under load share a run."""

    def __init__(self, act: Callable[[], None]) -> None:
        self.interval_s = 0.0
        self._act = act
        self._loop = asyncio.get_running_loop()
        self._is_requested = self._is_scheduled = False

    def request(self) -> None:
        self._is_requested = True
        if not self._is_scheduled:
            self._is_scheduled = True
            self._loop.call_soon(self._run)

    def _run(self) -> None:
        is_requested, self._is_requested = self._is_requested, False
        self._is_scheduled = is_requested and self.interval_s > 0
        if self._is_scheduled:
            self._loop.call_later(self.interval_s, self._run)
        if is_requested:
            self._act()
