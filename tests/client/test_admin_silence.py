"""`AdminClient` leaves a silent node, but not a slow one."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import closing

import pytest

from tests.support.fake_server import FakeServer
from tests.support.waiting import until
from wukong.client import AdminClient, admin_silence
from wukong.client.admin_transport import CONNECTIONS_LIMIT_COUNT

TICK_S = 0.003


class SlowNode:
    """Answers requests only when the test says so. It answers probes with 404, unless it is frozen."""

    def __init__(self) -> None:
        self.url = ""
        self.is_frozen = False
        self.probes_count = 0
        self.waiting: list[asyncio.StreamWriter] = []

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            if b"/healthz" in await reader.read(65_536):
                self.probes_count += 1
                writer.write(b"" if self.is_frozen else b"HTTP/1.0 404 Not Found\r\n\r\n")
            else:
                self.waiting.append(writer)
            await reader.read()

    def finish(self, data: bytes = b"HTTP/1.0 200 OK\r\n\r\n{}") -> None:
        for writer in self.waiting:
            writer.write(data)
            writer.close()


@pytest.fixture
async def slow(idle_time: None, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[SlowNode]:
    monkeypatch.setattr(admin_silence, "TICK_S", TICK_S)
    node = SlowNode()
    with closing(await asyncio.start_server(node.serve, "127.0.0.1", 0)) as listener:
        node.url = f"http://127.0.0.1:{listener.sockets[0].getsockname()[1]}"
        yield node


async def test_new_calls_move_only_when_a_probe_stays_unanswered(slow: SlowNode, server: FakeServer) -> None:
    async with AdminClient([slow.url, server.url], timeout_s=3_600) as admin:
        calls = asyncio.gather(*(admin.call("POST", "/slow") for _ in range(CONNECTIONS_LIMIT_COUNT)))
        await until(lambda: slow.probes_count >= 3)
        assert admin.base_url == slow.url
        slow.is_frozen = True
        await until(lambda: admin.base_url == server.url)
        await admin.health()
        slow.finish()
        assert (set(await calls), len(server.requests), admin.base_url) == ({b"{}"}, 1, server.url)


async def test_a_node_that_was_slow_to_reach_stays_but_not_twice_in_a_row(slow: SlowNode, server: FakeServer) -> None:
    slow.is_frozen = True
    async with AdminClient([slow.url, server.url], timeout_s=3_600) as admin:
        for next_url in (slow.url, server.url):
            call = asyncio.create_task(admin.call("POST", "/slow"))
            await until(lambda: slow.waiting and admin.base_url == server.url)
            slow.finish()
            slow.waiting.clear()
            assert (await call, admin.base_url) == (b"{}", next_url)


async def test_a_node_is_not_silent_while_a_body_arrives(slow: SlowNode, server: FakeServer) -> None:
    slow.is_frozen = True
    async with AdminClient([slow.url, server.url], timeout_s=3_600) as admin:
        calls = asyncio.gather(admin.call("POST", "/slow"), admin.call("POST", "/slow"))
        await until(lambda: len(slow.waiting) == 2)
        for piece in (b"HTTP/1.0 200 OK\r\n\r\n[", *[b" "] * 30):
            slow.waiting[0].write(piece)
            await asyncio.sleep(TICK_S)
        assert admin.base_url == slow.url
        await until(lambda: admin.base_url == server.url)
        slow.finish()
        await calls


async def test_a_blocked_event_loop_is_no_silence(
    slow: SlowNode, server: FakeServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    loop = asyncio.get_running_loop()
    read_clock = loop.time
    # A second passes between each probe and its response.
    monkeypatch.setattr(loop, "time", lambda: read_clock() + slow.probes_count)
    async with AdminClient([slow.url, server.url], timeout_s=3_600) as admin:
        call = asyncio.create_task(admin.call("POST", "/slow"))
        await until(lambda: slow.probes_count >= 2 or admin.base_url != slow.url)
        slow.finish()
        assert (await call, admin.base_url) == (b"{}", slow.url)


async def test_a_single_url_is_never_probed(slow: SlowNode) -> None:
    async with AdminClient(slow.url) as admin:
        with pytest.raises(TimeoutError):
            await asyncio.wait_for(admin.health(), 25 * TICK_S)
    assert slow.probes_count == 0
