"""Loads on generators that only count, to test the order of the measurement's steps."""

from collections.abc import Sequence
from typing import Any, cast

import pytest

from wukong.cli.bench import cases
from wukong.cli.bench.cases import BenchmarkRun
from wukong.cli.bench.generator import Result
from wukong.cli.bench.generator_pool import GeneratorPool
from wukong.cli.bench.metrics import ServerProcesses
from wukong.client import AdminClient


class FakeGenerators:
    """One generator whose messages are received and acknowledged when the benchmark waits for them."""

    def __init__(self) -> None:
        # Left over from a previous run.
        self.received_count = self.sent_count = 1_000
        self.acked_count = 1_000
        self.refused_count = 7
        self.awaited_counts: list[int] = []

    def split(self, items: Sequence[Any]) -> list[list[Any]]:
        return [list(items)]

    async def call(self, name: str, parts: list[dict[str, Any] | None]) -> list[Result]:
        if name == "reset":
            self.received_count = self.sent_count = self.acked_count = self.refused_count = 0
        elif name == "send_first_messages":
            self.sent_count += 1
            return [{"refused": self.refused_count, "unanswered": 0}]
        elif name == "run_at_rate":
            self.sent_count += 10
        elif name == "wait_for_sendacks":
            self.acked_count = self.sent_count
        elif name == "close":
            return [{"alive": 1}]
        return [{"sent": self.sent_count, "acked": self.acked_count}]

    async def call_all(self, name: str, **arguments: Any) -> list[Result]:
        return await self.call(name, [arguments])

    async def wait_for_deliveries(self, expected_count: int) -> None:
        self.awaited_counts.append(expected_count - self.received_count)
        self.received_count = expected_count


@pytest.fixture
def generators() -> FakeGenerators:
    return FakeGenerators()


@pytest.fixture
def run(generators: FakeGenerators, monkeypatch: pytest.MonkeyPatch) -> BenchmarkRun:
    monkeypatch.setattr(cases, "SETTLE_S", 0)
    return BenchmarkRun(
        AdminClient(), [], ServerProcesses([]), cast(GeneratorPool, generators), lambda *_: None, "", payload_bytes=1
    )


async def test_counts_of_a_previous_run_do_not_change_the_next_one(
    run: BenchmarkRun, generators: FakeGenerators
) -> None:
    result = await run._load("run_at_rate", [("b", 1)], seconds=1)
    assert generators.awaited_counts == [1, 10]
    assert (result.total("sent"), result.received_count) == (10, 10)


async def test_a_sendack_that_arrives_after_the_last_delivery_is_counted(run: BenchmarkRun) -> None:
    result = await run._load("run_at_rate", [("b", 1)], seconds=1)
    assert result.total("acked") == result.total("sent") == 10
