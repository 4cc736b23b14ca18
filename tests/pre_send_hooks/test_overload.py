"""Bursts at a hook that cancels no check, in simulated time."""

import asyncio
import heapq
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence

import pytest
from msgspec.structs import replace

from tests.pre_send_hooks.fake_hooks import FakeHookClient, make_request
from tests.simulation.loop import ProcessClock, ProcessLoop, Scheduler
from tests.support.seeds import seeds
from wukong.pre_send_hooks.hook import REQUESTS_LIMIT_COUNT, STORED, PreSendHook
from wukong.pre_send_hooks.messages import STORE, HookFailed, HookOverloaded, HookRequest, HookResult, NewFile

pytestmark = pytest.mark.slow

SENDERS_COUNT = 1_200
UNLIMITED = 5_000


class Plugin:
    """Checks `pool` messages at a time, each in `check_s()`. It passes the share `passed` of them in a millisecond."""

    def __init__(self, check_s: Callable[[], float], *, pool: int, passed: float = 0.0, seed: int = 0) -> None:
        self.check_s = check_s
        self.random = random.Random(seed)
        self._passed = passed
        self._free_at = [0.0] * pool
        self._scheduler = Scheduler()
        self.loop = ProcessLoop(self._scheduler, "server", lambda text, error: pytest.fail(text))
        self.longest_wait_s = 0.0
        self.outcomes: Counter[str] = Counter()
        self.stored_at: list[float] = []

    async def call(self, request: HookRequest) -> HookResult:
        now = self.loop.time()
        ends_at = now + 0.001
        if self.random.random() >= self._passed:
            starts_at = max(now, self._free_at[0])
            ends_at = starts_at + self.check_s()
            heapq.heapreplace(self._free_at, ends_at)
            self.longest_wait_s = max(self.longest_wait_s, starts_at - now)
        await asyncio.sleep(ends_at - now)
        return STORE

    def add_node(self, timeout_s: int = 5) -> PreSendHook:
        return PreSendHook("a", self, ProcessClock(self.loop, 0), timeout_ms=timeout_s * 1000, refuses_on_failure=True)

    async def send(self, hook: PreSendHook, uid: str) -> None:
        """Send a new message until it gets a result."""
        request = replace(make_request(self.random.randbytes(8)), from_uid=uid)
        while True:
            result = await hook.call(request)
            self.outcomes[result.outcome] += 1
            if not result.is_failure:
                self.stored_at.append(self.loop.time())
                return
            await asyncio.sleep(self.random.uniform(0.1, 1))

    async def burst(self, hook: PreSendHook, count: int) -> float:
        """Send so many messages as fast as the hook allows. Returns the seconds that it took."""
        started_at, numbers = self.loop.time(), iter(range(count))

        async def send_all(uid: str) -> None:
            for _ in numbers:
                await self.send(hook, uid)

        await asyncio.gather(*(send_all(f"user {number}") for number in range(min(count, SENDERS_COUNT))))
        return self.loop.time() - started_at

    def rate_between(self, start: float, end: float) -> float:
        return sum(start <= each < end for each in self.stored_at) / (end - start)

    def run(self, work: Callable[[], Awaitable[object]]) -> None:
        async def wait() -> None:
            await work()

        task = self.loop.create_task(wait())
        self._scheduler.run(10_000)
        assert task.done(), "messages are still waiting"
        task.result()


@pytest.mark.parametrize(("timeout_s", "passed"), [(1, 0), (5, 0), (60, 0), (5, 0.9)])
def test_30000_checks_get_the_full_rate_of_a_plugin_and_never_wait_long_inside_it(
    timeout_s: int, passed: float
) -> None:
    plugin = Plugin(lambda: 0.01, pool=1, passed=passed)
    plugin.run(lambda: plugin.burst(plugin.add_node(timeout_s), 30_000))
    assert plugin.outcomes == {STORED: 30_000}
    assert plugin.longest_wait_s < 0.8
    assert plugin.stored_at[-1] < 1.05 * 300 * (1 - passed)


@pytest.mark.parametrize("quiet_messages", [0, 3_600])
def test_the_first_burst_after_a_quiet_hour_does_not_flood_a_plugin_that_has_become_slower(quiet_messages: int) -> None:
    plugin = Plugin(lambda: 0.0002, pool=1)

    async def work() -> None:
        hook = plugin.add_node()
        await plugin.burst(hook, 20_000)
        plugin.check_s = lambda: 0.01
        for _ in range(quiet_messages):
            await plugin.send(hook, "alice")
            await asyncio.sleep(1)
        await asyncio.sleep(3_600 - quiet_messages)
        assert await plugin.burst(hook, 3_000) < 31

    plugin.run(work)
    assert plugin.longest_wait_s < 0.8


def test_a_stall_before_a_burst_does_not_make_slow_responses_seem_normal() -> None:
    plugin = Plugin(lambda: 4.5, pool=1)

    async def work() -> None:
        hook = plugin.add_node(10)
        await plugin.send(hook, "alice")
        plugin.check_s = lambda: 0.01
        await plugin.burst(hook, 3_000)

    plugin.run(work)
    assert plugin.longest_wait_s < 0.8


def test_a_plugin_that_restarts_gets_few_checks_at_first() -> None:
    plugin = Plugin(lambda: 0.0002, pool=1)

    async def work() -> None:
        hook = plugin.add_node()
        await plugin.burst(hook, 20_000)
        hook.disconnect()
        plugin.check_s = lambda: 0.01
        plugin.loop.call_later(1, hook.is_connected.set)
        await plugin.burst(hook, 3_000)

    plugin.run(work)
    assert plugin.longest_wait_s < 0.8


@pytest.mark.parametrize("seed", seeds(range(1)))
def test_three_nodes_whose_plugins_share_a_database_do_not_flood_it(seed: int) -> None:
    plugin: Plugin = Plugin(lambda: plugin.random.uniform(0.005, 0.015), pool=1, seed=seed)

    async def join(delay_s: float) -> None:
        await asyncio.sleep(delay_s)
        await plugin.burst(plugin.add_node(), 10_000)

    plugin.run(lambda: asyncio.gather(*(join(delay_s) for delay_s in (0, 3, 6))))
    assert plugin.outcomes == {STORED: 30_000}
    assert plugin.longest_wait_s < 4, "the word filter allows a message after this time"
    assert plugin.stored_at[-1] < 1.05 * 300


@pytest.mark.parametrize(("timeout_s", "earlier_check_s"), [(3, 2), (5, 2), (5, 0.02)])
def test_a_plugin_that_needs_2_s_reaches_the_highest_rate_within_a_minute(
    timeout_s: int, earlier_check_s: float
) -> None:
    plugin: Plugin = Plugin(lambda: earlier_check_s if plugin.loop.time() < 0.1 else 2, pool=UNLIMITED)
    plugin.run(lambda: plugin.burst(plugin.add_node(timeout_s), 30_000))
    assert plugin.outcomes == {STORED: 30_000}
    assert any(plugin.rate_between(end - 4, end) == REQUESTS_LIMIT_COUNT / 2 for end in range(4, 61, 4))


@pytest.mark.parametrize("seed", seeds(range(2)))
@pytest.mark.parametrize(
    ("passed", "shortest_s", "longest_s", "limit_s"),
    [(0.5, 0.3, 0.3, 10), (0.9, 0.3, 0.3, 10), (0.5, 2, 2, 70), (0, 0.001, 1, 120)],
)
def test_a_plugin_whose_response_times_vary_without_load_is_not_throttled(
    seed: int, passed: float, shortest_s: float, longest_s: float, limit_s: float
) -> None:
    plugin: Plugin = Plugin(
        lambda: plugin.random.uniform(shortest_s, longest_s), pool=UNLIMITED, passed=passed, seed=seed
    )
    plugin.run(lambda: plugin.burst(plugin.add_node(), 10_000))
    assert plugin.stored_at[-1] < limit_s


def test_pauses_of_our_own_event_loop_do_not_throttle_a_plugin() -> None:
    def check_s() -> float:
        # No response is read during the first 0.7 s of every two seconds.
        return max(0.1, 0.7 - (plugin.loop.time() + 0.1) % 2)

    plugin: Plugin = Plugin(check_s, pool=UNLIMITED)
    plugin.run(lambda: plugin.burst(plugin.add_node(), 20_000))
    assert plugin.stored_at[-1] < 15


def test_a_plugin_that_suddenly_misses_the_timeout_gets_fewer_checks_until_it_has_caught_up() -> None:
    plugin: Plugin = Plugin(lambda: 0.01 if plugin.loop.time() < 5 else 0.1, pool=1)
    plugin.run(lambda: plugin.burst(plugin.add_node(1), 1_500))
    assert plugin.outcomes[STORED] == 1_500
    assert plugin.stored_at[-1] < 1.15 * 105


def test_slow_scans_of_files_do_not_delay_texts() -> None:
    plugin = Plugin(lambda: 20, pool=UNLIMITED)

    async def work() -> None:
        hook = plugin.add_node(60)
        upload = replace(make_request(), files=[NewFile("wkfile", 1, "image/png")])
        scans = asyncio.gather(*(hook.call(upload) for _ in range(20)))
        await asyncio.sleep(1)
        plugin.check_s = lambda: 0.01
        assert await plugin.burst(hook, 5) < 0.1
        await scans

    plugin.run(work)


def test_a_hook_can_send_messages_through_the_api_while_it_checks_a_burst() -> None:
    plugin = Plugin(lambda: 0.01, pool=UNLIMITED)

    async def send_notice(request: HookRequest) -> HookResult:
        if request.session:
            assert not (await hook.call(make_request(session=0))).is_failure
        return await plugin.call(request)

    hook = plugin.add_node()
    hook.client = FakeHookClient(send_notice)
    plugin.run(lambda: plugin.burst(hook, 100))
    assert plugin.outcomes == {STORED: 100}


def test_the_messages_of_one_sender_do_not_time_out_one_after_the_other_at_a_frozen_hook() -> None:
    plugin = Plugin(lambda: 1_000, pool=UNLIMITED)

    async def work() -> None:
        hook = plugin.add_node(1)
        results = await asyncio.gather(*(hook.call(make_request(b"%d" % number)) for number in range(500)))
        assert all(each.is_failure for each in results)
        assert plugin.loop.time() < 3

    plugin.run(work)


class RateLimitedHook(Plugin):
    """Allows five requests a second, in bursts of five, and none from second 10 to 15. It raises `error` for others."""

    def __init__(self, error: type[HookFailed], seed: int) -> None:
        super().__init__(lambda: 0.02, pool=UNLIMITED, seed=seed)
        self._error = error
        self._allowed_at = 0.0

    async def call(self, request: HookRequest) -> HookResult:
        now = self.loop.time()
        if now < self._allowed_at or 10 <= now < 15:
            await asyncio.sleep(0.002)
            raise self._error("too many requests")
        self._allowed_at = max(self._allowed_at, now - 0.8) + 0.2
        return await super().call(request)


@pytest.mark.parametrize("seed", seeds(range(2)))
@pytest.mark.parametrize("error", [HookFailed, HookOverloaded])
def test_a_hook_with_a_rate_limit_catches_up_after_five_seconds_of_errors(seed: int, error: type[HookFailed]) -> None:
    backend = RateLimitedHook(error, seed)

    async def work() -> None:
        hook, sends = backend.add_node(1), []
        for number in range(200):
            sends.append(asyncio.ensure_future(backend.send(hook, f"user {number}")))
            await asyncio.sleep(0.4)
        assert all(each.done() for each in sends)

    backend.run(work)
    # Only status 429 proves that a message is not at fault.
    assert backend.outcomes[STORED] >= (200 if error is HookOverloaded else 197)


class HangingHook(Plugin):
    """Has no queue. It never answers the sender "mallory", nor the share `hanging` of the other messages."""

    def __init__(self, hanging: float) -> None:
        super().__init__(lambda: 1_000 if self.random.random() < hanging else 0.02, pool=UNLIMITED)
        self.longest_delay_s = 0.0

    async def call(self, request: HookRequest) -> HookResult:
        if request.from_uid == "mallory":
            await asyncio.sleep(1_000)
        return await super().call(request)

    def chat(self, timeout_s: int, per_second: int, mallory_at: Sequence[float] = ()) -> None:
        """Send others' messages for a minute, with `onFailure: store`, and Mallory's at the given times."""
        hook = self.add_node(timeout_s)
        hook.refuses_on_failure = False

        async def send_at(at: float, uid: str) -> None:
            await asyncio.sleep(at)
            result = await hook.call(replace(make_request(), from_uid=uid))
            if uid != "mallory":
                self.outcomes[result.outcome] += 1
                if not result.is_failure:
                    self.longest_delay_s = max(self.longest_delay_s, self.loop.time() - at)

        sends = [(number / per_second, f"user {number}") for number in range(60 * per_second)]
        sends += [(at, "mallory") for at in mallory_at]
        self.run(lambda: asyncio.gather(*(send_at(*each) for each in sends)))


@pytest.mark.parametrize(("hanging", "timeout_s", "per_second"), [(0.05, 1, 100), (0.1, 5, 20)])
def test_a_hook_that_hangs_on_some_messages_causes_no_backlog(hanging: float, timeout_s: int, per_second: int) -> None:
    backend = HangingHook(hanging)
    backend.chat(timeout_s, per_second)
    assert backend.longest_delay_s < timeout_s


def test_a_sender_on_whose_messages_the_hook_hangs_does_not_delay_the_others() -> None:
    backend = HangingHook(0)
    backend.chat(5, 20, mallory_at=range(10, 50))
    assert backend.longest_delay_s < 1


@pytest.mark.parametrize("count", [8, 100])
def test_a_batch_on_which_the_hook_hangs_lets_no_message_of_other_senders_pass_unchecked(count: int) -> None:
    backend = HangingHook(0)
    backend.chat(1, 20, mallory_at=[10.03] * count)
    assert backend.outcomes == {STORED: 1_200}
    assert backend.longest_delay_s < 3


def test_a_hook_that_is_down_is_paused_although_only_one_sender_has_messages() -> None:
    backend = HangingHook(1)
    hook = backend.add_node(1)
    hook.refuses_on_failure = False

    async def measure_delay_s(at: float) -> float:
        await asyncio.sleep(at)
        await hook.call(make_request())
        return backend.loop.time() - at

    async def work() -> None:
        delays_s = await asyncio.gather(*(measure_delay_s(number / 10) for number in range(600)))
        assert sum(delays_s[100:]) < 10

    backend.run(work)


def test_a_hook_with_a_cache_that_slows_down_after_five_seconds_queues_checks_for_under_ten() -> None:
    plugin: Plugin = Plugin(lambda: 0.01 if plugin.loop.time() < 5 else 0.3, pool=1, passed=0.6)
    plugin.run(lambda: plugin.burst(plugin.add_node(1), 3_000))
    assert plugin.outcomes[STORED] == 3_000
    assert plugin.longest_wait_s < 10


@pytest.mark.parametrize("slowdown_at", [1 + 0.37 * step for step in range(12)])
def test_cache_hits_do_not_hide_that_all_real_checks_time_out(slowdown_at: float) -> None:
    plugin: Plugin = Plugin(lambda: 0.01 if plugin.loop.time() < slowdown_at else 0.3, pool=1, passed=0.6)
    count = 600 + round(250 * slowdown_at)
    plugin.run(lambda: plugin.burst(plugin.add_node(1), count))
    assert plugin.outcomes[STORED] == count
    # The checks that were in flight at the slowdown, and as many again whose timeouts the earlier responses excuse.
    assert plugin.longest_wait_s < 40


def test_an_overloaded_hook_gets_no_message_refused_although_it_answers_others_from_its_cache() -> None:
    plugin: Plugin = Plugin(lambda: 5 if plugin.loop.time() < 300 else 0.001, pool=UNLIMITED)

    async def check(request: HookRequest) -> HookResult:
        return STORE if request.payload[0] % 2 else await plugin.call(request)

    async def work() -> None:
        hook, sends = plugin.add_node(1), []
        hook.client = FakeHookClient(check)
        for number in range(600):
            sends.append(asyncio.ensure_future(plugin.send(hook, f"user {number}")))
            await asyncio.sleep(0.5)
        await asyncio.gather(*sends)

    plugin.run(work)
    assert plugin.outcomes[STORED] == 600


@pytest.mark.parametrize("seed", seeds(range(1)))
@pytest.mark.parametrize(
    ("usual_s", "slow_s", "share"), [(0.1, 3, 0.04), (0.1, 5, 0.01), (0.1, 5, 0.2), (0.1, 1, 0.1), (0.005, 3, 0.1)]
)
def test_slow_messages_do_not_throttle_a_hook_without_a_queue(
    seed: int, usual_s: float, slow_s: float, share: float
) -> None:
    plugin: Plugin = Plugin(lambda: slow_s if plugin.random.random() < share else usual_s, pool=UNLIMITED, seed=seed)
    waits_s = []

    async def check(request: HookRequest) -> HookResult:
        if (sent_at := float(request.payload)) > 15:
            waits_s.append(plugin.loop.time() - sent_at)
        return await plugin.call(request)

    async def work() -> None:
        hook, calls = plugin.add_node(10), []
        hook.client = FakeHookClient(check)
        while plugin.loop.time() < 55:
            calls.append(asyncio.ensure_future(hook.call(make_request(b"%f" % plugin.loop.time()))))
            await asyncio.sleep(1 / 60)
        await asyncio.gather(*calls)

    plugin.run(work)
    assert sum(each > 1 for each in waits_s) < 0.05 * len(waits_s)


@pytest.mark.parametrize(("check_s", "timeout_s"), [(0.02, 1), (0.1, 1), (0.3, 5)])
def test_a_burst_at_a_hook_that_scales_takes_few_rounds(check_s: float, timeout_s: int) -> None:
    plugin = Plugin(lambda: check_s, pool=UNLIMITED)
    plugin.run(lambda: plugin.burst(plugin.add_node(timeout_s), 1_000))
    assert plugin.stored_at[-1] < 6.5 * check_s
