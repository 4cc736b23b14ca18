"""`HttpSyncProvider` with more chats than one response has."""

import asyncio
import logging

import pytest

from tests.api.calls import Api, create_group, send
from tests.client.conftest import texts
from tests.support.released import NEWEST, released_program
from tests.support.server import ServerProcess
from tests.support.waiting import run_pending, until
from wukong.client import AdminClient, ClientLimits, ConnectFailed, HttpSyncProvider, State, connect, sync
from wukong.client.catch_up import recovery


@pytest.fixture
def short_pages(monkeypatch):
    monkeypatch.setattr(sync, "CHATS_PAGE_COUNT", 4)
    monkeypatch.setattr(sync, "CHATS_LIMIT_COUNT", 12)


async def create_chats(api, count):
    names = [f"g{number}" for number in range(count)]
    for name in names:
        await create_group(api, "a", "b", channel_id=name)
        await send(api, channel_id=name)
    return names


async def listed_names(provider):
    return {head.channel_id for head in await provider.channels()} - {""}


@pytest.mark.usefixtures("short_pages")
@pytest.mark.parametrize("count", [0, 4, 5, 12, 13, 20])
async def test_the_newest_chats_are_listed_and_one_warning_names_the_limit(count, caplog):
    caplog.set_level(logging.WARNING, "wukong.client")
    async with Api() as api, AdminClient(api.url("")) as admin:
        names, provider = await create_chats(api, count), HttpSyncProvider(admin, "b")
        for _ in range(2):
            listed = await listed_names(provider)
            assert listed <= set(names) and len(listed) == min(count, 16)
    assert caplog.text.count("b has more than 12 chats") == (count > 12)


@pytest.mark.usefixtures("short_pages")
@pytest.mark.parametrize("count", [5, 10])
@pytest.mark.parametrize("change", ["removal", "message"])
async def test_a_chat_that_moves_to_an_earlier_page_is_not_skipped(change, count):
    class ChangingAdmin(AdminClient):
        has_changed = False

        async def conversations(self, uid, **options):
            page = await super().conversations(uid, **options)
            if not self.has_changed:
                self.has_changed = True
                api.stack.clock.advance(1)
                if change == "removal":
                    await self.remove_subscribers(page[0].channel_id, 2, ["b"])
                else:
                    await send(api, channel_id=min(set(names) - {each.channel_id for each in page}))
            return page

    async with Api() as api, ChangingAdmin(api.url("")) as admin:
        names = await create_chats(api, count)
        assert await listed_names(HttpSyncProvider(admin, "b")) == set(names)


def serve_pages(server, pages):
    def answer(request):
        rows = {"channel_type": 2, "last_msg_seq": 1, "readed_to_msg_seq": 1, "recents": []}
        return 200, [rows | {"channel_id": name} for name in pages.get(request.body["page"], "")]

    server.answers |= {"/conversation/sync": answer, "/channel/max_message_seq": (200, {"message_seq": 0})}


async def test_the_short_pages_of_wukongim_do_not_end_the_list(server):
    serve_pages(server, {2: "x", 3: "yz"})
    async with AdminClient(server.url) as admin:
        assert await listed_names(HttpSyncProvider(admin, "b")) == set("xyz")


@pytest.mark.slow
@pytest.mark.usefixtures("idle_time")
async def test_the_timeout_applies_to_each_page_and_not_to_the_whole_list(server, monkeypatch):
    monkeypatch.setattr("wukong.client.client.PROVIDER_TIMEOUT_S", 0.3)
    serve_pages(server, dict(enumerate("uvwxyz", 1)))
    server.delay_s = 0.1
    async with AdminClient(server.url) as admin:
        async with connect(server.tcp, "b", sync=HttpSyncProvider(admin, "b"), connect_timeout_s=0.3) as b:
            await b.wait_for(State.SYNCED)
        with pytest.raises(ConnectFailed):
            await connect(server.tcp, "b", sync=HttpSyncProvider(admin, "b"), connect_timeout_s=0.05)


async def test_a_slow_application_delays_the_fetching_and_the_list_evicts_no_position(server):
    for number in range(30):
        server.channel(f"g{number}", 2).members.add("b")
        await server.store(f"g{number}", 2, "x", b"%d" % number)
    limits = ClientLimits(receive_count=1, channels_count=5)
    async with connect(server.tcp, "b", sync=server.provider("b"), start="unread", limits=limits) as b:
        assert len(b.positions) == 30
        await until(lambda: len(server.pulls) > recovery.PULLS_LIMIT_COUNT)
        await run_pending()
        assert len(server.pulls) == recovery.PULLS_LIMIT_COUNT + 1
        assert sorted(map(int, await texts(b, 30))) == list(range(30))


async def test_a_new_message_does_not_wait_for_the_missed_messages_of_all_other_chats(server):
    for number in range(100):
        server.channel(f"g{number}", 2).members.add("b")
        await server.store(f"g{number}", 2, "x", b"old")
    options = {"start": "unread", "limits": ClientLimits(receive_count=5), "gap_wait_s": 0}
    provider = server.provider("b")
    async with connect(server.tcp, "b", sync=provider, **options) as b:
        await until(lambda: server.pulls)
        await server.store("g99", 2, "x", b"new")
        # The SENDACK follows the new message, so the client has received both.
        await b.send("g", 2, "mine")
        assert "new" in await texts(b, 2 * recovery.BACKLOG_LIMIT_COUNT)


@pytest.mark.slow
@pytest.mark.timeout(400)
@pytest.mark.parametrize(("release", "count"), [("", 10_001), (NEWEST, 510)])
async def test_all_unread_chats_arrive_despite_a_small_user_max_count(tmp_path, release, count, caplog):
    caplog.set_level(logging.WARNING, "wukong.client")
    node = ServerProcess(tmp_path, {"conversation": {"userMaxCount": 100}})
    if release:
        node.program = released_program(release)
    try:
        await asyncio.to_thread(node.start)
        async with AdminClient(node.http_url) as admin:
            for first in range(0, count, 100):
                numbers = range(count)[first : first + 100]
                await asyncio.gather(*(admin.send_message("b", 1, str(n), from_uid=f"u{n}") for n in numbers))
            provider = HttpSyncProvider(admin, "b")
            async with connect(f"127.0.0.1:{node.tcp_port}", "b", sync=provider, start="unread") as b:
                assert sorted(map(int, await texts(b, count))) == list(range(count))
    finally:
        node.kill()
    assert caplog.text.count("more than 10000 chats") == (count > 10_000)
