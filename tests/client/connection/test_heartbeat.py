"""A client with default options leaves a silent node, and stays on a slow one. Waiting takes almost no real time."""

import asyncio
import contextlib
import itertools
import socket
import sys
from types import SimpleNamespace

import pytest

from tests.client.conftest import address_of, publish, texts
from tests.support.binary_client import connect
from tests.support.fake_server import GROUP
from wukong.client import ClientLimits, SendTimeout, State


@pytest.fixture
async def clock(monkeypatch):
    """The event loop's clock, which jumps to the next timer when no socket has become ready for `patience_s`."""
    loop = asyncio.get_running_loop()
    clock, select = SimpleNamespace(now=loop.time(), patience_s=0.001), loop._selector.select

    def skip_wait(timeout_s):
        events = select(timeout_s and clock.patience_s)
        clock.now += 1e-6 + (0 if events else timeout_s or 0)
        return events

    monkeypatch.setattr(loop, "time", lambda: clock.now)
    monkeypatch.setattr(loop._selector, "select", skip_wait)
    return clock


class Node:
    """A relay in front of the server, which can stop reading or slow down to 64 kbit/s."""

    def __init__(self, port):
        self.port, self.is_slow, self.is_running = port, False, asyncio.Event()
        self.is_running.set()
        self.listener = socket.create_server(("127.0.0.1", 0))

    async def forward(self, reader, writer):
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.port)
        await asyncio.gather(self.pump(reader, far_writer), self.pump(far_reader, writer), return_exceptions=True)

    async def pump(self, reader, writer):
        with contextlib.closing(writer):
            while data := await reader.read(8_000):
                await self.is_running.wait()
                await asyncio.sleep(self.is_slow * len(data) / 8_000)
                writer.write(data)


@pytest.fixture
async def join(server, transport, clock):
    """Connects the user b to one of two nodes, and returns the client and its node."""
    async with contextlib.AsyncExitStack() as stack:
        nodes = {}
        for _ in range(2):
            node = Node(int(address_of(server, transport).rpartition(":")[2]))
            stack.callback((await asyncio.start_server(node.forward, sock=node.listener, limit=4_096)).close)
            stack.callback(node.is_running.set)
            nodes[f"127.0.0.1:{node.listener.getsockname()[1]}"] = node

        async def join(choose=list, **options):
            client = await stack.enter_async_context(connect(choose(nodes), "b", transport=transport, **options))
            await asyncio.sleep(0.1)
            return client, nodes[client.address]

        yield join


async def seconds_to_leave(client, node):
    loop = asyncio.get_running_loop()
    began = loop.time()
    node.is_running.clear()
    await client.wait_for(State.WAITING)
    return round(loop.time() - began, 1)


@pytest.mark.parametrize("choose", [list, lambda nodes: itertools.cycle(nodes).__next__], ids=["list", "function"])
async def test_a_client_leaves_a_silent_node_and_misses_nothing(server, join, clock, choose):
    client, node = await join(choose, sync=server.provider("b"))
    began = clock.now
    node.is_running.clear()
    await publish(server, "missed")
    await asyncio.gather(*(client.send("g", GROUP, "mine") for _ in range(7)))
    assert await texts(client, 1) == ["missed"]
    assert clock.now - began < 8.5


@pytest.mark.parametrize(
    ("options", "expected_s"), [({"choose": min}, 34.9), ({"ping_interval_s": 25}, 34.9), ({"ping_interval_s": 1}, 2.9)]
)
async def test_one_address_or_an_explicit_interval_allows_two_pings_at_that_interval(join, options, expected_s):
    assert await seconds_to_leave(*await join(**options)) == expected_s


async def test_a_client_stays_on_a_node_that_pauses_for_4_seconds(server, join):
    _, node = await join()
    for _ in range(10):
        node.is_running.clear()
        await asyncio.sleep(4)
        node.is_running.set()
        await asyncio.sleep(0.25)
    assert len(server.connects) == 1


@pytest.mark.parametrize("payloads", [["x"] * 8, ["x" * 16_384]], ids=["count", "size"])
async def test_a_client_waits_longer_only_while_its_node_may_be_holding_sends_back(join, payloads):
    client, node = await join()
    node.is_running.clear()
    for payload in payloads:
        with pytest.raises(SendTimeout):
            await client.send("g", GROUP, payload, timeout=0.001)
    assert await seconds_to_leave(client, node) == 19.9
    client, node = await join(lambda nodes: lambda: next(name for name in nodes if nodes[name].is_running.is_set()))
    for payload in payloads:
        await client.send("g", GROUP, payload)
    assert await seconds_to_leave(client, node) <= 7.5


async def test_a_slow_download_is_not_silence(server, join):
    client, node = await join()
    node.is_slow = True
    await publish(server, "x" * 65_536)
    await asyncio.sleep(15)
    assert len(server.connects) == 1
    assert await texts(client, 1) == ["x" * 65_536]


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="the client reads the kernel's send buffer only on Linux")
async def test_a_slow_upload_is_not_silence(server, join, clock):
    def with_small_buffers(nodes):
        for each in nodes.values():
            each.listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4_096)
        return list(nodes)

    client, node = await join(with_small_buffers)
    node.is_slow, clock.patience_s = True, 0.01
    await client.send("g", GROUP, "x" * 200_000, timeout=100)
    assert len(server.connects) == 1


async def test_a_slow_consumer_keeps_its_connection(server, join):
    client, _ = await join(limits=ClientLimits(receive_count=1))
    await publish(server, 1, 2)
    await asyncio.sleep(60)
    assert await texts(client, 2) == ["1", "2"]
    await asyncio.sleep(10)
    assert len(server.connects) == 1


async def test_an_application_that_keeps_blocking_the_event_loop_keeps_its_connection(server, join, clock):
    await join()
    for _ in range(100):
        clock.now += 3
        await asyncio.sleep(0)
    await asyncio.sleep(10)
    assert len(server.connects) == 1


async def test_a_client_does_not_wait_for_a_silent_node_to_take_its_unsent_data(join):
    client, node = await join(ping_interval_s=5)
    node.is_running.clear()
    sends = [client.send("g", GROUP, bytes(600_000), timeout=0.001) for _ in range(12)]
    await asyncio.gather(*sends, return_exceptions=True)
    # The kernel decides how many PINGs the upload lasts, but closing must add no time to the last one.
    assert await seconds_to_leave(client, node) % 5 == pytest.approx(4.9)
