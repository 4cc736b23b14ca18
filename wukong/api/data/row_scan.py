"""The limits of operators' scans over all rows of a kind, which keep their load unnoticeable for clients.

Only one scan runs at a time, with pauses, and with limits on its rows and seconds.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from typing import TypeVar

from wukong.api.data.slots import Slots
from wukong.channel.channel_ranges import ChannelRange
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.rows import Head
from wukong.errors import RequestRefused, Unavailable
from wukong.util.work_queue import PacedSlice, TimeSlice

ROWS_LIMIT_COUNT = 1_000_000
"""Rows per scan. Above it, lists of channels are partial, and other scans are refused."""
TIMEOUT_S = 30.0
"""A scan pauses only in the first third of this time, so that pauses hardly bring it nearer to a client's timeout."""
SCANS_LIMIT_COUNT = 16
"""Waiting and running scans; a further one raises Unavailable, so that waiting scans do not use up the request
limit."""

_PAGE_ROWS = 128

ChannelHeads = AsyncGenerator[tuple[int, tuple[ChannelId, Head]], None]
"""Channels with their head rows, each after the number of its slot."""

V = TypeVar("V")


class _TooManyChannels(Exception):
    """A scan of channels has passed its limit."""


class RowScan:
    """Runs the full scans of a node, one at a time."""

    def __init__(self, slots: Slots, rows_limit: int, timeout_s: float) -> None:
        self._slots = slots
        self._rows_limit = rows_limit
        self._timeout_s = timeout_s
        self._lock = asyncio.Lock()
        self._scan_count = 0
        self._pace: TimeSlice | None = None
        self._paced_until = 0.0
        self._exceeded: set[tuple[ChannelRange, int]] = set()
        """Ranges that have had more channels than a limit since the node's start. Few ranges can be that large."""

    @asynccontextmanager
    async def exclusive(self) -> AsyncIterator[None]:
        """Context manager that every full scan runs in: allows one scan at a time, with a time limit.

        Raises Unavailable if too many scans wait or this one takes too long.
        """
        if self._scan_count >= SCANS_LIMIT_COUNT:
            raise Unavailable("too many scans of all data at once; try again")
        self._scan_count += 1
        paced_until = asyncio.get_running_loop().time() + self._timeout_s / 3
        try:
            async with asyncio.timeout(self._timeout_s), self._lock:
                self._pace, self._paced_until = PacedSlice(), paced_until
                yield
        except TimeoutError:
            raise Unavailable(f"scanning all data takes longer than {self._timeout_s:.0f} s") from None
        finally:
            self._scan_count -= 1

    async def pause_if_due(self) -> None:
        """Let other tasks run between two steps of the running scan.

        The event loop also gets idle time, until the scan is short of time or another one waits for it."""
        is_hurried = self._scan_count > 1 or asyncio.get_running_loop().time() > self._paced_until
        if self._pace is None or (is_hurried and isinstance(self._pace, PacedSlice)):
            self._pace = TimeSlice()
        await self._pace.yield_if_expired()

    async def scan_rows(self, read_page: Callable[..., tuple[list[V], bytes]]) -> AsyncGenerator[tuple[int, V], None]:
        """Yield the rows that `read_page` reads in all slots, with their slot. Raises RequestRefused for too many."""
        seen = 0
        async for slot, rows in self._slots.scan_pages(read_page, _PAGE_ROWS):
            if seen > self._rows_limit:
                raise RequestRefused(f"there are more than {self._rows_limit} rows; filter by an id")
            seen += _PAGE_ROWS
            for row in rows:
                yield slot, row
            await self.pause_if_due()

    async def scan_channels(
        self, channels: ChannelRange, collect: Callable[[ChannelHeads], Awaitable[V]], limit: int = 0
    ) -> V:
        """Return what `collect` makes of a range of channels. limit: channels to read at most; 0: the row limit.

        If there are more, `collect` is called again, with only those of the node's most recent messages, and later
        calls skip the scan. `is_partial` tells whether that has happened."""
        limit = limit or self._rows_limit
        if not self.is_partial(channels, limit):
            try:
                async with aclosing(self._all_heads(channels, limit)) as heads:
                    return await collect(heads)
            except _TooManyChannels:
                self._exceeded.add((channels, limit))
        return await collect(self._recent_heads(channels))

    def is_partial(self, channels: ChannelRange, limit: int = 0) -> bool:
        """Whether `scan_channels` has found too many channels in a range, and so reads only recently active ones."""
        return (channels, limit or self._rows_limit) in self._exceeded

    async def _all_heads(self, channels: ChannelRange, limit: int) -> ChannelHeads:
        count = 0
        async for slot, rows in self._slots.scan_pages(channels.read_page, _PAGE_ROWS):
            count += len(rows)
            if count > limit:
                raise _TooManyChannels
            for row in rows:
                yield slot, row
            await self.pause_if_due()

    async def _recent_heads(self, channels: ChannelRange) -> ChannelHeads:
        await self._slots.read_all()
        for channel in filter(channels.includes, self._slots.recent_channels()):
            if (head := self._slots.local_head(channel)) is not None:
                yield self._slots.local_state(channel.id).slot, (channel, head)
            await self.pause_if_due()
