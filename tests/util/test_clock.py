"""Scheduling of long and bursty work on the event loop."""

import asyncio
import random
import time

import pytest

from tests.support.waiting import run_pending
from wukong.util.clock import Paced, TaskSet, TaskThrottle, TimeSlice, WorkQueue, backoff_s, cancel_and_wait


async def test_one_iteration_of_the_loop_runs_one_time_slice_of_all_long_work() -> None:
    slices = 0

    async def work() -> None:
        nonlocal slices
        pace = TimeSlice(slice_s=-1.0)
        for _ in range(10):
            await pace.yield_if_expired()
            slices += 1

    tasks = [asyncio.create_task(work()) for _ in range(20)]
    await asyncio.sleep(0)
    tasks[3].cancel()
    while not all(task.done() for task in tasks):
        before = slices
        await asyncio.sleep(0)
        assert slices - before <= 1
    assert slices == 190


async def test_a_work_queue_runs_priority_callbacks_first_and_few_per_iteration() -> None:
    queue, done = WorkQueue.current(), list[str]()
    assert queue is WorkQueue.current()

    def begin(number: int) -> None:
        done.append(f"begin {number}")
        queue.add_priority(lambda: done.append(f"end {number}"))

    for number in range(1_000):
        queue.add(lambda number=number: begin(number))
    before = 0
    while len(done) < 2_000:
        await asyncio.sleep(0)
        assert before < len(done) <= before + 64
        before = len(done)
    assert done[:4] == ["begin 0", "end 0", "begin 1", "end 1"]
    queue.add(done.clear)
    await queue.join()
    assert not done


@pytest.mark.parametrize(("work_s", "most"), [(0.003, 4), (0.0, 64)])
async def test_few_tasks_continue_per_iteration_of_the_loop_in_order(work_s: float, most: int) -> None:
    through = list[int]()

    async def work(number: int) -> None:
        await TaskThrottle.current().wait_turn()
        time.sleep(work_s)  # noqa: ASYNC251 - work that holds the loop
        through.append(number)

    tasks = [asyncio.create_task(work(number)) for number in range(200)]
    await asyncio.sleep(0)
    tasks[50].cancel()
    while len(through) < 199:
        before = len(through)
        await asyncio.sleep(0)
        assert len(through) - before <= most
    assert through == [number for number in range(200) if number != 50]


def test_retry_delays_grow_up_to_a_limit_and_have_jitter() -> None:
    rng = random.Random(3)
    for tries, whole in [(1, 1.0), (2, 2.0), (3, 4.0), (5, 16.0), (6, 30.0), (1_000_000, 30.0)]:
        delays = [backoff_s(tries, 1.0, 30.0, rng) for _ in range(200)]
        assert whole / 2 <= min(delays) < max(delays) <= whole
        assert len(set(delays)) > 100


async def test_a_task_set_holds_each_task_until_it_ends() -> None:
    tasks = TaskSet()
    short, long = tasks.start(asyncio.sleep(0)), tasks.start(asyncio.sleep(3_600), "long")
    assert tasks == {short, long}
    await short
    assert [task.get_name() for task in tasks] == ["long"]
    await cancel_and_wait(tasks)
    assert not tasks


async def test_paced_requests_share_a_run_and_wait_only_within_an_interval(monkeypatch: pytest.MonkeyPatch) -> None:
    runs, timers = [], []
    paced = Paced(lambda: runs.append(None))

    async def request_twice() -> int:
        paced.request()
        paced.request()
        await run_pending()
        return len(runs)

    with monkeypatch.context() as patch:
        patch.setattr(asyncio.get_running_loop(), "call_later", lambda *timer: timers.append(timer))
        assert (await request_twice(), await request_twice(), timers) == (1, 2, [])
        paced.interval_s = 5.0
        assert (await request_twice(), await request_twice()) == (3, 3)
        for _ in range(2):
            delay_s, end_interval = timers.pop()
            end_interval()
            assert (delay_s, len(runs)) == (5.0, 4)
        assert timers == [], "an idle one has no timer"
        assert await request_twice() == 5
