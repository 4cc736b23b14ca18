"""Work queues and time slices."""

import asyncio
from itertools import pairwise

import pytest

from wukong.util.work_queue import PacedSlice, TaskAdmissionQueue, TimeSlice, WorkQueue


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
async def test_few_tasks_continue_per_iteration_of_the_loop_in_order(
    work_s: float, most: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    through = list[int]()
    # Only the work takes time. A busy machine can end a turn early, after which the queue admits more tasks.
    monkeypatch.setattr(asyncio.get_running_loop(), "time", lambda: len(through) * work_s)

    async def work(number: int) -> None:
        await TaskAdmissionQueue.current().wait_turn()
        through.append(number)

    tasks = [asyncio.create_task(work(number)) for number in range(200)]
    await asyncio.sleep(0)
    tasks[50].cancel()
    while len(through) < 199:
        before = len(through)
        await asyncio.sleep(0)
        assert len(through) - before <= most
    assert through == [number for number in range(200) if number != 50]


@pytest.mark.usefixtures("idle_time")
@pytest.mark.parametrize("scan_count", [1, 5])
async def test_paced_scans_together_leave_the_loop_idle_after_each_slice(scan_count: int) -> None:
    now, began_s = asyncio.get_running_loop().time, []

    async def scan() -> None:
        pace = PacedSlice()
        for _ in range(4):
            await pace.yield_now()
            began_s.append(now())
            await pace.yield_if_expired()
            assert now() == began_s[-1], "a new slice has time left"

    cancelled = asyncio.create_task(PacedSlice().yield_now())
    await asyncio.sleep(0)
    cancelled.cancel()
    await asyncio.gather(*(scan() for _ in range(scan_count)))
    assert len(began_s) == 4 * scan_count
    assert all(0.002 <= later - earlier < 0.003 for earlier, later in pairwise(began_s))
