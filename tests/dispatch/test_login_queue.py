"""The queue of logins."""

import asyncio
import time
from functools import partial
from itertools import pairwise

import pytest

from tests.support.waiting import run_pending
from wukong.dispatch.login_queue import LoginQueue


class Logins:
    """Logins that the test ends."""

    def __init__(self, limit_count: int) -> None:
        self.failed: list[tuple[int, str]] = []
        self.admission = LoginQueue(limit_count, self._fail)
        self.started: list[int] = []
        self.ended: list[int] = []

    def enqueue(self, *numbers: int) -> None:
        for number in numbers:
            self.admission.add(number, partial(self._take, number, self.started))

    def _take(self, number: int, into: list[int]) -> None:
        into.append(number)
        if into is self.ended:
            self.admission.finish(number)

    def _fail(self, number: int, fault: Exception) -> None:
        self.failed.append((number, str(fault)))
        self.admission.finish(number)

    async def end(self, *numbers: int) -> None:
        for number in numbers:
            self.admission.schedule_step(number, partial(self._take, number, self.ended))
        await run_pending()

    @property
    def counts(self) -> tuple[int, int]:
        return self.admission.in_progress_count, self.admission.waiting_count


async def test_logins_beyond_the_limit_start_in_order_as_others_end() -> None:
    logins = Logins(2)
    logins.enqueue(0, 1, 2, 3, 4)
    await run_pending()
    assert (logins.started, logins.counts) == ([0, 1], (2, 3))
    logins.admission.cancel(2)
    await logins.end(0)
    assert logins.started == [0, 1, 3]
    # A cancelled login makes room for the next one, too.
    logins.admission.cancel(1)
    await logins.end(1)
    assert (logins.started, logins.ended, logins.counts) == ([0, 1, 3, 4], [0], (2, 0))
    await logins.end(3, 4)
    assert logins.counts == (0, 0)


async def test_no_login_starts_while_the_queue_is_paused() -> None:
    logins = Logins(2)
    logins.enqueue(0)
    await run_pending()
    logins.admission.set_paused(True)
    logins.enqueue(1, 2)
    await logins.end(0)
    assert (logins.started, logins.ended, logins.counts) == ([0], [0], (0, 2))
    logins.admission.set_paused(False)
    await run_pending()
    assert logins.started == [0, 1, 2]


async def test_many_logins_at_once_start_in_time_slices() -> None:
    admission, began = LoginQueue(100, lambda number, fault: None), list[int]()

    def begin(number: int) -> None:
        time.sleep(0.001)
        began.append(number)

    for number in range(30):
        admission.add(number, partial(begin, number))
    turns = []
    while len(began) < 30:
        await asyncio.sleep(0)
        turns.append(len(began))
    assert max(now - before for before, now in pairwise([0, *turns])) <= 6
    assert began == list(range(30))


async def test_an_exception_in_a_step_ends_only_that_login() -> None:
    logins = Logins(10)

    async def breaks() -> None:
        raise ValueError("in vain")

    async def waits() -> None:
        await asyncio.sleep(0)

    logins.enqueue(0, 1, 2)
    await run_pending()
    logins.admission.schedule_step(0, partial(int, "x"))
    logins.admission.schedule_step_after(1, breaks(), partial(logins.started.append, 10))
    logins.admission.schedule_step_after(2, waits(), partial(logins.started.append, 20))
    await run_pending()
    assert [number for number, _ in logins.failed] == [0, 1]
    assert logins.failed[1][1] == "in vain"
    assert (logins.started, logins.counts) == ([0, 1, 2, 20], (1, 0))


async def test_an_exception_in_on_error_blocks_no_other_login(caplog: pytest.LogCaptureFixture) -> None:
    def answer(number: int, fault: Exception) -> None:
        raise OSError("no way to the client")

    admission, began = LoginQueue(10, answer), list[int]()
    admission.add(0, partial(int, "x"))
    admission.add(1, partial(began.append, 1))
    await run_pending()
    assert began == [1]
    assert "no way to the client" in caplog.text


async def test_no_step_runs_after_a_stop() -> None:
    logins = Logins(2)
    logins.enqueue(0, 1, 2)
    await run_pending()
    logins.admission.schedule_step_after(1, asyncio.sleep(60), partial(logins.started.append, 10))
    await logins.admission.stop()
    await logins.end(0, 1)
    assert (logins.started, logins.ended, logins.counts) == ([0, 1], [], (0, 0))
