"""Whether a refused event or the back end is at fault."""

import asyncio
from collections.abc import Mapping

import pytest

from tests.support.clock import FakeClock
from wukong.webhook.delivery import DeliveryClient, DeliveryTotals, MemoryBudget, is_at_fault
from wukong.webhook.queues import Attempts
from wukong.webhook.transport import DeliveryFailed, Outcome


class FakeTransport:
    """A transport whose next outcome is `answer`."""

    name = "backend"

    def __init__(self) -> None:
        self.answer = Outcome.DELIVERED

    async def post(self, event: str, body: bytes, headers: Mapping[str, str]) -> None:
        if self.answer is not Outcome.DELIVERED:
            raise DeliveryFailed(self.answer.name, self.answer)

    async def close(self) -> None: ...


class Environment:
    """A delivery client and its back end."""

    def __init__(self) -> None:
        self.backend = FakeTransport()
        self.clock = FakeClock()
        self.client = DeliveryClient(self.backend, "msg.offline", secret="", clock=self.clock, totals=DeliveryTotals())

    async def post(self, answer: Outcome, attempts: Attempts | None = None, *, times: int = 1) -> Attempts:
        attempts = attempts or Attempts()
        self.backend.answer = answer
        for _ in range(times):
            assert await self.client.post([(0, 1)], b"{}", count=1, attempts=[attempts]) is answer
        return attempts


@pytest.mark.parametrize("outcome", [Outcome.REFUSED, Outcome.UNANSWERED])
async def test_an_event_is_at_fault_after_five_failures_with_deliveries_in_between(outcome: Outcome) -> None:
    env = Environment()
    event = await env.post(outcome)
    for _ in range(4):
        assert not is_at_fault(event)
        await env.post(Outcome.DELIVERED)
        await env.post(outcome, event)
    assert is_at_fault(event)


async def test_deliveries_by_other_nodes_count() -> None:
    env = Environment()
    event = await env.post(Outcome.REFUSED)
    for _ in range(4):
        env.clock.advance(1)
        env.client.record_remote_delivery(env.clock.now_ms())
        await env.post(Outcome.REFUSED, event)
    assert is_at_fault(event)


@pytest.mark.parametrize("outcome", [Outcome.REFUSED, Outcome.CONNECTION_LOST])
@pytest.mark.parametrize("ahead_ms", [0, 10_000, 3_600_000])
async def test_late_reports_of_requests_from_before_an_outage_put_no_event_at_fault(
    outcome: Outcome, ahead_ms: int
) -> None:
    env = Environment()
    outage_ms = env.clock.now_ms() + ahead_ms  # by the other node's clock
    event = await env.post(outcome)
    for sent_ms in range(outage_ms - 20, outage_ms):
        env.clock.advance(1)
        env.client.record_remote_delivery(sent_ms)
        await env.post(outcome, event)
    assert not is_at_fault(event)


async def test_no_event_is_at_fault_for_outages_of_the_back_end() -> None:
    env = Environment()
    event = await env.post(Outcome.CONNECTION_LOST)
    for _ in range(3):
        await env.post(Outcome.DELIVERED)
        await env.post(Outcome.REFUSED, event, times=50)
    assert not is_at_fault(event)


async def test_a_request_sent_before_the_first_refusal_proves_nothing() -> None:
    # The back end's database was down in between.
    env = Environment()
    free = asyncio.Event()

    async def post(event: str, body: bytes, headers: Mapping[str, str]) -> None:
        await free.wait()

    quick, env.backend.post = env.backend.post, post  # type: ignore[method-assign]
    slow = [asyncio.create_task(env.post(Outcome.DELIVERED)) for _ in range(9)]
    await asyncio.sleep(0)
    env.backend.post = quick  # type: ignore[method-assign]
    event = await env.post(Outcome.REFUSED)
    for _ in range(9):
        await env.post(Outcome.REFUSED, event)
    free.set()
    await asyncio.gather(*slow)
    await env.post(Outcome.REFUSED, event, times=10)
    assert not is_at_fault(event)


async def test_an_unreachable_back_end_is_no_refusal() -> None:
    env = Environment()
    event = await env.post(Outcome.REFUSED)
    for _ in range(20):
        await env.post(Outcome.DELIVERED)
        await env.post(Outcome.UNREACHABLE, event)
    assert not is_at_fault(event)


async def test_a_memory_budget_admits_a_body_over_the_limit_only_alone() -> None:
    budget = MemoryBudget(100)
    await budget.acquire(60)
    await budget.acquire(40)
    waiting = asyncio.create_task(budget.acquire(500))
    await asyncio.sleep(0)
    budget.release(60)
    await asyncio.sleep(0.01)
    assert not waiting.done()
    budget.release(40)
    await waiting
