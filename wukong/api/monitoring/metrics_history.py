"""Metrics of a node over the last 15 minutes, so that the console can draw charts without Prometheus.

Keeps 180 samples, one every five seconds, newest last. Counters and latencies become rates and quantiles of the time
since the previous sample. Takes about 20 KB at any load.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from typing import Annotated, NamedTuple

import msgspec

from wukong.api.http.route import get
from wukong.api.monitoring.resource_usage import ResourceUsage
from wukong.util.clock import Clock
from wukong.util.metrics import Histogram, quantile

log = logging.getLogger(__name__)

INTERVAL_S = 5
SAMPLES_LIMIT_COUNT = 180

RATES = ("send_per_s", "recv_per_s")
QUANTILES = (
    ("ack_p50_ms", "ack", 0.5),
    ("ack_p99_ms", "ack", 0.99),
    ("recv_p50_ms", "recv", 0.5),
    ("recv_p99_ms", "recv", 0.99),
    ("fsync_p99_ms", "fsync", 0.99),
)
GAUGES = (
    "sessions",
    "lag_entries",
    "loop_lag_ms",
    "webhook_backlog",
    "cpu_percent",
    "memory_bytes",
    "disk_used_percent",
)
SERIES = (*RATES, *(name for name, _, _ in QUANTILES), *GAUGES)

Number = float | int | None


class MetricsReading(NamedTuple):
    """Current counters and gauges of a node."""

    sends: int
    """Messages received from clients and through the API since the start."""
    recvs: int
    """RECV frames written to clients since the start."""
    sessions: int
    lag_entries: int
    """Log entries that this node is known to be missing."""
    loop_lag_ms: float
    """Longest delay of a timer since the last reading."""
    webhook_backlog: int
    usage: ResourceUsage = ResourceUsage()


class HistoryShape(msgspec.Struct, frozen=True):
    """Samples of a node's metrics."""

    interval_s: Annotated[int, "Seconds between two samples"]
    now_ms: Annotated[int, "Time of the newest sample, in unix ms"]
    series: Annotated[
        dict[str, list[Number]],
        "Name -> values, newest last. All lists have the same length; null: nothing was measured",
    ]


class MetricsHistory:
    """Samples the node's metrics every INTERVAL_S and keeps those of the last 15 minutes.

    latencies: return histograms in seconds: `ack` (SEND to SENDACK), `recv` (SEND to the written RECV) and `fsync`.
    """

    def __init__(
        self, read: Callable[[], MetricsReading], latencies: Mapping[str, Callable[[], Histogram]], clock: Clock
    ) -> None:
        self._read = read
        self._latencies = latencies
        self._clock = clock
        self._samples: deque[tuple[Number, ...]] = deque(maxlen=SAMPLES_LIMIT_COUNT)
        self._now_ms = clock.now_ms()
        self._last_at = clock.monotonic()
        self._last_reading = read()
        self._last_counts = self._counts()

    def _counts(self) -> dict[str, list[int]]:
        return {name: list(read().counts) for name, read in self._latencies.items()}

    async def run(self) -> None:
        """Take a sample every INTERVAL_S until cancelled."""
        while True:
            await asyncio.sleep(INTERVAL_S)
            try:
                self.sample()
            except Exception:
                log.exception("cannot record the current metrics in the metrics history; retrying at the next interval")

    def sample(self) -> None:
        """Add a sample for the time since the previous one."""
        now, reading, counts_by_name = self._clock.monotonic(), self._read(), self._counts()
        elapsed_s = max(now - self._last_at, 0.001)
        new_counts = {
            name: [new - old for new, old in zip(counts, self._last_counts[name], strict=True)]
            for name, counts in counts_by_name.items()
        }
        last_reading = self._last_reading
        values: list[Number] = [
            round((reading.sends - last_reading.sends) / elapsed_s, 1),
            round((reading.recvs - last_reading.recvs) / elapsed_s, 1),
            *(self._quantile_ms(latency, new_counts[latency], share) for _, latency, share in QUANTILES),
            reading.sessions,
            reading.lag_entries,
            round(reading.loop_lag_ms, 1),
            reading.webhook_backlog,
            *((reading.usage.cpu_percent, reading.usage.memory_bytes) if reading.usage.memory_bytes else (None, None)),
            reading.usage.disk_used_percent,
        ]
        self._samples.append(tuple(values))
        self._last_at, self._last_reading, self._last_counts = now, reading, counts_by_name
        self._now_ms = self._clock.now_ms()

    def _quantile_ms(self, latency: str, counts: Sequence[int], share: float) -> Number:
        value_s = quantile(self._latencies[latency]().bounds, counts, share)
        return None if value_s is None else round(value_s * 1000, 3)

    @get("/history")
    async def show(self) -> HistoryShape:
        """Metrics of the last 15 minutes."""
        return self.shape()

    def shape(self) -> HistoryShape:
        columns = zip(*self._samples, strict=True) if self._samples else ((),) * len(SERIES)
        series = {name: list(column) for name, column in zip(SERIES, columns, strict=True)}
        return HistoryShape(INTERVAL_S, self._now_ms, series)
