"""The history of a node's metrics over the last 15 minutes."""

from tests.support.clock import START_MS, FakeClock
from wukong.api.monitoring.metrics_history import INTERVAL_S, SAMPLES_LIMIT_COUNT, MetricsHistory, MetricsReading
from wukong.util.metrics import Histogram


class NodeMetricsSource:
    def __init__(self) -> None:
        self.clock = FakeClock()
        self.reading = MetricsReading(100, 1_000, 3, 0, 1.0, 0)
        self.ack, self.recv, self.fsync = Histogram(), Histogram(), Histogram()
        latencies = {"ack": lambda: self.ack, "recv": lambda: self.recv, "fsync": lambda: self.fsync}
        self.history = MetricsHistory(lambda: self.reading, latencies, self.clock)

    def pass_on(self) -> None:
        self.clock.ms += INTERVAL_S * 1000
        self.history.sample()


def test_a_new_node_has_empty_series() -> None:
    shape = NodeMetricsSource().history.shape()
    assert list(shape.series) == [
        *("send_per_s", "recv_per_s", "ack_p50_ms", "ack_p99_ms", "recv_p50_ms", "recv_p99_ms", "fsync_p99_ms"),
        *("sessions", "lag_entries", "loop_lag_ms", "webhook_backlog"),
        *("cpu_percent", "memory_bytes", "disk_used_percent"),
    ]
    assert shape.interval_s == INTERVAL_S
    assert set(map(tuple, shape.series.values())) == {()}


def test_counts_before_the_first_sample_are_ignored() -> None:
    source = NodeMetricsSource()
    source.reading = source.reading._replace(sends=110, recvs=1_500)
    source.pass_on()
    series = source.history.shape().series
    assert series["send_per_s"] == [2.0]
    assert series["recv_per_s"] == [100.0]


def test_the_newest_sample_is_the_last() -> None:
    source = NodeMetricsSource()
    for sessions in (4, 5, 6):
        source.reading = source.reading._replace(sessions=sessions)
        source.pass_on()
    shape = source.history.shape()
    assert shape.series["sessions"] == [4, 5, 6]
    assert shape.now_ms == START_MS + 3 * INTERVAL_S * 1000


def test_quantiles_cover_the_time_since_the_last_sample() -> None:
    source = NodeMetricsSource()
    for _ in range(100):
        source.ack.observe(0.0049)
    source.pass_on()
    source.pass_on()
    source.ack.observe(0.9)
    source.pass_on()
    series = source.history.shape().series
    first, second, third = series["ack_p50_ms"]
    assert second is None
    assert first and third and 3 < first <= 5 and 500 < third <= 1_000
    assert series["recv_p99_ms"] == [None, None, None]


def test_fifteen_minutes_are_kept() -> None:
    source = NodeMetricsSource()
    for sessions in range(SAMPLES_LIMIT_COUNT + 20):
        source.reading = source.reading._replace(sessions=sessions)
        source.pass_on()
    series = source.history.shape().series
    assert {len(each) for each in series.values()} == {SAMPLES_LIMIT_COUNT}
    assert (series["sessions"][0], series["sessions"][-1]) == (20, SAMPLES_LIMIT_COUNT + 19)
    assert SAMPLES_LIMIT_COUNT * INTERVAL_S == 15 * 60


def test_rates_of_a_late_sample_use_the_elapsed_time() -> None:
    source = NodeMetricsSource()
    source.reading = source.reading._replace(sends=200)
    source.clock.ms += 10_000
    source.history.sample()
    assert source.history.shape().series["send_per_s"] == [10.0]
