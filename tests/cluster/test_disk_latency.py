"""When a node with a slow disk hands over its slots."""

from itertools import cycle, groupby

import pytest

from tests.support.clock import FakeClock
from wukong.cluster.disk_latency import DiskLatency
from wukong.util.metrics import Histogram


class Disks:
    """Three nodes that report to each other every second."""

    def __init__(self) -> None:
        self.clock = FakeClock()
        self.nodes = [DiskLatency(self.clock) for _ in range(3)]
        self.writes = [Histogram() for _ in self.nodes]

    def second(self, *times_s: float, writes: int = 5) -> list[bool]:
        """Let each node write with its time, or not at all for 0. Returns which of them are outpaced."""
        for number, node in enumerate(self.nodes):
            for other in self.nodes[:number] + self.nodes[number + 1 :]:
                other.record_peer(number, node.reported_s)
        for step in range(5):
            self.clock.advance(0.2)
            for node, histogram, write_s in zip(self.nodes, self.writes, times_s, strict=True):
                if write_s and step < writes:
                    histogram.observe(write_s)
                node.update(histogram)
        return [node.is_outpaced for node in self.nodes]


def test_a_node_with_writes_of_200_ms_is_outpaced_until_it_is_fast_again() -> None:
    disks = Disks()
    assert [disks.second(0.2, 0.005, 0.005) for _ in range(6)][-1] == [True, False, False]
    assert all(disks.second(0, 0, 0)[0] for _ in range(60))
    assert [disks.second(0.005, 0.005, 0.005) for _ in range(13)][-1] == [False] * 3
    assert not disks.nodes[0].is_slow


@pytest.mark.parametrize("writes", [1, 5])
@pytest.mark.parametrize("times_s", [(0.2, 0.2, 0.2), (0.9, 0.6, 0.4), (0.2, 0.2, 0.005)])
def test_no_node_is_outpaced_without_a_fast_majority(times_s: tuple[float, ...], writes: int) -> None:
    disks = Disks()
    assert not any(any(disks.second(*times_s, writes=writes)) for _ in range(60))
    assert disks.nodes[0].is_slow


def test_a_disk_is_not_slow_by_comparison_alone_or_by_a_few_writes() -> None:
    disks = Disks()
    assert not any(disks.second(0.08 if second % 5 else 3.0, 0.001, 0.001)[0] for second in range(60))
    assert not disks.nodes[0].is_slow


def test_a_disk_that_is_slow_again_and_again_hands_over_once() -> None:
    disks, times_s = Disks(), cycle([0.2] * 6 + [0.005] * 6)
    states = [disks.second(next(times_s), 0.005, 0.005)[0] for _ in range(120)]
    assert [state for state, _ in groupby(states)] == [False, True]
