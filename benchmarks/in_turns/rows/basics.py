"""Pushes, messages, API sends and logins, with default settings."""

import asyncio
import itertools
import statistics
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from benchmarks.in_turns.checks import check, wait_for_all
from benchmarks.in_turns.measuring import GENERATOR_LIMIT, RATE, Load, Result
from benchmarks.in_turns.scenarios import Rows, scenario
from benchmarks.in_turns.site import Site, for_each, text, texts
from benchmarks.in_turns.stages import DEFAULTS
from wukong.cli.bench.cases import BenchmarkRun
from wukong.cli.bench.generator_pool import GeneratorPool
from wukong.cli.bench.metrics import Metrics, ServerProcesses
from wukong.client import AdminClient
from wukong.constants import GROUP, PERSON, RED_DOT

ADDS_COUNT = 100
GROUPS_COUNT = 20
OFFLINE_MEMBERS_COUNT = 9
PAIRS_COUNT = 100
PAYLOAD_BYTES = 256
PUSH_WAIT_S = 3.0
"""A message that has not been pushed this long after the last send is missed."""
LOW_RATE_PAUSE_S = 0.025
LOGINS_PER_S = 2_000
"""Turns the duration of a row into a number of logins."""
LOGINS_LIMIT_COUNT = 10_000


@scenario(
    f"Missed pushes to a new subscriber, of {ADDS_COUNT}",
    "Of these, messages that are not in the history either",
    "Time to add a subscriber",
    stage=DEFAULTS,
)
async def add_and_send(site: Site) -> Rows:
    """Add connected users to groups that already have a message. As soon as a request returns, a member sends."""
    clients = await site.connect(site.new_uids(GROUPS_COUNT))
    groups = await for_each(clients, lambda each: site.create_group([each.uid, *site.new_uids(OFFLINE_MEMBERS_COUNT)]))
    senders = dict(zip(groups, clients, strict=True))

    async def send_to_each_group() -> None:
        await for_each(groups, lambda group: site.deliver(senders[group], group, GROUP, [], text()))

    await send_to_each_group()
    adds_s, pushes = [], {}
    for user, group in zip(await site.connect(site.new_uids(ADDS_COUNT)), itertools.cycle(groups)):
        number, payload, started = site.new_id("m"), text(), time.monotonic()
        pushes[site.expect(number, payload, [user.uid])] = user.uid, group, number
        await site.add_members(group, [user.uid])
        adds_s.append(time.monotonic() - started)
        await senders[group].send(group, GROUP, number, payload, RED_DOT)
    _, missed = await asyncio.wait(pushes, timeout=PUSH_WAIT_S)
    # The history of WuKongIM v3 can lack a channel's newest message until the next one is sent.
    await send_to_each_group()
    lost_count = 0
    for uid, group, number in map(pushes.get, missed):
        lost_count += all(each["client_msg_no"] != number for each in await site.history(uid, group, 0, ADDS_COUNT))
    yield Result(len(missed), "")
    yield Result(lost_count, "")
    yield Result(1000 * statistics.median(adds_s), "ms")


@scenario(
    "Send to receipt at a low rate, one-to-one",
    "Send to receipt at a low rate, group of 50 (25 online)",
    stage=DEFAULTS,
)
async def latency(site: Site) -> Rows:
    yield Load(await site.connect_pairs(1), callers_count=1, pause_s=LOW_RATE_PAUSE_S)
    yield Load(await site.connect_group(50, 25), callers_count=1, pause_s=LOW_RATE_PAUSE_S)


@asynccontextmanager
async def wukong_bench(site: Site) -> AsyncIterator[BenchmarkRun]:
    """The generator of `wukong bench`, which is the lightest one. It measures the server's CPU time itself."""
    nodes = site.installation.nodes
    addresses = [("127.0.0.1", port) for port in nodes.ports]
    async with AdminClient(nodes.urls[0]) as admin, GeneratorPool(1) as pool:
        yield BenchmarkRun(admin, addresses, ServerProcesses(nodes.pids), pool, lambda _: None, "", PAYLOAD_BYTES)


def to_result(metrics: Metrics, rate: str, cpu_us: str) -> Result:
    """rate, cpu_us: names of metrics."""
    for name in ("refused", "never_acked", "never_received", "no_connack"):
        check(not metrics.get(name), f"{name} is {metrics.get(name)}")
    is_bound = metrics["generators_cpu_pct"] > 100 * GENERATOR_LIMIT
    return Result(metrics[rate], RATE, cpu_us=metrics[cpu_us], is_generator_bound=is_bound)


@scenario("One-to-one messages, {window} in flight per sender", inputs=[{"window": 1}, {"window": 10}], stage=DEFAULTS)
async def flood(site: Site, window: int) -> Rows:
    async with wukong_bench(site) as bench:
        metrics = await bench.measure_person_messages(PAIRS_COUNT, window, 0, site.seconds)
    yield to_result(metrics, "acked_per_s", "server_us_per_msg")


@scenario("API sends, 16 at a time", "API sends, 64 at a time", stage=DEFAULTS)
async def api_sends(site: Site) -> Rows:
    """One-to-one messages to connected users, with /message/send."""
    pairs = [(site.new_id(), client.uid) for client in await site.connect(site.new_uids(PAIRS_COUNT))]
    turns, payloads = itertools.cycle(pairs), texts(PAYLOAD_BYTES)
    pushes: list[asyncio.Future[None]] = []

    async def send(_: int) -> None:
        (sender, receiver), number, payload = next(turns), site.new_id("m"), payloads()
        pushes.append(site.expect(number, payload, [receiver]))
        await site.api_send(sender, receiver, PERSON, payload, client_msg_no=number)

    async def verify() -> None:
        await wait_for_all(lambda: sum(not push.done() for push in pushes), "messages")
        while pushes:
            pushes.pop().result()

    await for_each(range(PAIRS_COUNT), send)  # The first message of a chat costs more than the others.
    yield Load(send, callers_count=16, verify=verify)
    yield Load(send, callers_count=64, verify=verify)


@scenario("Logins, {at_once} at a time", inputs=[{"at_once": 50}, {"at_once": 500}], stage=DEFAULTS)
async def logins(site: Site, at_once: int) -> Rows:
    count = min(max(at_once, int(LOGINS_PER_S * site.seconds)), LOGINS_LIMIT_COUNT)
    async with wukong_bench(site) as bench:
        await site.meter.wait_until_quiet()
        metrics = await bench.measure_logins(count, at_once)
    yield to_result(metrics, "logins_per_s", "server_us_per_login")
