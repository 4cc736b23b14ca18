"""Adds the metrics of a node's workers to those of its core, so that /metrics shows the node as one process."""

from collections.abc import Iterable, Mapping
from functools import partial
from typing import Any, Final

from wukong.util.metrics import GAUGE, HISTOGRAM, Histogram, MetricSpec

Labels = tuple[str, ...]
Snapshot = dict[str, list[tuple[Labels, list[float]]]]
"""By a metric's name, its series. Each has one number, or a histogram's counts and total."""

_LARGEST_COUNTS: Final = ("wukong_webhook_oldest_seconds",)
"""Of these metrics the node has the largest value, of all others the sum."""


def take_snapshot(metrics: Iterable[MetricSpec]) -> Snapshot:
    return {
        metric.name: [(labels, _to_numbers(value)) for labels, value in _read_series(metric).items()]
        for metric in metrics
    }


def _read_series(metric: MetricSpec) -> Mapping[Labels, Any]:  # any: a number or a histogram
    values = metric.read()
    return values if isinstance(values, Mapping) else {(): values}


def _to_numbers(value: float | Histogram) -> list[float]:
    return [*value.counts, value.total] if isinstance(value, Histogram) else [value]


def _merge(name: str, series: Iterable[tuple[Labels, list[float]]]) -> dict[Labels, list[float]]:
    merge = max if name in _LARGEST_COUNTS else sum
    merged: dict[Labels, list[float]] = {}
    for labels, numbers in series:
        merged[labels] = list(map(merge, zip(merged[labels], numbers, strict=True))) if labels in merged else numbers
    return merged


class WorkerMetrics:
    """The last snapshot of each worker, and the sum of those that have ended, so that counters never fall."""

    def __init__(self) -> None:
        self._running: dict[int, Snapshot] = {}
        self._ended: Snapshot = {}

    def record(self, worker: int, snapshot: Snapshot) -> None:
        self._running[worker] = snapshot

    def record_end(self, worker: int) -> None:
        for name, series in self._running.pop(worker, {}).items():
            self._ended[name] = list(_merge(name, self._ended.get(name, []) + series).items())

    def combine(self, metric: MetricSpec) -> MetricSpec:
        """Turn a metric of the core into one of the whole node."""
        return metric._replace(read=partial(self.read, metric))

    def read(self, metric: MetricSpec) -> Any:  # any: what the metric's own `read` returns
        snapshots = [*self._running.values(), *([] if metric.kind == GAUGE else [self._ended])]
        others = [series for snapshot in snapshots for series in snapshot.get(metric.name, ())]
        if not others:
            return metric.read()
        own = _read_series(metric)
        merged = _merge(metric.name, [*((labels, _to_numbers(value)) for labels, value in own.items()), *others])
        values: dict[Labels, Any] = {
            labels: _to_histogram(own[labels], numbers) if metric.kind == HISTOGRAM else numbers[0]
            for labels, numbers in merged.items()
        }
        return values if metric.labels else values[()]


def _to_histogram(like: Histogram, numbers: list[float]) -> Histogram:
    histogram = Histogram(like.bounds)
    histogram.counts, histogram.total = list(map(int, numbers[:-1])), numbers[-1]
    return histogram
