"""CPU time of the threads of running nodes, by their role. Needs Linux."""

from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import psutil

from benchmarks.servers import Nodes


class CpuTimes(NamedTuple):
    """Seconds of CPU time in an interval."""

    cores_s: list[float]
    """The main thread of each node's first process."""
    workers_s: list[float]
    """The main thread of each worker."""
    threads_s: list[float]
    """Every thread of every process."""


class CpuMeter:
    """Measures the CPU time that nodes use from now on."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        self._worker_pids = nodes.worker_pids()
        self._before_s = self._read_threads()

    def _read_threads(self) -> dict[int, float]:
        """CPU time by thread id, from the scheduler's count, because psutil's has steps of 10 ms."""
        found = {}
        for node in map(psutil.Process, self._nodes.pids):
            for process in (node, *node.children(recursive=True)):
                for task in Path(f"/proc/{process.pid}/task").iterdir():
                    with suppress(FileNotFoundError, ProcessLookupError):  # the thread has just ended
                        found[int(task.name)] = int((task / "schedstat").read_text().split()[0]) / 1e9
        return found

    def read(self) -> CpuTimes:
        spent_s = {thread: now_s - self._before_s.get(thread, 0.0) for thread, now_s in self._read_threads().items()}
        if self._nodes.worker_pids() != self._worker_pids:
            raise SystemExit("a worker has ended or started during the measurement")
        # The id of a main thread is that of its process.
        cores_s, workers_s = ([spent_s[pid] for pid in pids] for pids in (self._nodes.pids, self._worker_pids))
        return CpuTimes(cores_s, workers_s, list(spent_s.values()))
