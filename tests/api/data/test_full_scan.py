"""Full scans over all stored data."""

import asyncio
import random
import time

import pytest

from tests.support.stack import Stack
from wukong.api.data import full_scan, page_cache, row_scan
from wukong.api.data.full_scan import FullScan, MessageQuery
from wukong.channel.commands import ChannelInfo, OpenSession, PutChannel, SetToken
from wukong.channel.schema.ids import ChannelId
from wukong.constants import GROUP, PERSON
from wukong.errors import RequestRefused, Unavailable


@pytest.fixture
async def stack() -> Stack:
    return await Stack(slot_count=4).start()


def group(name: str) -> ChannelId:
    return ChannelId(GROUP, name)


async def create_groups(stack: Stack, *names: str) -> None:
    """Create groups in this order."""
    for name in names:
        stack.clock.ms += 5
        await stack.execute(name, PutChannel(group(name), ChannelInfo(), ["m"]))


# -- channels --


async def find_names(stack: Stack, **options: object) -> tuple[list[str], bool]:
    found, more = await stack.use_cases.full_scan.find_channels(**options)  # type: ignore[arg-type]
    return [entry.channel.id for entry in found], more


async def all_names(stack: Stack, *, limit: int) -> tuple[list[str], int]:
    """Read all pages of channels. Returns their ids, and the offset of the last one."""
    seen: list[str] = []
    offset, more = 0, True
    while more:
        page, more = await stack.use_cases.full_scan.find_channels(limit=limit, offset=offset)
        seen += [entry.channel.id for entry in page]
        offset = page[-1].order
    return seen, offset


async def test_channels_are_paged_from_the_newest_to_the_oldest_and_back(stack: Stack) -> None:
    wanted = [f"g{number}" for number in range(7)]
    await create_groups(stack, *wanted)
    wanted.reverse()
    seen, offset = await all_names(stack, limit=3)
    assert seen == wanted
    assert await find_names(stack, limit=3, offset=offset, backwards=True) == (["g3", "g2", "g1"], True)
    assert await find_names(stack, limit=6, offset=offset, backwards=True) == (wanted[:6], False)


async def test_channels_created_at_the_same_time_are_each_on_one_page(stack: Stack) -> None:
    for number in range(40):
        await stack.execute(f"g{number}", PutChannel(group(f"g{number}"), ChannelInfo()))
    seen, _ = await all_names(stack, limit=7)
    assert sorted(seen) == sorted(f"g{number}" for number in range(40))


async def test_channels_are_found_by_id_and_type(stack: Stack) -> None:
    await create_groups(stack, "g", "h")
    await stack.execute("g", PutChannel(ChannelId(7, "g")))
    await stack.client_sends(ChannelId(PERSON, "a@b"), "a")
    assert sorted((await find_names(stack, channel_id="g"))[0]) == ["g", "g"]
    assert await find_names(stack, channel_id="g", channel_type=7) == (["g"], False)
    assert await find_names(stack, channel_type=PERSON) == (["a@b"], False)
    assert await find_names(stack, channel_id="nothing") == ([], False)
    head = await stack.use_cases.full_scan.read_head(group("g"))
    assert head is not None
    assert head.members == 1
    assert await stack.use_cases.full_scan.read_head(group("nothing")) is None


# -- users --


async def test_users_and_devices_are_paged_by_uid_each_once(stack: Stack) -> None:
    uids = [f"u{number}" for number in range(9)]
    for uid in uids:
        if uid != "u4":
            await stack.execute(uid, SetToken(uid, 0, b"h", 1))
        await stack.execute(uid, OpenSession(uid, 1, 1, "d", b""))
    await stack.execute("u5", OpenSession("u5", 2, 0, "e", b""))
    seen: list[str] = []
    more = True
    while more:
        page, more = await stack.use_cases.full_scan.find_users(limit=2, after_uid=seen[-1] if seen else "")
        seen += [entry.uid for entry in page]
    assert seen == uids
    (entry,), _ = await stack.use_cases.full_scan.find_users(uid="u5")
    assert (entry.devices, entry.online_devices, entry.sessions) == (2, 2, 2)
    (entry,), _ = await stack.use_cases.full_scan.find_users(uid="u4")
    assert (entry.devices, entry.sessions) == (1, 1)
    assert await stack.use_cases.full_scan.find_users(uid="nobody") == ([], False)
    devices, more = await stack.use_cases.full_scan.find_devices(limit=5)
    assert ([entry.device.uid for entry in devices], more) == (["u0", "u1", "u2", "u3", "u5"], True)
    rest, more = await stack.use_cases.full_scan.find_devices(limit=5, after_uid="u5")
    assert ([entry.device.uid for entry in rest], more) == (["u6", "u7", "u8"], False)
    assert [entry.sessions for entry in devices] == [0, 0, 0, 0, 1]
    assert (await stack.use_cases.full_scan.find_devices(device_flag=1))[0] == []
    assert len((await stack.use_cases.full_scan.find_devices(uid="u1", device_flag=0))[0]) == 1


@pytest.mark.slow
async def test_reading_a_whole_list_does_not_need_a_scan_per_page(
    stack: Stack, monkeypatch: pytest.MonkeyPatch
) -> None:
    scan, scans = stack.use_cases.full_scan, []
    walk = stack.use_cases.slots.scan_pages
    monkeypatch.setattr(
        stack.use_cases.slots, "scan_pages", lambda read, limit: scans.append(read) or walk(read, limit)
    )
    wanted = [f"u{number:03}" for number in range(200)]
    for uid in wanted:
        await stack.execute(uid, SetToken(uid, 0, b"h", 1))
        stack.clock.ms += 1
        await stack.execute(uid, PutChannel(group(uid), ChannelInfo(), [uid]))
        await stack.client_sends(group(uid), uid)

    users, devices, more = [""], [""], True
    while more:
        page, more = await scan.find_users(limit=10, after_uid=users[-1])
        users += [entry.uid for entry in page]
        found, _ = await scan.find_devices(limit=10, after_uid=devices[-1])
        devices += [entry.device.uid for entry in found]
    chats = [
        entry.uid for number in range(1, 22) for entry in (await scan.find_conversations(limit=10, page=number))[0]
    ]
    channels, _ = await all_names(stack, limit=10)
    assert (users[1:], devices[1:], sorted(chats), channels[::-1]) == (wanted, wanted, wanted, wanted)
    # Users are in two tables, and a first page always needs a new scan.
    assert len(scans) == 2 + 1 + 1 + 1
    await scan.find_users(limit=10)
    assert len(scans) == 7


async def test_pages_beyond_the_cached_ones_are_scanned(stack: Stack, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(page_cache, "PREFETCH_COUNT", 5)
    wanted = [f"g{number}" for number in range(60)]
    await create_groups(stack, *wanted)
    assert (await all_names(stack, limit=4))[0] == wanted[::-1]
    now = [time.monotonic()]
    stack.use_cases.full_scan._page_cache = page_cache.PageCache(lambda: now[0])
    first, _ = await stack.use_cases.full_scan.find_channels(limit=4)
    await create_groups(stack, "new")
    now[0] += page_cache.CACHE_TTL_S + 1
    second, _ = await stack.use_cases.full_scan.find_channels(limit=4, offset=first[-1].order)
    assert [entry.channel.id for entry in second] == ["g55", "g54", "g53", "g52"]


# -- conversations --


async def test_conversations_of_a_user_are_listed_newest_first_with_unread_counts(stack: Stack) -> None:
    await create_groups(stack, "g1", "g2", "g3")
    for name in ("g2", "g1", "g1"):
        stack.clock.ms += 2_000
        await stack.execute(name, PutChannel(group(name), None, ["other"]))
        await stack.client_sends(group(name), "other")
    found, total = await stack.use_cases.full_scan.find_conversations(uid="m")
    assert [(entry.channel.id, entry.view.unread) for entry in found] == [("g1", 2), ("g2", 1), ("g3", 0)]
    assert total == 3
    found, total = await stack.use_cases.full_scan.find_conversations(uid="m", limit=2, page=2)
    assert ([entry.channel.id for entry in found], total) == (["g3"], 3)
    seen = [
        (entry.uid, entry.channel.id)
        for page in range(1, 5)
        for entry in (await stack.use_cases.full_scan.find_conversations(limit=2, page=page))[0]
    ]
    everybody = {("m", "g1"), ("m", "g2"), ("m", "g3"), ("other", "g1"), ("other", "g2")}
    assert (len(seen), set(seen)) == (5, everybody)


# -- messages --


async def test_messages_are_paged_by_id(stack: Stack, monkeypatch: pytest.MonkeyPatch) -> None:
    # Six channels are sorted in four pieces.
    monkeypatch.setattr(full_scan, "_SORTED_RUN", 2)
    chance = random.Random(5)
    channels = [f"g{number}" for number in range(6)]
    for name in channels:
        await stack.execute(name, PutChannel(group(name), None, ["a", "b"]))
    ids: list[tuple[int, str]] = []
    for _ in range(60):
        stack.clock.ms += chance.choice([0, 1, 700])
        name = chance.choice(channels)
        reply = await stack.client_sends(group(name), chance.choice("ab"))
        ids.append((reply.message_id, name))
    ids.sort(reverse=True)

    async def page(limit: int, **query: int) -> list[int]:
        options = {**query, "newest": "after_id" not in query}
        found, _ = await stack.use_cases.full_scan.find_messages(MessageQuery(**options), limit=limit)  # type: ignore[arg-type]
        return [each.message_id for each in found]

    every = [message_id for message_id, _ in ids]
    for limit in (1, 5, 100):
        assert await page(limit) == every[:limit]
        for at in (0, 7, 30, 59):
            assert await page(limit, before_id=every[at]) == every[at + 1 : at + 1 + limit]
            assert await page(limit, after_id=every[at]) == every[max(0, at - limit) : at]
    _, total = await stack.use_cases.full_scan.find_messages(MessageQuery())
    assert total == 60


async def test_a_search_reads_a_limited_number_of_messages(stack: Stack, monkeypatch: pytest.MonkeyPatch) -> None:
    await stack.execute("g", PutChannel(group("g"), None, ["a"]))
    await stack.client_sends(group("g"), "a", b"needle")
    for _ in range(600):
        await stack.client_sends(group("g"), "a", b"hay")
    found, _ = await stack.use_cases.full_scan.find_messages(MessageQuery(payload=b"needle"))
    assert len(found) == 1
    monkeypatch.setattr(full_scan, "MESSAGES_LIMIT_COUNT", 300)
    found, _ = await stack.use_cases.full_scan.find_messages(MessageQuery(payload=b"needle"))
    assert found == []


# -- limits --


async def test_pages_have_a_limit(stack: Stack) -> None:
    assert [full_scan.page_limit(limit) for limit in (0, -1, 5, 10**9)] == [20, 20, 5, full_scan.MAX_LIMIT]


@pytest.mark.slow
async def test_too_many_rows_are_refused_without_a_filter(stack: Stack) -> None:
    narrow = FullScan(stack.use_cases.slots, rows_limit=256)
    for number in range(600):
        # All in one slot: the types of a few ids.
        name = f"g{number // 200}"
        await stack.execute(name, PutChannel(ChannelId(2 + number % 200, name), None, ["m"]))
    assert len({stack.node.slot(f"g{number}") for number in range(3)}) < 3
    with pytest.raises(RequestRefused, match="narrow it with a uid or channel_id"):
        await narrow.find_conversations()
    assert (await narrow.find_conversations(uid="m"))[0]


async def test_one_scan_runs_at_a_time_with_a_timeout(stack: Stack) -> None:
    hasty = FullScan(stack.use_cases.slots, timeout_s=0.02)
    async with hasty._lock:
        with pytest.raises(Unavailable, match="timed out after"):
            await hasty.find_channels()
    hasty._timeout_s = 60.0
    assert await hasty.find_channels() == ([], False)


async def test_the_number_of_waiting_scans_is_limited(stack: Stack) -> None:
    patient = FullScan(stack.use_cases.slots)
    async with patient._lock:
        waiting = [asyncio.create_task(patient.find_channels()) for _ in range(row_scan.SCANS_LIMIT_COUNT)]
        await asyncio.sleep(0)
        with pytest.raises(Unavailable, match="too many"):
            await patient.find_channels()
    assert await asyncio.gather(*waiting) == [([], False)] * row_scan.SCANS_LIMIT_COUNT
    assert await patient.find_channels() == ([], False)
