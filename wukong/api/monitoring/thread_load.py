"""Detects a node whose work waits for one thread while other cores are idle, for the health rule `busy`."""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from typing import Final, NamedTuple

import psutil

from wukong.util import process
from wukong.util.clock import Clock

log = logging.getLogger(__name__)

INTERVAL_S: Final = 30
WINDOW_S: Final = 600
"""Longer than an import, a benchmark or the logins after a restart usually take."""
BUSY_SHARE: Final = 0.7
IDLE_CORES_COUNT: Final = 1


class Machine(NamedTuple):
    idle_s: float
    """Idle time of all cores together, since the machine started."""
    fitting_workers: int


def read_machine() -> Machine:
    """Blocks. Raises psutil.Error, OSError."""
    fitting = process.fitting_worker_count(process.available_cpus(), process.available_memory_bytes())
    return Machine(psutil.cpu_times().idle, fitting)


class _Sample(NamedTuple):
    at: float
    cpu_s: float
    idle_s: float


class ThreadLoad:
    """Averages the load of a thread and the machine's idle time over WINDOW_S.

    read_cpu_s: returns the CPU time of the thread that serves clients. It is called on the event loop."""

    def __init__(self, read_cpu_s: Callable[[], float], clock: Clock) -> None:
        self._read_cpu_s, self._clock = read_cpu_s, clock
        self._samples: deque[_Sample] = deque(maxlen=WINDOW_S // INTERVAL_S + 1)
        self.workers_for_load = 0
        """The number of workers that fits the machine, while the thread is busy and cores are idle. Otherwise 0."""

    async def run(self) -> None:
        """Take a sample every INTERVAL_S until cancelled."""
        while True:
            await asyncio.sleep(INTERVAL_S)
            try:
                self.sample(await asyncio.to_thread(read_machine))
            except (psutil.Error, OSError) as error:
                log.debug("the machine's load cannot be measured: %s", type(error).__name__)

    def sample(self, machine: Machine) -> None:
        last = _Sample(self._clock.monotonic(), self._read_cpu_s(), machine.idle_s)
        self._samples.append(last)
        if len(self._samples) != self._samples.maxlen:
            return
        first = self._samples[0]
        elapsed_s = last.at - first.at
        is_busy = last.cpu_s - first.cpu_s >= BUSY_SHARE * elapsed_s
        has_idle_cores = last.idle_s - first.idle_s >= IDLE_CORES_COUNT * elapsed_s
        self.workers_for_load = machine.fitting_workers if is_busy and has_idle_cores else 0
