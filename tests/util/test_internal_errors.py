"""Which log records count as internal errors."""

import asyncio
import logging
from collections.abc import Iterator

import pytest

from tests.api.calls import GROUP, Api, create_group
from tests.support.clock import FakeClock
from tests.support.waiting import until
from wukong.util.internal_errors import RECENT_S, InternalErrors
from wukong.util.tasks import cancel_and_wait, start_background_task


@pytest.fixture
def clock() -> FakeClock:
    return FakeClock()


@pytest.fixture
def errors(clock: FakeClock) -> Iterator[InternalErrors]:
    handler = InternalErrors(clock)
    logging.getLogger().addHandler(handler)
    yield handler
    logging.getLogger().removeHandler(handler)


def fail(*_: object) -> None:
    raise AttributeError


async def test_a_failed_callback_of_the_event_loop_counts_for_a_while(errors: InternalErrors, clock: FakeClock) -> None:
    asyncio.get_running_loop().call_soon(fail)
    await until(lambda: errors.are_recent)
    clock.advance(RECENT_S - 1)
    assert errors.are_recent
    clock.advance(1)
    assert not errors.are_recent


async def test_a_background_task_counts_if_it_fails_but_not_if_it_is_cancelled(errors: InternalErrors) -> None:
    await cancel_and_wait([start_background_task(asyncio.sleep(60))])
    assert not errors.are_recent
    task = start_background_task(asyncio.to_thread(fail))
    await asyncio.wait([task])
    assert errors.are_recent


async def test_failures_of_other_programs_do_not_count(errors: InternalErrors) -> None:
    logging.getLogger("wukong").error("dropping webhook events")
    asyncio.get_running_loop().call_exception_handler({"message": "lost", "exception": ConnectionResetError()})
    assert not errors.are_recent


async def test_a_failed_handler_counts_but_a_bad_request_does_not(
    errors: InternalErrors, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with Api() as api:
        await create_group(api, "a")
        for body in (b"{", b"\xff", b"[]", b'{"channel_id": {}}'):
            assert (await api.call("POST", "/channel/info", raw=body)).status == 400
        assert not errors.are_recent
        monkeypatch.setattr(api.stack.use_cases.slots, "execute", fail)
        assert (await api.call("POST", "/channel/info", GROUP)).status == 500
        assert errors.are_recent
