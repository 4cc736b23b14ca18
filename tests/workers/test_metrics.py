"""The metrics of a core and its workers add up to those of one node."""

import msgspec

from wukong.util.metrics import Histogram, counter, gauge, histogram
from wukong.workers.metrics import Snapshot, WorkerMetrics, take_snapshot


def metrics_of(number):
    durations = Histogram((1, 2))
    durations.observe(number)
    return [
        counter("requests", "", lambda: {("all",): number, (f"only {number}",): 1}, "route"),
        gauge("sessions", "", lambda: number),
        gauge("wukong_webhook_oldest_seconds", "", lambda: number),
        histogram("durations", "", durations),
    ]


def test_an_ended_worker_stays_in_counters_and_histograms_but_not_in_gauges() -> None:
    totals = WorkerMetrics()
    requests, sessions, oldest, durations = map(totals.combine, metrics_of(1))
    for worker in (2, 3):
        sent = msgspec.msgpack.encode(take_snapshot(metrics_of(worker)))
        totals.record(worker, msgspec.msgpack.decode(sent, type=Snapshot))
    assert (sessions.read(), oldest.read()) == (6, 3)
    totals.record_end(3)
    assert (sessions.read(), oldest.read()) == (3, 2)
    assert requests.read() == {("all",): 6, ("only 1",): 1, ("only 2",): 1, ("only 3",): 1}
    assert (durations.read().counts, durations.read().total) == ([1, 1, 1], 6)
