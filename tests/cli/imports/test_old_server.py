"""Reads from a fake WuKongIM v2.2.5 server, including its irregular responses."""

from collections.abc import AsyncIterator

import pytest
from aiohttp import web

from tests.compat import old_server
from wukong.channel.schema.ids import ChannelId
from wukong.channel.users.presence import hash_token
from wukong.cli.imports import old_server as reading
from wukong.cli.imports.old_server import (
    FIRST_PAGE_MESSAGES,
    PAGE_MESSAGES,
    RECENTS,
    Conversation,
    Device,
    Header,
    OldServer,
)
from wukong.cli.imports.servers import RetryingClient
from wukong.client import admin
from wukong.errors import WukongError

GROUP = (2, "g")
ID = ChannelId(2, "g")


def with_log(count: int, key: tuple[int, str] = GROUP) -> old_server.OldData:
    data = old_server.OldData()
    for seq in range(1, count + 1):
        data.append(key, "a", b"m%d" % seq, number=f"n{seq}", second=1_760_000_000 + seq, message_id=(1 << 50) + seq)
    data.talks = {"a": {}, "b": {}}
    return data


_opened: list[RetryingClient] = []


@pytest.fixture(autouse=True)
async def closed() -> AsyncIterator[None]:
    yield
    while _opened:
        await _opened.pop().close()


def reader(fixture: old_server.OldServer) -> OldServer:
    _opened.append(RetryingClient(fixture.url, ""))
    return OldServer(_opened[-1])


async def all_messages(old: OldServer, channel: ChannelId) -> list[tuple[int, int, bytes]]:
    return [
        (row.message_seq, row.header.red_dot if row.header else 0, row.payload or b"")
        async for page in old.message_pages(channel, 0)
        for row in page
    ]


@pytest.mark.slow
@pytest.mark.parametrize("count", [0, 1, 2, *(FIRST_PAGE_MESSAGES + more for more in (-1, 0, 1)), 3 * PAGE_MESSAGES])
async def test_pages_contain_every_message_once(count: int) -> None:
    """Only the very first message has no header."""
    async with old_server.OldServer(with_log(count)) as fixture:
        found = await all_messages(reader(fixture), ID)
    assert found == [(seq, int(seq > 1), b"m%d" % seq) for seq in range(1, count + 1)]


async def test_pages_of_large_messages_are_smaller(monkeypatch: pytest.MonkeyPatch) -> None:
    data = with_log(0)
    for seq in range(1, 101):
        data.append(GROUP, "a", b"x" * 20_000, number=f"n{seq}", second=1, message_id=(1 << 50) + seq)
    monkeypatch.setattr("wukong.client.admin_transport.ANSWER_LIMIT_BYTES", 500_000)
    monkeypatch.setattr(reading, "PAGE_BYTES", 200_000)
    async with old_server.OldServer(data) as fixture:
        pages = [len(page) async for page in reader(fixture).message_pages(ID, 0)]
    assert sum(pages) == 100
    assert max(pages) <= 12


async def test_devices_and_command_cursors() -> None:
    data = with_log(1)
    log = (2, "g____cmd")
    for seq in range(1, 8):
        data.append(log, "____system" if seq == 3 else "a", b"c", number="", second=1, message_id=seq)
    data.seats = {log: {"b": 5}}
    data.devices = {("a", 0): ("secret", 1), ("b", 2): ("", 0)}
    async with old_server.OldServer(data) as fixture:
        old = reader(fixture)
        assert await old.all_devices() == [Device("a", 0, 1, hash_token("secret")), Device("b", 2, 0, b"")]
        data.devices["a", 0] = ("******", 1)
        assert await old.all_devices() is None, "stars are nobody's token"
        assert [await old.read_positions(uid) for uid in ("a", "b", "b ")] == [{}, {ChannelId(*log): 5}, None]
        rows = [row async for page in old.message_pages(ChannelId(*log), 0) for row in page]
        assert [row.message_seq for row in rows] == list(range(1, 8))
        assert {row.from_uid for row in rows} == {"a", ""}
        assert all(row.header == Header(sync_once=1) for row in rows)
    async with old_server.OldServer(data, cluster=False) as fixture:
        assert await reader(fixture).all_devices() is None


async def test_conversations() -> None:
    data = with_log(30)
    data.append((2, "h"), "b", b"x", number="x", second=1, message_id=5)
    data.append((1, "b@____system"), "", b"x", number="x", second=1, message_id=6)
    data.members = {(2, "h"): []}
    data.talks["b"] = {
        GROUP: old_server.Talk(10),
        (2, "h"): old_server.Talk(0),
        (2, "empty"): old_server.Talk((1 << 64) - 1),
        (1, "b"): old_server.Talk(0),
        (1, "b@____system"): old_server.Talk(0),
    }
    async with old_server.OldServer(data) as fixture:
        found = await reader(fixture).conversations("b")
        assert sorted(found) == [
            Conversation(ChannelId(1, "b@____system"), 0, 0, None, 1),
            Conversation(ChannelId(2, "empty"), 0xFFFF_FFFF, 0, None, 0),
            Conversation(ChannelId(2, "g"), 10, 0, 20, 30),
            # The user's own last message counts as read.
            Conversation(ChannelId(2, "h"), 1, 0, 0, 1),
        ]
        for deleted, seen in [(30, None), (29, 29), (30 - RECENTS + 1, 30 - RECENTS + 1), (30 - RECENTS, 0)]:
            data.talks["b"] = {GROUP: old_server.Talk(10, deleted)}
            (chat,) = await reader(fixture).conversations("b")
            unread = None if seen is None else min(20, 30 - seen)
            assert chat == Conversation(ID, 10, 30 if seen is None else seen, unread, 30), deleted


async def test_a_partial_list_of_channels_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    async def answer(*request: object, **options: object) -> admin.HttpResponse:
        return admin.HttpResponse(200, "", b'{"data": [], "is_partial": true}')

    monkeypatch.setattr(RetryingClient, "exchange", answer)
    async with old_server.OldServer(with_log(0)) as fixture:
        with pytest.raises(WukongError, match="too many users or channels"):
            await reader(fixture).all_channels()


async def test_empty_lists_may_be_null() -> None:
    data = with_log(0)
    async with old_server.OldServer(data) as fixture:
        old = reader(fixture)
        assert await old.conversations("nobody") == []
        assert await old.system_uids() == []
        assert await old.all_channels() == {}
        assert await old.channel_uids(ID, "subscribers") == []


async def test_listings_are_paged_and_optional() -> None:
    data = with_log(0)
    data.talks = {f"u{n}": {} for n in range(1_234)}
    data.members = {(2, "group 7 群?#"): ["c"]}
    async with old_server.OldServer(data) as fixture:
        assert len(await reader(fixture).all_users()) == 1_234
        assert await reader(fixture).channel_uids(ChannelId(2, "group 7 群?#"), "subscribers") == ["c"]
    async with old_server.OldServer(data, cluster=False) as fixture:
        old = reader(fixture)
        assert await old.all_users() == []
        assert [await old.channel_uids(ID, what) for what in ("subscribers", "denylist")] == [None, None]
        assert sum(path.startswith("/cluster/") for path in fixture.calls) == 1


async def test_a_listing_without_creation_times_is_read_whole() -> None:
    class WithoutTimes(old_server.OldServer):
        def _page(self, request: web.Request, rows: list[dict[str, object]]) -> web.Response:
            return self._answer({"data": rows[: int(request.query["limit"])]})

    data = with_log(0)
    data.talks = {f"u{n}": {} for n in range(1_234)}
    async with WithoutTimes(data) as fixture:
        assert len(await reader(fixture).all_users()) == 1_234


@pytest.mark.parametrize("nodes", [1, 3])
async def test_doubled_devices_end_no_listing_and_have_their_newest_token(nodes: int) -> None:
    data = with_log(0)
    data.devices = {(f"u{n}", 0): (f"t{n}", 0) for n in range(1_234)}
    data.doubled_devices = {(f"u{n}", 0): "replaced" for n in range(0, 1_234, 100)}
    async with old_server.OldServer(data, nodes=nodes) as fixture:
        devices = await reader(fixture).all_devices() or []
    assert sorted(devices) == sorted(Device(f"u{n}", 0, 0, hash_token(f"t{n}")) for n in range(1_234))


async def test_no_doubled_channel_ends_a_listing(monkeypatch: pytest.MonkeyPatch) -> None:
    """Each pair of neighbors is doubled in turn, so that some are at the end of a page."""
    monkeypatch.setattr(reading, "PAGE_ROWS", 20)
    data = with_log(0)
    data.members = {(2, f"g{n}"): [] for n in range(50)}
    async with old_server.OldServer(data) as fixture:
        old = reader(fixture)
        for n in range(50):
            data.doubled_channels = {(2, f"g{n}"), (2, f"g{n + 1}")}
            assert len(await old.all_channels()) == 50, n


async def test_a_chat_that_one_response_omits_is_not_taken_for_deleted() -> None:
    class Electing(old_server.OldServer):
        async def _sync(self, request: web.Request) -> web.Response:
            return self._answer([]) if self.calls[request.path] == 1 else await super()._sync(request)

    data = with_log(30)
    data.talks["b"] = {GROUP: old_server.Talk(10)}
    async with Electing(data) as fixture:
        assert await reader(fixture).conversations("b") == [Conversation(ID, 10, 0, 20, 30)]
