"""Waiting for conditions in the event loop of a test."""

import asyncio
from collections.abc import Callable

TIMEOUT_S = 60


async def until(condition: Callable[[], object]) -> None:
    """Wait until a condition is true. Raises TimeoutError."""
    pause_s = 0.001
    async with asyncio.timeout(TIMEOUT_S):
        while not condition():
            await asyncio.sleep(pause_s)
            # A long wait must not take CPU time from the servers that it waits for.
            pause_s = min(1.05 * pause_s, 0.05)


async def run_pending() -> None:
    """Run the callbacks that are ready and those that they schedule, such as all commands proposed to a Stack."""
    for _ in range(20):
        await asyncio.sleep(0)
