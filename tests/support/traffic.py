"""Pacing of background traffic that runs as long as a test."""

import asyncio
import contextlib
import itertools
from collections.abc import AsyncIterator

FAST = 300


def slowdown(done: int, fast: int = FAST) -> int:
    """Return the factor for the pause after this many steps. At a constant rate a slow machine would get more work than
    a fast one, and become slower still."""
    return int(2 ** (done // fast))


async def ticks(stop: asyncio.Event, *, per_second: float, fast: int = FAST) -> AsyncIterator[int]:
    """Yield 0, 1, 2, ... until `stop` is set: `fast` of them at this rate, as many at half of it, and so on."""
    for number in itertools.count():
        if stop.is_set():
            return
        yield number
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(slowdown(number, fast) / per_second):
                await stop.wait()
