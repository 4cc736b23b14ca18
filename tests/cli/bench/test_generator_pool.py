import asyncio
import os
import signal

import pytest

from wukong.cli.bench import generator_pool
from wukong.cli.bench.generator_pool import GeneratorPool
from wukong.errors import WukongError


@pytest.mark.slow
async def test_calls_reach_every_process_and_errors_are_raised() -> None:
    async with GeneratorPool(2) as generators:
        assert await generators.call_all("reset") == [{}, {}]
        assert await generators.call("close", [{"role": "nobody"}, None]) == [{"alive": 0}]
        assert generators.received_count == 0
        with pytest.raises(WukongError, match="KeyError"):
            await generators.call(
                "run_closed_loop", [{"channels": [], "window": 1, "seconds": 1, "payload": b""}, None]
            )
        # The processes survive an error.
        assert await generators.call_all("reset") == [{}, {}]


@pytest.mark.slow
async def test_a_load_may_last_longer_than_the_timeout_of_a_call(monkeypatch: pytest.MonkeyPatch) -> None:
    async with GeneratorPool(1) as generators:
        await generators.call_all("reset")
        monkeypatch.setattr(generator_pool, "CALL_TIMEOUT_S", 0.9)
        assert await generators.call_all("stay_idle", role="idle", seconds=1, ping_interval_s=1) == [{"pings": 0}]


async def test_call_fails_if_a_process_has_died() -> None:
    async with GeneratorPool(1) as generators:
        generators._processes[0].kill()
        generators._processes[0].join()
        with pytest.raises(WukongError, match="exited unexpectedly"):
            await generators.call_all("reset")


@pytest.mark.slow
async def test_interrupt_ends_a_process_at_once() -> None:
    async with GeneratorPool(1) as generators:
        await generators.call_all("reset")
        (process,) = generators._processes
        assert process.pid is not None
        os.kill(process.pid, signal.SIGINT)
        await asyncio.to_thread(process.join, 30)
        assert process.exitcode == -signal.SIGINT


@pytest.mark.slow
async def test_items_are_split_evenly() -> None:
    async with GeneratorPool(3) as generators:
        assert generators.split(range(10)) == [[0, 3, 6, 9], [1, 4, 7], [2, 5, 8]]
        assert generators.split("ab") == [["a"], ["b"], []]
