"""One pre-send hook: timeouts, failures, and the pause after them."""

import asyncio
from collections import Counter, deque

import pytest

from tests.pre_send_hooks.fake_hooks import FakeHookClient, fail, make_request
from tests.simulation.loop import ProcessClock, ProcessLoop, Scheduler
from tests.support.clock import FakeClock
from wukong.pre_send_hooks.hook import (
    FAILED,
    FAILURES_LIMIT_COUNT,
    PAUSE_S,
    SKIPPED,
    STORED,
    HookOutcome,
    PreSendHook,
)
from wukong.pre_send_hooks.messages import STORE, HookRequest, HookResult


async def hang(request: HookRequest) -> HookResult:
    await asyncio.Event().wait()
    raise AssertionError


async def crash(request: HookRequest) -> HookResult:
    raise ZeroDivisionError


async def too_much(request: HookRequest) -> HookResult:
    return HookResult(b"x" * 11)


async def no_reason(request: HookRequest) -> HookResult:
    return HookResult(None, 256)


@pytest.mark.parametrize("answer", [fail, hang, crash, too_much, no_reason])
async def test_an_unusable_result_is_a_failure(answer: object) -> None:
    hook = PreSendHook("a", FakeHookClient(answer), FakeClock(), timeout_ms=10, payload_limit_bytes=10)  # type: ignore[arg-type]
    assert await hook.call(make_request()) == HookOutcome(FAILED)
    assert hook.counts == {FAILED: 1}
    assert hook.last_error


async def test_a_failing_hook_is_skipped_until_one_request_succeeds() -> None:
    clock, client = FakeClock(), FakeHookClient(fail)
    hook = PreSendHook("a", client, clock)
    outcomes = [(await hook.call(make_request())).outcome for _ in range(FAILURES_LIMIT_COUNT + 3)]
    assert outcomes == [FAILED] * FAILURES_LIMIT_COUNT + [SKIPPED] * 3
    assert len(client.requests) == FAILURES_LIMIT_COUNT

    clock.advance(PAUSE_S)
    answered = asyncio.Event()

    async def slowly(request: HookRequest) -> HookResult:
        await answered.wait()
        return HookResult(b"***")

    client.result = slowly
    trial = asyncio.ensure_future(hook.call(make_request()))
    await asyncio.sleep(0)
    assert await hook.call(make_request()) == HookOutcome(SKIPPED), "other messages do not wait for the test request"
    answered.set()
    assert (await trial).result == HookResult(b"***")
    assert (await hook.call(make_request())).result == HookResult(b"***")


async def test_a_success_resets_the_count_of_failures() -> None:
    client = FakeHookClient(fail)
    hook = PreSendHook("a", client, FakeClock())
    for _ in range(3):
        for _ in range(FAILURES_LIMIT_COUNT - 1):
            await hook.call(make_request())
        client.result = STORE
        await hook.call(make_request())
        client.result = fail
    assert not hook.is_failing
    assert hook.counts[SKIPPED] == 0


async def test_clients_that_are_disconnected_during_the_pause_are_slowed_down() -> None:
    hook = PreSendHook("a", FakeHookClient(fail), FakeClock(), refuses_on_failure=True, timeout_ms=50)
    loop = asyncio.get_running_loop()
    for _ in range(FAILURES_LIMIT_COUNT):
        await hook.call(make_request())
    started_at = loop.time()
    assert await hook.call(make_request()) == HookOutcome(SKIPPED)
    assert loop.time() - started_at >= 0.045


async def test_requests_over_the_limit_wait() -> None:
    answered = asyncio.Event()

    async def slowly(request: HookRequest) -> HookResult:
        await answered.wait()
        return STORE

    client = FakeHookClient(slowly)
    hook = PreSendHook("a", client, FakeClock(), requests_limit=5)
    requests = [asyncio.ensure_future(hook.call(make_request())) for _ in range(15)]
    await asyncio.sleep(0)
    assert len(client.requests) == 5
    answered.set()
    assert await asyncio.gather(*requests) == [HookOutcome(STORED)] * 15


@pytest.mark.slow
def test_a_burst_over_the_capacity_of_the_back_end_is_checked_completely() -> None:
    """In simulated time: a back end that answers a hundred requests in a second, however many wait."""
    scheduler = Scheduler()
    loop = ProcessLoop(scheduler, "server", lambda text, error: pytest.fail(text))
    bursts: list[Counter[str]] = []

    async def work() -> None:
        waiting: deque[asyncio.Future[HookResult]] = deque()

        async def answer() -> None:
            while True:
                await asyncio.sleep(0.01)
                # Requests that timed out cost nothing.
                while waiting and waiting[0].done():
                    waiting.popleft()
                if waiting:
                    waiting.popleft().set_result(STORE)

        async def one_by_one(request: HookRequest) -> HookResult:
            waiting.append(loop.create_future())
            return await waiting[-1]

        answering = loop.create_task(answer())

        hook = PreSendHook("a", FakeHookClient(one_by_one), ProcessClock(loop, 0), timeout_ms=1_000)
        for count in (900, 500, 500, 500):
            answers = await asyncio.gather(*(hook.call(make_request()) for _ in range(count)))
            bursts.append(Counter(each.outcome for each in answers))
        answering.cancel()

    loop.create_task(work())
    scheduler.run(100)
    assert bursts == [{STORED: 900}, {STORED: 500}, {STORED: 500}, {STORED: 500}]


async def test_an_unchanged_payload_counts_as_stored() -> None:
    hook = PreSendHook("a", FakeHookClient(HookResult(b"hi")), FakeClock())
    assert await hook.call(make_request(b"hi")) == HookOutcome(STORED)
