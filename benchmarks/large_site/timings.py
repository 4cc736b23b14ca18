"""Times operations that run concurrently, among them the messages of a bystander."""

import asyncio
import math
import time
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import aiohttp

from benchmarks.day_mix import PHONE
from benchmarks.large_site.apps import Operation
from benchmarks.large_site.client import Client, Rejected
from benchmarks.large_site.shape import text_payload
from wukong.cli.common.raw_connection import RawConnection
from wukong.client.errors import ConnectFailed, LoginRefused
from wukong.constants import PERSON

BYSTANDER = "bystander"
"""The name of the bystander's operation, and the uid."""
_BYSTANDER_PEER = "peer-of-bystander"
_BYSTANDER_INTERVAL_S = 0.02
_TIMEOUT_S = 20.0


@asynccontextmanager
async def in_background(work: Coroutine[Any, Any, None]) -> AsyncIterator[None]:
    """Run a coroutine at most until the block ends, and then raise its exception if it has failed."""
    task = asyncio.create_task(work)
    try:
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])
    if not task.cancelled():
        task.result()


def percentile(values: list[float], percent: int) -> float:
    """NaN if there are no values."""
    return sorted(values)[len(values) * percent // 100] if values else math.nan


class Timings:
    """Starts operations without waiting for earlier ones, as independent users do, and records their outcomes."""

    def __init__(self) -> None:
        self.failures: Counter[str] = Counter()
        """By operation and error."""
        self.durations_ms: defaultdict[str, list[float]] = defaultdict(list)
        """By operation."""
        self._running: set[asyncio.Task[None]] = set()

    def start(self, name: str, operation: Operation) -> None:
        self._running.add(asyncio.create_task(self._run(name, operation)))

    async def _run(self, name: str, operation: Operation) -> None:
        started = time.monotonic()
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                await operation()
        except (Rejected, ConnectFailed, LoginRefused, aiohttp.ClientError, TimeoutError) as error:
            self.failures[f"{name}: {str(error) or type(error).__name__}"] += 1
        # Failures count too, or the slowest operations would be missing. After other errors, `finish` raises them.
        self.durations_ms[name].append(1e3 * (time.monotonic() - started))
        self._running.discard(asyncio.current_task())

    async def finish(self) -> None:
        await asyncio.gather(*self._running)

    def percentile_ms(self, name: str, percent: int) -> float:
        return percentile(self.durations_ms[name], percent)


async def log_in_bystander(client: Client) -> RawConnection:
    """Log in a user whose only chat is in memory, so that any delay of a message is caused by others."""
    for uid in (BYSTANDER, _BYSTANDER_PEER):
        await client.set_token(uid, PHONE)
    return await client.log_in(BYSTANDER, client.first_node)


async def send_as_bystander(client: Client, connection: RawConnection, timings: Timings) -> None:
    """Send 50 messages a second, until cancelled."""
    send = partial(client.send, connection, _BYSTANDER_PEER, PERSON, text_payload(["see you at the station"]))
    while True:
        timings.start(BYSTANDER, send)
        await asyncio.sleep(_BYSTANDER_INTERVAL_S)
