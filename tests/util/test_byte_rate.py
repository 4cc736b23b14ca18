"""The rate limit of backups, snapshots and the archive."""

import pytest

from wukong.util.byte_rate import ByteRate


class Sender:
    def __init__(self, bytes_per_s: int) -> None:
        self.now_s = 0.0
        self.rate = ByteRate(bytes_per_s, lambda: self.now_s)

    def send(self, count: int, work_s: float) -> float:
        """Send pieces of 100 bytes, and return the time that this took."""
        started_s = self.now_s
        for _ in range(count):
            self.now_s += work_s
            self.rate.add(100)
            self.now_s += self.rate.pause_s
        return self.now_s - started_s


@pytest.mark.parametrize(("work_s", "expected_s"), [(0, 10), (0.06, 10), (0.1, 10), (0.3, 30)])
def test_the_work_counts_as_part_of_the_pause(work_s: float, expected_s: float) -> None:
    assert Sender(1_000).send(100, work_s) == pytest.approx(expected_s)


def test_idle_time_allows_no_burst() -> None:
    sender = Sender(1_000)
    sender.now_s += 3_600
    assert sender.send(100, 0) == pytest.approx(9.9)


def test_a_rate_of_zero_is_no_limit() -> None:
    assert Sender(0).send(100, 0) == 0
