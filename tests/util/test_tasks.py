"""Task sets, coalesced callbacks and shared timeouts."""

import asyncio
from collections.abc import Callable
from functools import partial

import pytest

from tests.support.waiting import run_pending
from wukong.util.tasks import CoalescedCallback, SharedTimeout, TaskSet, cancel_and_wait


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


class Timers:
    """Replaces the event loop's clock and timers."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.now = 0.0
        self.pending: list[tuple[float, Callable[[], None]]] = []
        loop = asyncio.get_running_loop()
        monkeypatch.setattr(loop, "time", lambda: self.now)
        monkeypatch.setattr(loop, "call_at", lambda due, *call: self.pending.append((due, partial(*call))))

    def fire(self, *, early_s: float = 0.0) -> None:
        ((due, callback),), self.pending = self.pending, []
        self.now = due - early_s
        callback()


async def start_limited(shared: SharedTimeout, end: asyncio.Event) -> asyncio.Task[str]:
    async def wait() -> str:
        try:
            with shared.limit():
                await end.wait()
        except TimeoutError:
            return "expired"
        return "ended"

    task = asyncio.create_task(wait())
    await run_pending()
    return task


@pytest.mark.parametrize("early_s", [0.0, 0.001])
async def test_blocks_share_one_timer_and_each_expires_at_its_own_deadline(
    monkeypatch: pytest.MonkeyPatch, early_s: float
) -> None:
    timers, shared, end = Timers(monkeypatch), SharedTimeout(10), asyncio.Event()
    first = await start_limited(shared, end)
    timers.now = 3
    second = await start_limited(shared, asyncio.Event())
    timers.now = 5
    third = await start_limited(shared, asyncio.Event())
    end.set()
    assert await first == "ended"
    timers.fire(early_s=early_s)
    assert [due for due, _ in timers.pending] == [13]
    timers.fire(early_s=early_s)
    assert (await second, second.cancelling(), third.cancelling()) == ("expired", 0, 0)
    timers.fire(early_s=early_s)
    assert (await third, timers.pending) == ("expired", [])

    timers.now = 20
    after_a_pause = await start_limited(shared, asyncio.Event())
    assert [due for due, _ in timers.pending] == [30]
    timers.fire(early_s=early_s)
    assert await after_a_pause == "expired"


@pytest.mark.parametrize("expires_too", [False, True])
async def test_a_cancelled_task_stays_cancelled_in_a_shared_timeout(
    monkeypatch: pytest.MonkeyPatch, expires_too: bool
) -> None:
    timers = Timers(monkeypatch)
    task = await start_limited(SharedTimeout(10), asyncio.Event())
    task.cancel()
    if expires_too:
        timers.fire()
    await asyncio.wait([task])
    assert task.cancelled()
