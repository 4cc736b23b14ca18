"""The core's handle of a worker."""

from types import SimpleNamespace
from typing import Any

from wukong.dispatch.gateway import SESSION_NUMBER_STEP
from wukong.workers.handle import WorkerHandle


async def test_a_successor_gets_no_session_number_that_a_worker_may_have_used_since_its_last_report() -> None:
    child: Any = SimpleNamespace(send=lambda message: None)
    handle = WorkerHandle(1, child, child, start_number=0)

    def assert_reserved_after(known: int) -> None:
        assert handle.last_session >= known + 10_000 * SESSION_NUMBER_STEP
        assert handle.last_session % SESSION_NUMBER_STEP == handle.number

    first, later = (handle.number + count * SESSION_NUMBER_STEP for count in (10**6, 10**9))
    handle.start(first)
    assert_reserved_after(first)
    # A worker reports 0 until its first login.
    for reported in (0, later):
        handle.take_report(SimpleNamespace(last_session=reported))  # type: ignore[arg-type]
        assert_reserved_after(max(first, reported))
