"""When a node counts as busy while cores are idle."""

import os

import pytest

from tests.support.clock import FakeClock
from wukong.api.monitoring.thread_load import INTERVAL_S, WINDOW_S, Machine, ThreadLoad, read_machine


class LoadedNode:
    def __init__(self) -> None:
        self.clock = FakeClock()
        self.cpu_s = self.idle_s = 1_000.0
        self.load = ThreadLoad(lambda: self.cpu_s, self.clock)
        self.load.sample(Machine(self.idle_s, 6))

    def run(self, seconds: int, *, busy_share: float, idle_cores: float = 6, fitting: int = 6) -> int:
        """Returns the number of workers that the node names afterwards."""
        for _ in range(seconds // INTERVAL_S):
            self.clock.ms += INTERVAL_S * 1000
            self.cpu_s += busy_share * INTERVAL_S
            self.idle_s += idle_cores * INTERVAL_S
            self.load.sample(Machine(self.idle_s, fitting))
        return self.load.workers_for_load


def test_a_busy_node_names_workers_only_after_the_whole_window() -> None:
    node = LoadedNode()
    assert node.run(WINDOW_S - INTERVAL_S, busy_share=1) == 0
    assert node.run(INTERVAL_S, busy_share=1) == 6


@pytest.mark.parametrize(
    ("busy_share", "idle_cores", "fitting", "named"),
    [(0.75, 1.5, 3, 3), (0.65, 6, 6, 0), (1, 0.5, 6, 0), (1, 1.5, 0, 0)],
    ids=["busy", "not busy enough", "other programs use the cores", "no workers fit"],
)
def test_workers_are_named_for_a_busy_thread_beside_idle_cores(
    busy_share: float, idle_cores: float, fitting: int, named: int
) -> None:
    assert LoadedNode().run(WINDOW_S, busy_share=busy_share, idle_cores=idle_cores, fitting=fitting) == named


def test_a_burst_of_some_minutes_names_no_workers() -> None:
    node = LoadedNode()
    node.run(WINDOW_S, busy_share=0.1)
    assert node.run(300, busy_share=1) == 0


def test_the_advice_outlasts_a_pause_and_ends_after_the_load() -> None:
    node = LoadedNode()
    node.run(10 * WINDOW_S, busy_share=0.9)
    assert node.run(60, busy_share=0) == 6
    assert node.run(120, busy_share=0) == 0


@pytest.mark.skipif(not hasattr(os, "sched_getaffinity"), reason="only Linux limits a process to some cores")
def test_no_workers_fit_two_cores(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda pid: {0, 1})
    assert read_machine().fitting_workers == 0
