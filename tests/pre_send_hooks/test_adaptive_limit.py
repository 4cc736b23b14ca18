"""The adaptive concurrency limit of a pre-send hook."""

import asyncio

from tests.support.clock import FakeClock
from wukong.pre_send_hooks.adaptive_limit import AdaptiveLimit


async def test_tasks_acquire_in_order_and_a_cancelled_one_takes_no_place() -> None:
    limit = AdaptiveLimit(1, FakeClock())
    await limit.acquire()
    order: list[int] = []

    async def come(n: int) -> None:
        await limit.acquire()
        order.append(n)

    waiting = [asyncio.ensure_future(come(n)) for n in range(4)]
    await asyncio.sleep(0)
    waiting[0].cancel()
    limit.release()
    # Cancelled between its turn and its next step.
    waiting[1].cancel()
    for _ in range(3):
        await asyncio.sleep(0)
    assert order == [2]
    limit.release()
    await asyncio.gather(*waiting, return_exceptions=True)
    assert order == [2, 3]
    limit.release()
    assert limit.in_flight == 0


async def test_the_limit_starts_small_and_grows_up_to_its_maximum_while_tasks_wait() -> None:
    limit = AdaptiveLimit(30, FakeClock())
    waiting = [asyncio.ensure_future(limit.acquire()) for _ in range(1_000)]
    await asyncio.sleep(0)
    counts = []
    for _ in range(6):
        counts.append(count := limit.in_flight)
        for _ in range(count):
            limit.record_response(count, 0.25, 5)
            limit.release()
    assert counts == [8, 12, 18, 27, 30, 30]
    limit.restart_slowly()
    assert limit.current_limit == 8
    for each in waiting:
        each.cancel()
    await asyncio.gather(*waiting, return_exceptions=True)


async def test_the_limit_does_not_grow_while_no_task_waits() -> None:
    limit = AdaptiveLimit(100, FakeClock())
    for load in [await limit.acquire() for _ in range(8)]:
        limit.record_response(load, 0.25, 5)
    assert limit.current_limit == 8
