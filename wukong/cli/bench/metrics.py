"""Measurements of the benchmarks: latency percentiles, medians of runs, and the server's CPU and memory."""

import statistics
from array import array
from collections.abc import Iterable, Sequence
from typing import Final

import psutil

Metrics = dict[str, float | None]
"""Name -> value; the unit is part of the name. None if it was not measured."""

SAMPLES_LIMIT_COUNT: Final = 4_000_000
"""Latencies kept per process and kind, 32 MB. Later ones are not part of the percentiles."""


class LatencySamples:
    """Latencies in nanoseconds, stored compactly for the transfer between processes."""

    def __init__(self) -> None:
        self._values = array("Q")

    def add(self, value_ns: int) -> None:
        if len(self._values) < SAMPLES_LIMIT_COUNT:
            self._values.append(max(0, value_ns))

    def to_bytes(self) -> bytes:
        return self._values.tobytes()


def percentiles(prefix: str, parts: Iterable[bytes]) -> Metrics:
    """Return p50 and p99 in milliseconds over the samples of all processes."""
    ordered = sorted(array("Q", b"".join(parts)))
    return {
        f"{prefix}_p{share}_ms": ordered[len(ordered) * share // 100] / 1e6 if ordered else None for share in (50, 99)
    }


def median_of_runs(runs: Sequence[Metrics]) -> Metrics:
    """Return the median of each metric over several runs."""
    medians: Metrics = {}
    for name in runs[0]:
        values = [value for run in runs if (value := run.get(name)) is not None]
        medians[name] = statistics.median(values) if values else None
    return medians


class ServerProcesses:
    """CPU time and memory of the server under test, by its pids. Without pids nothing is measured.

    Raises ValueError for a pid that does not exist.
    """

    def __init__(self, pids: Sequence[int]) -> None:
        try:
            servers = [psutil.Process(pid) for pid in pids]
            # Include the workers.
            self._processes = {process for server in servers for process in (server, *server.children())}
        except psutil.NoSuchProcess as error:
            raise ValueError(
                f"--pid: there is no process {error.pid} on this machine; specify the server's process id"
            ) from None

    def cpu_s(self) -> float | None:
        """Return the user and system CPU seconds that the server's processes have used; None without pids."""
        return sum(sum(process.cpu_times()[:2]) for process in self._processes) if self._processes else None

    def rss_mib(self) -> float | None:
        """Return the resident memory of the server's processes in MiB; None without pids."""
        return sum(process.memory_info().rss for process in self._processes) / (1 << 20) if self._processes else None


def scaled_ratio(amount: float | None, count: float, factor: float = 1.0) -> float | None:
    """Return amount / count * factor, or None if the amount was not measured or the count is 0."""
    return None if amount is None or not count else amount / count * factor


def format_value(value: float | None) -> str:
    """Format a metric for a table, with at least three significant digits, or "-" if it was not measured."""
    if value is None:
        return "-"
    if value == int(value) or abs(value) >= 1_000:
        return f"{value:,.0f}"
    return f"{value:.3g}"
