"""Messages about which the backend is told or asked."""

import itertools
from collections.abc import Awaitable
from functools import partial
from typing import Any

from benchmarks.in_turns.checks import wait_for_all
from benchmarks.in_turns.measuring import Load
from benchmarks.in_turns.scenarios import Rows, scenario
from benchmarks.in_turns.site import PAIRS_COUNT, Sender, Site, for_each, text, texts
from benchmarks.in_turns.stages import HOOK, NOTIFY, OFFLINE
from wukong.constants import PERSON
from wukong.limits import MIB

SLOW_MS = 100
SLOW_CHATS_COUNT = 200
LOW_RATE_PAUSE_S = 0.01


def with_events(
    site: Site, send: Sender, *, offline_count: int = 0, delay_ms: int = 0, padding_bytes: int = 0, **options: Any
) -> Load:
    """A load that lasts until the backend has been told of each message, and of this many offline users for each.

    delay_ms, padding_bytes: of the backend's responses. options: for `Load`."""
    back_end, missing = site.back_end, []

    async def prepare() -> None:
        back_end.delay_s, back_end.padding_bytes = delay_ms / 1000, padding_bytes

    async def send_and_note(caller: int) -> None:
        missing.append(await send(caller))

    def count_missing() -> int:
        seen = back_end.seen
        missing[:] = [number for number in missing if number not in seen or len(seen[number]) < offline_count]
        return len(missing)

    return Load(send_and_note, prepare=prepare, finish=partial(wait_for_all, count_missing, "events"), **options)


async def connect_senders(site: Site, count: int) -> Sender:
    """Connect users who take turns in sending to a user who is offline."""
    turns = itertools.cycle(zip(await site.connect(site.new_uids(count)), site.new_uids(count), strict=True))

    def send(_: int) -> Awaitable[str]:
        return site.deliver(*next(turns), PERSON, [], text())

    await for_each(range(count), send)
    return send


@scenario("Message with msg.notify, {size:,} bytes", inputs=[{"size": 64}, {"size": 4096}], stage=NOTIFY)
async def notify(site: Site, size: int) -> Rows:
    yield with_events(site, await site.connect_pairs(payload=texts(size)), callers_count=PAIRS_COUNT)


@scenario(f"Events of msg.notify for a slow backend ({SLOW_MS} ms)", stage=NOTIFY)
async def slow_notify(site: Site) -> Rows:
    send = await connect_senders(site, SLOW_CHATS_COUNT)
    count = SLOW_CHATS_COUNT + int(5_000 * site.seconds)
    yield with_events(site, send, delay_ms=SLOW_MS, callers_count=SLOW_CHATS_COUNT, count=count)


@scenario("Message with msg.offline, one-to-one", "Message with msg.offline, group of 1,000 (10 online)", stage=OFFLINE)
async def offline(site: Site) -> Rows:
    yield with_events(site, await connect_senders(site, PAIRS_COUNT), offline_count=1, callers_count=PAIRS_COUNT)
    yield with_events(site, await site.connect_group(1_000, 10), offline_count=990, callers_count=4)


@scenario(
    "SENDACK at a low rate with msg.offline",
    "SENDACK at a low rate with responses of 1 MiB",
    f"SENDACK at a low rate with a slow backend ({SLOW_MS} ms)",
    f"Events of msg.offline for a slow backend ({SLOW_MS} ms)",
    stage=OFFLINE,
)
async def slow_offline(site: Site) -> Rows:
    load = partial(with_events, site, await connect_senders(site, SLOW_CHATS_COUNT), offline_count=1)
    yield load(callers_count=1, pause_s=LOW_RATE_PAUSE_S)
    yield load(callers_count=1, pause_s=LOW_RATE_PAUSE_S, padding_bytes=MIB)
    yield load(callers_count=1, pause_s=LOW_RATE_PAUSE_S, delay_ms=SLOW_MS)
    yield load(callers_count=SLOW_CHATS_COUNT, count=SLOW_CHATS_COUNT + int(1_000 * site.seconds), delay_ms=SLOW_MS)


@scenario("Message with a pre-send hook, {count} at a time", inputs=[{"count": 1}, {"count": PAIRS_COUNT}], stage=HOOK)
async def hook(site: Site, count: int) -> Rows:
    yield with_events(site, await site.connect_pairs(count), callers_count=count)
