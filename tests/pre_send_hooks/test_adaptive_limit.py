"""The adaptive concurrency limit of a pre-send hook."""

import asyncio

import pytest

from tests.support.clock import FakeClock
from wukong.pre_send_hooks.adaptive_limit import AdaptiveLimit


async def test_tasks_acquire_in_order_and_a_cancelled_one_takes_no_place() -> None:
    limit = AdaptiveLimit(1, FakeClock())
    places = [await limit.acquire()]
    order: list[int] = []

    async def come(n: int) -> None:
        places.append(await limit.acquire())
        order.append(n)

    waiting = [asyncio.ensure_future(come(n)) for n in range(4)]
    await asyncio.sleep(0)
    waiting[0].cancel()
    limit.release(places.pop())
    # Cancelled between its turn and its next step.
    waiting[1].cancel()
    for _ in range(3):
        await asyncio.sleep(0)
    assert order == [2]
    limit.release(places.pop())
    await asyncio.gather(*waiting, return_exceptions=True)
    assert order == [2, 3]
    limit.release(places.pop())
    assert limit.in_flight == 0


@pytest.mark.parametrize(("timeout_s", "expected"), [(5, [8, 26, 100, 100]), (1, [8, 15, 33, 77])])
async def test_the_limit_starts_small_and_grows_as_fast_as_the_timeout_allows_while_tasks_wait(
    timeout_s: float, expected: list[int]
) -> None:
    limit = AdaptiveLimit(100, FakeClock())
    waiting = [asyncio.ensure_future(limit.acquire()) for _ in range(1_000)]
    counts = []
    for _ in expected:
        await asyncio.sleep(0)
        counts.append(count := limit.in_flight)
        for _ in range(count):
            place = waiting.pop(0).result()
            limit.record_response(place.load, 0.25, timeout_s)
            limit.release(place)
    assert counts == expected
    limit.restart_slowly()
    assert limit.current_limit == 8
    for each in waiting:
        each.cancel()
    await asyncio.gather(*waiting, return_exceptions=True)


async def test_the_limit_does_not_grow_while_no_task_waits() -> None:
    limit = AdaptiveLimit(100, FakeClock())
    for place in [await limit.acquire() for _ in range(8)]:
        limit.record_response(place.load, 0.25, 5)
    assert limit.current_limit == 8
