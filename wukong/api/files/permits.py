"""The permits for a port's transfers, which no slow client keeps from others (docs/design/files.md, "Transfers")."""

import asyncio
import heapq
import itertools
import math
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from typing import Final

from aiohttp import StreamReader, web

from wukong.api.http.pace import Pace, SlowestClients
from wukong.errors import Unavailable
from wukong.files.store import CHUNK_BYTES
from wukong.limits import MIB

QUEUE_TIMEOUT_S: Final = 10.0
_CHECK_INTERVAL_S: Final = 0.1
_TURN_S: Final = 0.05
"""A download keeps its permit for at least this long after the store's first bytes."""
_READING_BYTES: Final = 9 * MIB
"""Memory for the downloads that have a permit."""
_COPIES_COUNT: Final = 3
"""A bucket's open response holds about this many copies of a chunk."""


class Busy(Unavailable):
    def __init__(self) -> None:
        super().__init__("too many files are being transferred; try again")


class DownloadPermits:
    """Lets downloads take turns at the store. A download without a permit holds neither chunks nor a response."""

    def __init__(self, limit_count: int) -> None:
        self._free_count, self._free_bytes = limit_count, _READING_BYTES
        # Bytes sent so far, order of arrival, cost in bytes. So a picture never waits behind the middle of a video.
        self._queue: list[tuple[int, int, int, asyncio.Future[None]]] = []
        self._arrivals = itertools.count()
        self._grants_count = 0
        # The turns that can be ended, the oldest first, each with its earliest end.
        self._turns: dict[asyncio.Timeout, float] = {}

    @property
    def is_scarce(self) -> bool:
        return not self._free_count or self._free_bytes < _COPIES_COUNT * CHUNK_BYTES or bool(self._queue)

    @asynccontextmanager
    async def take_turn(self, size_bytes: int, sent_bytes: int) -> AsyncIterator[Callable[[], None]]:
        """Hold a permit to read a range of this size. Raises Busy if the queue stands still before a first turn.

        Yields a function to call at the store's first bytes. From then on, the block ends early, at any await, if
        another download needs the permit."""
        loop, cost_bytes = asyncio.get_running_loop(), _COPIES_COUNT * min(size_bytes, CHUNK_BYTES)
        granted: asyncio.Future[None] = loop.create_future()
        heapq.heappush(self._queue, (sent_bytes, next(self._arrivals), cost_bytes, granted))
        self._grant()
        turn = None

        def start() -> None:
            assert turn is not None
            self._turns[turn] = loop.time() + _TURN_S
            self._grant()

        try:
            await self._wait(granted, may_refuse=not sent_bytes)
            async with asyncio.timeout(None) as turn:
                yield start
        except TimeoutError:
            if turn is None or not turn.expired():
                raise
        finally:
            if turn is not None:
                self._turns.pop(turn, None)
            if not granted.cancel():
                self._free_count += 1
                self._free_bytes += cost_bytes
            self._grant()

    async def _wait(self, granted: asyncio.Future[None], *, may_refuse: bool) -> None:
        while not granted.done():
            grants_count = self._grants_count
            await asyncio.wait([granted], timeout=QUEUE_TIMEOUT_S)
            if may_refuse and grants_count == self._grants_count:
                raise Busy

    def _grant(self) -> None:
        """Give the free permits to the queue. If they are not enough, end the oldest turn."""
        while self._queue:
            _, _, cost_bytes, granted = self._queue[0]
            if not granted.cancelled():
                if not self._free_count or self._free_bytes < cost_bytes:
                    break
                self._free_count -= 1
                self._free_bytes -= cost_bytes
                self._grants_count += 1
                granted.set_result(None)
            heapq.heappop(self._queue)
        if self._queue and self._turns:
            oldest = next(iter(self._turns))
            oldest.reschedule(self._turns.pop(oldest))


class UploadPermits:
    """Limits the uploads that write to the store. An upload cannot pause, so a slow one is ended for a faster one."""

    def __init__(self, limit_count: int) -> None:
        self._free = asyncio.Semaphore(limit_count)
        # All empty bodies are one object, so the key has the pace too.
        self._holders: dict[tuple[StreamReader, Pace], Pace] = {}
        self._slowest = SlowestClients(self._holders, self._holders)

    @asynccontextmanager
    async def hold(self, body: StreamReader, pace: Pace) -> AsyncIterator[None]:
        """Hold a permit. Raises Busy. If another upload takes it, reading the body raises TimeoutError."""
        await self._acquire(body)
        self._holders[body, pace] = pace
        try:
            yield
        finally:
            if self._holders.pop((body, pace), None) is not None:
                self._free.release()

    async def _acquire(self, body: StreamReader) -> None:
        loop, bytes_per_s = asyncio.get_running_loop(), 0.0
        began_at = loop.time()
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(_CHECK_INTERVAL_S):
                    await self._free.acquire()
                    return
            waited_s = loop.time() - began_at
            # The best speed counts, because the body stops arriving once its buffer is full.
            bytes_per_s = math.inf if body.is_eof() else max(bytes_per_s, body.total_bytes / waited_s)
            # Clients of about the same speed would only end each other's uploads.
            if (slowest := self._slowest.choose(bytes_per_s / 2)) is not None and not slowest[0].is_eof():
                del self._holders[slowest]
                slowest[0].set_exception(TimeoutError())
                return
            if waited_s > QUEUE_TIMEOUT_S:
                raise Busy


class Permits:
    def __init__(self, limit_count: int) -> None:
        self.downloads, self.uploads = DownloadPermits(limit_count), UploadPermits(limit_count)


PERMITS: Final = web.AppKey("file_permits", Permits)
"""Those of the files' port. The API and the console share others."""
