"""Task sets and coalesced callbacks."""

import asyncio

import pytest

from tests.support.waiting import run_pending
from wukong.util.tasks import CoalescedCallback, TaskSet, cancel_and_wait


async def test_a_task_set_holds_each_task_until_it_ends() -> None:
    tasks = TaskSet()
    short, long = tasks.start(asyncio.sleep(0)), tasks.start(asyncio.sleep(3_600), "long")
    assert tasks == {short, long}
    await short
    assert [task.get_name() for task in tasks] == ["long"]
    await cancel_and_wait(tasks)
    assert not tasks


async def test_coalesced_requests_share_a_run_and_wait_only_within_an_interval(monkeypatch: pytest.MonkeyPatch) -> None:
    runs, timers = [], []
    coalesced = CoalescedCallback(lambda: runs.append(None))

    async def request_twice() -> int:
        coalesced.request()
        coalesced.request()
        await run_pending()
        return len(runs)

    with monkeypatch.context() as patch:
        patch.setattr(asyncio.get_running_loop(), "call_later", lambda *timer: timers.append(timer))
        assert (await request_twice(), await request_twice(), timers) == (1, 2, [])
        coalesced.interval_s = 5.0
        assert (await request_twice(), await request_twice()) == (3, 3)
        for _ in range(2):
            delay_s, end_interval = timers.pop()
            end_interval()
            assert (delay_s, len(runs)) == (5.0, 4)
        assert timers == [], "an idle one has no timer"
        assert await request_twice() == 5
