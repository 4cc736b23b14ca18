"""Webhooks that answer 429, in simulated time."""

import asyncio
from itertools import pairwise

import pytest

from tests.support.seeds import seeds
from tests.webhook.backend import NOTIFY, OFFLINE_EVENT
from tests.webhook.limited_site import HANGS, LimitedBackend, LimitedSite

pytestmark = pytest.mark.slow


def run_with_outage(site: LimitedSite, status: int, seconds: float, **load: float) -> float:
    """Let users talk before, during and for 80 s after an outage. Returns when the outage ended."""
    ended_at = 0.0

    async def work() -> None:
        nonlocal ended_at
        await site.talk(5, **load)
        site.backend.outage_status = status
        await site.talk(seconds, **load)
        site.backend.outage_status, ended_at = 0, site.loop.time()
        await site.talk(80, **load)

    site.run(work)
    assert not any(node.sender.totals.refused or node.sender.totals.dropped for node in site.nodes)
    return ended_at


@pytest.mark.parametrize("seed", seeds(range(1, 2)))
@pytest.mark.parametrize("retry_after_s", [0, 1])
@pytest.mark.parametrize(("nodes", "burst"), [(1, 5), (1, 1), (3, 5)])
@pytest.mark.parametrize("status", [429, 502])
def test_a_rate_limited_backend_catches_up_within_a_minute_after_an_outage(
    status: int, nodes: int, burst: int, retry_after_s: int, seed: int
) -> None:
    site = LimitedSite(LimitedBackend(per_second=5, burst=burst, retry_after_s=retry_after_s), nodes=nodes, seed=seed)
    ended_at = run_with_outage(site, status, 5)
    assert max(site.delays_s(since=ended_at + 60)) < 5
    assert site.is_in_order()


@pytest.mark.parametrize(("status", "chats"), [(429, 300), (429, 3), (502, 3)])
def test_a_rate_limited_backend_catches_up_after_a_long_outage(status: int, chats: int) -> None:
    site = LimitedSite(LimitedBackend(per_second=5, burst=5, retry_after_s=1))
    ended_at = run_with_outage(site, status, 90, chats=chats)
    assert max(site.delays_s(since=ended_at + 70)) < 5


def test_a_backend_that_allows_one_request_after_each_pause_gets_the_failed_events_too() -> None:
    site = LimitedSite(LimitedBackend(per_second=0.5, burst=1, retry_after_s=2))
    ended_at = run_with_outage(site, 502, 5, per_second=10)
    assert max(site.delays_s(since=ended_at + 60)) < 10


@pytest.mark.parametrize("retry_after_s", [0, 1])
@pytest.mark.parametrize("limit", [{"per_second": 100, "burst": 10}, {"pool": 4}], ids=["rate", "pool"])
def test_events_that_share_no_requests_catch_up_although_the_backend_allows_only_small_bursts(
    limit: dict[str, int], retry_after_s: int
) -> None:
    site = LimitedSite(LimitedBackend(retry_after_s=retry_after_s, **limit), event=OFFLINE_EVENT)
    ended_at = run_with_outage(site, 429, 5, per_second=40)
    assert max(site.delays_s(since=ended_at + 60)) < 5


@pytest.mark.parametrize(("retry_after_s", "shortest_s"), [(0, 0.05), (3, 3)])
def test_status_429_causes_a_pause_and_then_a_larger_request(retry_after_s: int, shortest_s: float) -> None:
    site = LimitedSite(LimitedBackend(retry_after_s=retry_after_s))
    run_with_outage(site, 429, 10)
    pairs = [pair for pair in pairwise(site.backend.requests) if pair[0].status == 429]
    assert 2 <= len(pairs) <= 10
    for failed, following in pairs:
        assert following.at - failed.at >= shortest_s
        assert following.events_count >= failed.events_count


def test_a_long_overload_gets_only_one_series_of_requests_despite_retry_after() -> None:
    site = LimitedSite(LimitedBackend(retry_after_s=12))
    run_with_outage(site, 429, 300, per_second=5)
    rejected = [each for each in site.backend.requests if each.status == 429]
    assert sum(later.at - earlier.at < 12 for earlier, later in pairwise(rejected)) < 30


@pytest.mark.parametrize("event", [NOTIFY, OFFLINE_EVENT])
def test_retry_after_is_respected_up_to_30_seconds(event: str) -> None:
    site = LimitedSite(LimitedBackend(retry_after_s=3_600, outage_status=429), event=event)

    async def work() -> None:
        await site.send("bob")
        await asyncio.sleep(100)

    site.run(work)
    pauses_s = [round(later.at - earlier.at) for earlier, later in pairwise(site.backend.requests)]
    assert pauses_s == [30, 30, 30]


@pytest.mark.parametrize("event", [NOTIFY, OFFLINE_EVENT])
@pytest.mark.parametrize("seconds", [5, 120])
def test_status_429_for_all_events_loses_no_event(event: str, seconds: int) -> None:
    site = LimitedSite(LimitedBackend(), event=event)
    run_with_outage(site, 429, seconds, per_second=0.5)


def test_a_request_that_hangs_does_not_extend_the_pause() -> None:
    site = LimitedSite(LimitedBackend(odd_status=HANGS))

    async def work() -> None:
        await site.send("odd")
        await asyncio.sleep(1)
        site.backend.outage_status = 429
        await site.talk(1)
        site.backend.outage_status = 0
        await site.talk(20)

    site.run(work)
    assert max(site.delays_s()) < 3


def test_rare_429s_that_do_not_depend_on_the_rate_cause_no_backlog() -> None:
    site = LimitedSite(LimitedBackend(), event=OFFLINE_EVENT)
    site.backend.is_unlucky = lambda: site.random.random() < 0.01
    site.run(lambda: site.talk(100, per_second=40))
    assert max(site.delays_s()) < 5


def test_a_chat_whose_events_all_get_429_does_not_slow_down_the_others_for_good() -> None:
    site = LimitedSite(LimitedBackend(), count_per_push=2)

    async def work() -> None:
        for _ in range(150):
            await site.send("odd")
            await site.talk(1)

    site.run(work)
    assert max(site.delays_s(since=120)) < 5


def test_retry_after_is_respected_again_while_an_isolated_event_still_gets_429() -> None:
    site = LimitedSite(LimitedBackend(retry_after_s=10))

    async def work() -> None:
        await site.send("odd")
        await site.talk(120, per_second=2)
        site.backend.outage_status = 429
        site.backend.requests.clear()
        await site.talk(9)

    site.run(work)
    assert len(site.backend.requests) <= 2, "one of them may be the isolated event's"


@pytest.mark.parametrize("seed", seeds(range(1, 2)))
@pytest.mark.parametrize("per_second", [0, 0.1, 5])
@pytest.mark.parametrize("retry_after_s", [0, 1, 19, 3_600])
@pytest.mark.parametrize("event", [NOTIFY, OFFLINE_EVENT])
def test_an_event_that_always_gets_429_delays_other_chats_by_less_than_a_minute(
    event: str, retry_after_s: int, per_second: float, seed: int
) -> None:
    backend = LimitedBackend(retry_after_s=retry_after_s, answer_s=0.5)
    site = LimitedSite(backend, event=event, seed=seed)

    async def work() -> None:
        for uid in site.random.sample(["odd", *(f"p{number}" for number in range(99))], 100):
            await site.send(uid)
        await (site.talk(120, per_second=per_second) if per_second else asyncio.sleep(120))
        await asyncio.sleep(2)

    site.run(work)
    assert max(site.delays_s()) < 60
    assert max(site.delays_s(since=70), default=0) < 2, "once it is isolated, it causes no more pauses"
    assert not site.nodes[0].sender.totals.refused


@pytest.mark.parametrize("event", [NOTIFY, OFFLINE_EVENT])
def test_a_stream_of_events_that_always_get_429_does_not_stop_other_chats(event: str) -> None:
    site = LimitedSite(LimitedBackend(retry_after_s=1), event=event)

    async def work() -> None:
        for number in range(15):
            await site.send(f"odd{number}")
            await site.send("odd-busy")
            await site.talk(10)

    site.run(work)
    assert max(site.delays_s(since=120)) < 10


@pytest.mark.parametrize("seed", seeds(range(1, 3)))
@pytest.mark.parametrize("retry_after_s", [0, 1, 5])
def test_an_event_that_always_gets_429_is_found_although_the_backend_has_a_rate_limit(
    retry_after_s: int, seed: int
) -> None:
    site = LimitedSite(LimitedBackend(per_second=5, burst=5, retry_after_s=retry_after_s), seed=seed)

    async def work() -> None:
        await site.talk(2)
        await site.send("odd")
        await site.talk(90)

    site.run(work)
    assert max(site.delays_s()) < 60


def test_a_refused_event_becomes_a_dead_letter_although_the_backend_has_a_rate_limit() -> None:
    site = LimitedSite(LimitedBackend(per_second=5, burst=5, retry_after_s=1, odd_status=500))

    async def work() -> None:
        for uid in ["odd", *(f"p{number}" for number in range(99))]:
            await site.send(uid)
        await site.talk(150, per_second=5)

    site.run(work)
    assert max(site.delays_s()) < 30
    assert site.nodes[0].sender.totals.refused == {NOTIFY: 1}


@pytest.mark.parametrize("nodes", [1, 3])
def test_a_rate_limiter_that_answers_503_gets_full_requests_and_causes_no_dead_letters(nodes: int) -> None:
    site = LimitedSite(LimitedBackend(per_second=5, burst=5, limit_status=503), nodes=nodes)
    ended_at = run_with_outage(site, 502, 5)
    assert max(site.delays_s(since=ended_at + 60)) < 5


def test_an_event_that_always_gets_503_becomes_a_dead_letter_also_after_an_outage_with_that_status() -> None:
    site = LimitedSite(LimitedBackend(odd_status=503, outage_status=503))

    async def work() -> None:
        await site.talk(5, per_second=5)
        site.backend.outage_status = 0
        await site.talk(20, per_second=5)
        await site.send("odd")
        await site.talk(220, per_second=5)

    site.run(work)
    assert max(site.delays_s()) < 60
    assert site.nodes[0].sender.totals.refused == {NOTIFY: 1}


def test_a_series_of_events_that_always_get_503_does_not_pass_for_a_rate_limit() -> None:
    site = LimitedSite(LimitedBackend(odd_status=503, outage_status=503))

    async def work() -> None:
        await site.talk(5, per_second=5)
        site.backend.outage_status = 0
        for number in range(15):
            await site.talk(20, per_second=5)
            await site.send(f"odd{number}")

    site.run(work)
    assert site.nodes[0].sender.totals.refused[NOTIFY] >= 10


def test_occasional_503s_do_not_slow_down_events_that_share_no_requests() -> None:
    site = LimitedSite(LimitedBackend(limit_status=503), event=OFFLINE_EVENT)
    site.backend.is_unlucky = lambda: site.random.random() < 0.05
    site.run(lambda: site.talk(40, per_second=40))
    assert max(site.delays_s()) < 10
