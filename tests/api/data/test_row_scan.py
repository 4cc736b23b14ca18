"""Scans of a large site: partial lists above the row limit, prefixes that are sought, and pauses."""

import asyncio
import itertools
import json
import random
from collections.abc import AsyncIterator
from typing import Any

import pytest

from tests.api.accounts import TOKEN
from tests.console.test_server import READONLY, ConsoleVisit
from tests.support.memory_store import MemoryStore
from tests.support.stack import Stack
from tests.support.waiting import until
from wukong.api.data import row_scan
from wukong.api.data.full_scan import FullScan
from wukong.channel.channel_ranges import ChannelRange
from wukong.channel.commands import PutChannel
from wukong.channel.schema.ids import ChannelId
from wukong.console import newest_messages
from wukong.constants import COMMUNITY, GROUP
from wukong.util import work_queue
from wukong.util.work_queue import PacedSlice

ROWS_LIMIT_COUNT = 40
ACTIVE = ["lunch", "supper"]


class Site:
    """A site with two active groups, which counts the rows that scans read."""

    def __init__(self, visit: ConsoleVisit, page_sizes: list[int]) -> None:
        self.visit, self.stack = visit, visit.stack
        self._page_sizes = page_sizes
        self.rows_read = self._group_count = 0

    async def add_quiet_groups(self, count: int) -> None:
        for _ in range(count):
            self._group_count += 1
            name = f"quiet-{self._group_count:03}"
            await self.stack.execute(name, PutChannel(ChannelId(GROUP, name), None, ["ann"]))

    async def get(self, path: str) -> Any:
        self._page_sizes.clear()
        assert await self.visit.status("GET", path) == 200
        self.rows_read = sum(self._page_sizes)
        return json.loads(self.visit.body)


@pytest.fixture
async def site(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Site]:
    scan, page_sizes = MemoryStore.scan, list[int]()

    def counted(store: MemoryStore, *bounds: bytes, **options: Any) -> Any:
        rows = scan(store, *bounds, **options)
        page_sizes.append(len(rows))
        return rows

    monkeypatch.setattr(newest_messages, "CHANNELS_LIMIT_COUNT", ROWS_LIMIT_COUNT)
    monkeypatch.setattr(MemoryStore, "scan", counted)
    async with ConsoleVisit() as visit:
        await visit.login(token=TOKEN)
        site = Site(visit, page_sizes)
        site.stack.use_cases.full_scan._rows_limit = ROWS_LIMIT_COUNT
        for name in ACTIVE:
            await site.stack.execute(name, PutChannel(ChannelId(GROUP, name), None, ["ann"]))
            await site.stack.client_sends(ChannelId(GROUP, name), "ann")
        yield site


@pytest.mark.slow
@pytest.mark.parametrize(
    ("path", "field"),
    [
        ("/cluster/channels", "data"),
        ("/cluster/messages", "data"),
        ("/web/channel/search", "channels"),
        ("/web/message/newest", "messages"),
    ],
)
async def test_above_the_limit_a_list_is_partial_and_costs_no_more_on_a_larger_site(
    site: Site, path: str, field: str
) -> None:
    await site.add_quiet_groups(ROWS_LIMIT_COUNT - len(ACTIVE))
    assert not (await site.get(path)).get("is_partial")
    await site.add_quiet_groups(1)
    rows_read = []
    for added_count in (0, 0, ROWS_LIMIT_COUNT):
        await site.add_quiet_groups(added_count)
        page = await site.get(path)
        assert page["is_partial"] is True
        assert sorted(each["channel_id"] for each in page[field]) == ACTIVE
        rows_read.append(site.rows_read)
    assert rows_read[0] > ROWS_LIMIT_COUNT > rows_read[1] == rows_read[2]


async def test_narrower_lists_stay_complete_above_the_limit(site: Site) -> None:
    await site.add_quiet_groups(2 * ROWS_LIMIT_COUNT)
    await site.stack.execute("club", PutChannel(ChannelId(COMMUNITY, "club"), None, ["ann"]))
    assert (await site.get("/cluster/channels"))["is_partial"]
    for path in (
        f"/cluster/channels?channel_type={COMMUNITY}",
        "/cluster/channels?channel_id=quiet-007",
        "/cluster/messages?channel_id=lunch&channel_type=2",
    ):
        page = await site.get(path)
        assert (len(page["data"]), "is_partial" in page) == (1, False)
    assert await site.visit.status("GET", "/channel/search?begins=quiet") == 400
    assert b"longer prefix" in site.visit.body
    assert len(await site.get("/channel/search?begins=quiet-01")) == 10


@pytest.mark.slow
async def test_a_search_by_prefix_does_not_read_the_other_channels(site: Site) -> None:
    rows_read = []
    for _ in range(2):
        await site.add_quiet_groups(200)
        assert [each["channel_id"] for each in await site.get("/channel/search?begins=lu")] == ["lunch"]
        rows_read.append(site.rows_read)
    assert rows_read[0] == rows_read[1]


async def test_readers_may_list_channels_in_the_console_and_moderators_may_not(site: Site) -> None:
    await site.visit.login(token=READONLY)
    assert await site.visit.status("GET", "/web/channel/search") == 200
    await site.visit.login(username="mia", password="m-password")
    assert await site.visit.status("GET", "/web/channel/search") == 403


async def test_the_pages_of_a_range_contain_each_of_its_channels_once() -> None:
    print("seed", seed := random.randrange(1 << 32))
    generator, stack = random.Random(seed), await Stack(slot_count=1).start()
    names = {"".join(generator.choices("ab群", k=generator.choice([1, 2, 3, 4, 255, 256]))) for _ in range(60)}
    channels = [ChannelId(kind, name) for name in sorted(names) for kind in generator.sample([2, 4, 255], 2)]
    for channel in channels:
        await stack.execute(channel.id, PutChannel(channel, None, ["ann"]))
    for wanted in [ChannelRange(kind, begins) for kind in (0, 2, 3, 255) for begins in ("", "a", "b群", "aba", "c")]:
        for limit in (1, 3, 100):
            found, start = wanted.read_page(stack.node.states[0], limit=limit)
            while start:
                page, start = wanted.read_page(stack.node.states[0], start=start, limit=limit)
                found += page
            assert sorted(channel for channel, _ in found) == sorted(filter(wanted.includes, channels))


@pytest.fixture
def pauses(monkeypatch: pytest.MonkeyPatch) -> list[PacedSlice]:
    """The pauses that scans make, if each of their steps uses up a slice."""
    taken: list[PacedSlice] = []

    async def pause(pace: PacedSlice) -> None:
        taken.append(pace)

    monkeypatch.setattr(PacedSlice, "__init__", lambda pace: work_queue.TimeSlice.__init__(pace, -1.0))
    monkeypatch.setattr(PacedSlice, "yield_now", pause)
    return taken


async def test_a_scan_pauses_after_each_page_but_a_list_of_a_users_chats_does_not(
    site: Site, pauses: list[PacedSlice]
) -> None:
    site.stack.use_cases.full_scan._rows_limit = 10_000
    await site.get("/message/search?uid=ann")
    assert not pauses
    await site.get("/cluster/channels")
    assert len(pauses) == site.stack.node.slot_count
    await site.get("/cluster/devices")
    assert len(pauses) == 2 * site.stack.node.slot_count


async def test_a_scan_stops_pausing_when_another_one_waits(stack: Stack, pauses: list[PacedSlice]) -> None:
    scan = FullScan(stack.use_cases.slots)
    async with scan.exclusive():
        await scan.pause_if_due()
        waiting = asyncio.create_task(scan.find_users())
        await until(lambda: scan._scan_count == 2)
        await scan.pause_if_due()
        assert len(pauses) == 1
    await waiting


async def test_a_scan_stops_pausing_after_a_sixth_of_its_time(
    stack: Stack, pauses: list[PacedSlice], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(row_scan, "monotonic", stack.clock.monotonic)
    scan = FullScan(stack.use_cases.slots)
    async with scan.exclusive():
        for _ in range(2):
            stack.clock.ms += 4_000
            await scan.pause_if_due()
    assert len(pauses) == 1


async def test_a_scan_that_runs_out_of_time_gives_a_partial_list_for_a_while(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    await site.add_quiet_groups(5)
    seconds = itertools.count(step=10)
    monkeypatch.setattr(row_scan, "monotonic", lambda: next(seconds))
    assert (await site.get("/cluster/channels"))["is_partial"]
    for passed_s, count in ((0, len(ACTIVE)), (row_scan.RETRY_S, len(ACTIVE) + 5)):
        now_s = next(seconds) + passed_s
        monkeypatch.setattr(row_scan, "monotonic", lambda now_s=now_s: now_s)
        page = await site.get("/cluster/channels")
        assert (len(page["data"]), "is_partial" in page) == (count, not passed_s)
