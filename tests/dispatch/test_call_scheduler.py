"""The share of the event loop that calls get, on a clock that only calls and pauses advance."""

import asyncio
import time

import pytest

from tests.support.clock import FakeClock, replace_sleep
from tests.support.stack import Stack
from tests.support.waiting import run_pending
from wukong.channel.commands import SetToken
from wukong.dispatch import call_scheduler as call_scheduler
from wukong.dispatch.call_scheduler import BURST_S, SHARE, CallScheduler, Usage
from wukong.util.work_queue import TimeSlice

CALL_S = 0.001


class Flood:
    """Calls that always wait for their turn."""

    def __init__(self, stack: Stack, clock: FakeClock) -> None:
        self.clock = clock
        self.message_count = 0
        self.scheduler = CallScheduler(stack.node, clock, lambda: self.message_count)

    async def call(self) -> None:
        self.clock.advance(CALL_S)

    async def start(self, slice_count: int) -> asyncio.Task[float]:
        """Start a call in a round of its own, while users send messages. Its result is the time of its end."""

        async def call() -> float:
            self.message_count += 1
            time_slice = TimeSlice()
            for _ in range(slice_count):
                await self.call()
                self.message_count += 1
                await time_slice.yield_now()
            return self.clock.monotonic()

        async def measured() -> float:
            self.message_count += 1
            return await self.scheduler.measure(call(), Usage())

        task = asyncio.create_task(measured())
        await self.scheduler.finish_round([task])
        return task

    async def share(self, *, messages: int, other_work_s: float = 0.0) -> float:
        """Run rounds, each with these messages and other work, and return the calls' share of the time."""

        async def measured() -> None:
            await self.scheduler.measure(self.call(), Usage())

        started_at, used_s = self.clock.monotonic(), self.scheduler.used_s
        while self.scheduler.used_s - used_s < 20 * BURST_S:
            self.message_count += messages
            asyncio.get_running_loop().call_soon(self.clock.advance, other_work_s)
            await self.scheduler.finish_round(
                [asyncio.create_task(measured()) for _ in range(self.scheduler.round_size)]
            )
        return (self.scheduler.used_s - used_s) / (self.clock.monotonic() - started_at)


@pytest.fixture
async def flood(monkeypatch: pytest.MonkeyPatch) -> Flood:
    clock, sleep = FakeClock(), asyncio.sleep

    async def pause(delay_s: float) -> None:
        clock.advance(delay_s)
        await sleep(0)

    replace_sleep(monkeypatch, pause)
    monkeypatch.setattr(time, "thread_time", clock.monotonic)
    return Flood(Stack(), clock)


async def test_calls_leave_most_of_the_time_to_messages_and_start_one_by_one(flood: Flood) -> None:
    assert await flood.share(messages=1) == pytest.approx(SHARE, rel=0.1)
    assert flood.scheduler.round_size == 1


async def test_calls_get_all_of_the_time_without_messages(flood: Flood) -> None:
    assert await flood.share(messages=0) == pytest.approx(1)


async def test_calls_get_their_share_on_a_busy_node(flood: Flood) -> None:
    assert await flood.share(messages=1, other_work_s=0.02) == pytest.approx(SHARE, rel=0.25)


@pytest.fixture
def crowd(flood: Flood, monkeypatch: pytest.MonkeyPatch) -> Flood:
    """Several tasks pause at once, so the clock moves in small steps, between which the other tasks run."""
    sleep = asyncio.sleep

    async def pause(delay_s: float) -> None:
        end = flood.clock.monotonic() + delay_s
        await sleep(0)
        while flood.clock.monotonic() < end:
            for _ in range(10):
                await sleep(CALL_S / 10)

    replace_sleep(monkeypatch, pause)
    monkeypatch.setattr(call_scheduler, "_WAIT_S", 0)
    monkeypatch.setattr(call_scheduler, "LONG_BURST_S", BURST_S)
    return flood


@pytest.mark.slow
async def test_a_cheap_call_overtakes_expensive_ones_which_keep_to_their_share(crowd: Flood) -> None:
    started_at = crowd.clock.monotonic()
    expensive = [await crowd.start(100) for _ in range(20)]
    cheap_end = await (await crowd.start(5))
    ends = await asyncio.gather(*expensive)
    assert cheap_end < min(ends) and cheap_end - started_at < (max(ends) - started_at) / 10
    assert crowd.scheduler.used_s / (max(ends) - started_at) == pytest.approx(SHARE, rel=0.1)


async def test_an_expensive_call_ends_although_cheaper_ones_keep_coming_and_few_are_paused(
    crowd: Flood, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(call_scheduler, "PAUSED_LIMIT_COUNT", 5)
    expensive, cheaper = await crowd.start(200), []
    while not expensive.done():
        cheaper.append(await crowd.start(20))
        assert len(cheaper) < 100
    assert sum(not each.done() for each in cheaper) < 10
    await asyncio.gather(*cheaper)


async def test_the_time_in_which_a_call_waits_is_not_counted_and_it_can_be_cancelled(flood: Flood) -> None:
    async def call() -> str:
        await flood.call()
        asyncio.get_running_loop().call_soon(flood.clock.advance, 5)
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0):
                await asyncio.Event().wait()
        await flood.call()
        return "done"

    usage = Usage()
    assert await flood.scheduler.measure(call(), usage) == "done"
    assert usage.cpu_s == pytest.approx(2 * CALL_S, rel=0.01)
    assert flood.scheduler.used_s == pytest.approx(2 * CALL_S, rel=0.01)


async def test_a_long_call_continues_only_after_the_proposals_of_the_node(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(call_scheduler, "_WAIT_S", 60)
    stack = await Stack().start()
    scheduler = CallScheduler(stack.node, stack.clock, lambda: 1)

    async def two_slices() -> None:
        await TimeSlice().yield_now()

    async def call() -> None:
        await scheduler.measure(two_slices(), Usage())

    stack.log.hold = True
    stack.node.propose(0, SetToken("ann", 0, b"", 0), None)
    task = asyncio.create_task(call())
    await run_pending()
    # Other long work keeps its priority.
    await two_slices()
    assert not task.done()
    stack.log.release()
    await task
