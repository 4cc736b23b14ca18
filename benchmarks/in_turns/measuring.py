"""Runs a load, and measures its speed and the server's CPU time."""

import asyncio
import itertools
import statistics
import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from benchmarks.cpu_time import CpuMeter
from benchmarks.servers import Installation

RATE = "/s"
CALLERS_COUNT = 16
GENERATOR_LIMIT = 0.85
"""A generator that uses a larger share of a core may have limited the rate."""
TIMEOUT_S = 120.0
_QUIET_WINDOW_S = 0.1
_QUIET_SHARE = 0.1
"""A node is quiet when it uses at most this share of a core more than when it was new."""
_QUIET_TIMEOUT_S = 5.0

type Step = Callable[[], Awaitable[object]]


@dataclass
class Result:
    """One measurement. A value with the unit RATE is better if it is higher, and all others if they are lower."""

    value: float
    unit: str
    count: int = 0
    """The number of operations."""
    cpu_us: float | None = None
    """The CPU time of all the server's processes for one operation."""
    more_cpu_us: dict[str, float] = field(default_factory=dict)
    """The CPU time of something else for one operation, by a name such as "the SDK"."""
    is_generator_bound: bool = False


@dataclass
class Load:
    """Callers who each repeat an operation. The result is their rate, or the median latency of a single caller."""

    operation: Callable[[int], Awaitable[object]]
    """Gets the number of its caller."""
    callers_count: int = CALLERS_COUNT
    count: int | None = None
    """Run this many operations in each round, instead of running for a fixed time."""
    pause_s: float = 0
    weight: int = 1
    """How many operations one call stands for."""
    prepare: Step | None = None
    """Runs before each round, and is not measured."""
    finish: Step | None = None
    """Waits for effects that belong to the operations, and is measured."""
    verify: Step | None = None
    """Runs after each round, and is not measured."""

    async def run(self, seconds: float) -> Result:
        latencies_s: list[float] = []
        turns, started, cpu_before_s = itertools.count(), time.monotonic(), time.process_time()

        async def call(caller: int) -> None:
            while next(turns) < self.count if self.count else time.monotonic() < started + seconds or not latencies_s:
                began = time.monotonic()
                await self.operation(caller)
                latencies_s.append(time.monotonic() - began)
                if self.pause_s:
                    await asyncio.sleep(self.pause_s)

        async with asyncio.timeout(seconds + TIMEOUT_S), asyncio.TaskGroup() as tasks:
            for caller in range(self.callers_count):
                tasks.create_task(call(caller))
        if self.finish:
            await self.finish()
        took_s, count = time.monotonic() - started, len(latencies_s) * self.weight
        if self.callers_count == 1:
            return Result(1000 * statistics.median(latencies_s), "ms", count)
        is_bound = time.process_time() - cpu_before_s > GENERATOR_LIMIT * took_s
        return Result(count / took_s, RATE, count, is_generator_bound=is_bound)


class Meter:
    """Measures the CPU time that an installation uses beyond what it used when it was new and idle."""

    def __init__(self, installation: Installation) -> None:
        self._installation = installation
        self._idle_share = 0.0

    async def calibrate(self) -> None:
        self._idle_share = min([await self.watch_share(0.4) for _ in range(2)])

    async def watch_share(self, seconds: float) -> float:
        """Wait, and return the share of a core that the nodes have used together."""
        cpu, started = CpuMeter(self._installation.nodes), time.monotonic()
        await asyncio.sleep(seconds)
        return sum(cpu.read().threads_s) / (time.monotonic() - started)

    async def wait_until_quiet(self) -> None:
        """Wait for the server's work in the background, for a few seconds at most."""
        limit = self._idle_share + _QUIET_SHARE * len(self._installation.configs)
        for _ in range(int(_QUIET_TIMEOUT_S / _QUIET_WINDOW_S)):
            if await self.watch_share(_QUIET_WINDOW_S) < limit:
                return

    async def charge(self, work: Awaitable[Result]) -> Result:
        """Add the server's CPU time to the result of some work, including what the server does just after it."""
        cpu, started = CpuMeter(self._installation.nodes), time.monotonic()
        result = await work
        await self.wait_until_quiet()
        spent = cpu.read()
        idle_s = self._idle_share * (time.monotonic() - started)
        result.cpu_us = 1e6 * (sum(spent.threads_s) - idle_s) / result.count
        if spent.workers_s:
            result.more_cpu_us["the busiest core"] = 1e6 * max(spent.cores_s) / result.count
            result.more_cpu_us["the busiest thread"] = 1e6 * max(spent.threads_s) / result.count
        return result

    async def measure(self, load: Load, seconds: float) -> Result:
        if load.prepare:
            await load.prepare()
            await self.wait_until_quiet()
        result = await self.charge(load.run(seconds))
        if load.verify:
            await load.verify()
            await self.wait_until_quiet()
        return result
