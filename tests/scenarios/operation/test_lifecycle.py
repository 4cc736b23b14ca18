"""Startup and shutdown of a node: fast, orderly, and with a clear error message on failure."""

import asyncio
import contextlib
import signal
import socket
import time
import urllib.error
import urllib.request
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from tests.scenarios.conftest import Clients
from tests.scenarios.room import Room
from tests.support.cluster import running_cluster
from tests.support.http import ApiError, open_api
from tests.support.ports import free_port
from tests.support.server import ServerProcess, changed
from tests.support.traffic import ticks
from tests.support.wire import SUCCESS, Kind, unique

Servers = Callable[..., ServerProcess]

STOP_LIMIT_S = 5.0
# WebSocket: service restart, try again later. SDKs reconnect after both.
RECONNECT_CODES = {1012, 1013}


@pytest.fixture
async def running(starts_server: None, own_server: Servers) -> AsyncIterator[ServerProcess]:
    server = own_server()
    await asyncio.to_thread(server.start)
    yield server


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT], ids=lambda number: number.name)
async def test_a_signal_stops_a_busy_node_within_five_seconds(
    running: ServerProcess, own_clients: Clients, number: signal.Signals
) -> None:
    uids = [unique("u") for _ in range(20)]
    clients = await own_clients.connect_all(uids, to=running)
    answers: list[asyncio.Future[object]] = []
    async with open_api(running.http_url) as api:
        room = Room(api)
        await room.create(uids)
        for client in clients:
            answers += [asyncio.ensure_future(client.send(room.id, b"%d" % turn)) for turn in range(10)]
        await asyncio.wait(answers, return_when=asyncio.FIRST_COMPLETED)
        for client in clients:
            client.leaving = True
            # If this process is slow, a RECVACK meets a closed socket, and the reset discards the unread CLOSE.
            client.acknowledge = False
        started = time.monotonic()
        running.signal(number)
        code = await asyncio.to_thread(running.wait, STOP_LIMIT_S)
        took_s = time.monotonic() - started
        outcomes = await asyncio.gather(*answers, return_exceptions=True)
    assert code == 0, running.log_tail()
    for client in clients:
        await asyncio.wait_for(client.closed.wait(), 30)
        # Clients treat a DISCONNECT as final and would not reconnect.
        assert client.kicked is None
        assert client.kind is Kind.TCP or client.close_code in RECONNECT_CODES
    acked = [each for each in outcomes if not isinstance(each, BaseException)]
    print(f"stopped in {took_s:.2f} s, {len(acked)} of {len(answers)} answered")
    await asyncio.to_thread(running.start)
    async with open_api(running.http_url) as api:
        stored = {message["message_id"] for message in await api.history(uids[0], room.id)}
        assert {ack.message_id for ack in acked if ack.reason_code == SUCCESS} <= stored  # type: ignore[attr-defined]


async def end(server: ServerProcess) -> float:
    """Send one SIGTERM and check for exit status 0. Return the seconds until the process exited."""
    started = time.monotonic()
    server.signal(signal.SIGTERM)
    code = await asyncio.to_thread(server.wait, STOP_LIMIT_S)
    took_s = time.monotonic() - started
    assert code == 0, server.log_tail()
    return took_s


async def open_dead_websocket(server: ServerProcess) -> asyncio.StreamWriter:
    """Open a WebSocket that sends nothing after the upgrade and does not reply to a CLOSE."""
    reader, writer = await asyncio.open_connection("127.0.0.1", server.ws_port)
    writer.write(
        b"GET / HTTP/1.1\r\nHost: x\r\nUpgrade: websocket\r\nConnection: Upgrade\r\n"
        b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\nSec-WebSocket-Version: 13\r\n\r\n"
    )
    assert b" 101 " in await reader.readline()
    return writer


@pytest.mark.cluster
async def test_a_stop_transfers_leadership_first_and_waits_for_neither_slow_requests_nor_dead_clients(
    tmp_path: Path,
) -> None:
    with running_cluster(tmp_path, proxied=False) as cluster:
        one, two = cluster[1], cluster[2]
        async with open_api(two.http_url) as api:
            for slot in range(6):
                with contextlib.suppress(ApiError):
                    await api.post("/cluster/transfer", {"slot": slot, "node": 1})
            async with asyncio.timeout(60):
                while (led := [each.slot for each in await asyncio.to_thread(two.slots) if each.leader == 1]) == []:
                    await asyncio.sleep(0.05)
            _, slow = await asyncio.open_connection("127.0.0.1", one.http_port)
            slow.write(b"POST /channel HTTP/1.1\r\nHost: x\r\nContent-Length: 1000\r\n\r\n{")
            dead = await open_dead_websocket(one)
            took_s: list[float] = []

            async def write() -> None:
                async for _ in ticks(asyncio.Event(), per_second=50):
                    begun = time.monotonic()
                    await api.create(unique("g"), ["alice"])
                    took_s.append(time.monotonic() - begun)

            writers = [asyncio.create_task(write()) for _ in range(6)]
            while len(took_s) < 50:
                await asyncio.sleep(0.05)
            one.signal(signal.SIGTERM)
            while any(each.leader == 1 for each in await asyncio.to_thread(two.slots)):
                assert one.is_running, f"node 1 ended and still led some of {led}\n{one.log_tail()}"
                await asyncio.sleep(0.02)
            assert await asyncio.to_thread(one.wait, STOP_LIMIT_S) == 0, one.log_tail()
            assert "the shutdown timed out" not in one.log_tail(), "log and store were closed in order"
            assert "the shutdown hangs" not in one.log_tail()
            for writer in writers:
                writer.cancel()
            outcomes = await asyncio.gather(*writers, return_exceptions=True)
        print(f"node 1 led {led}; the longest of {len(took_s)} writes took {max(took_s):.2f} s")
        assert [each for each in outcomes if not isinstance(each, asyncio.CancelledError)] == []
        slow.close()
        dead.close()


# While a marker file exists, one call blocks as on a lost disk or network volume: a write to the log, applying a
# change (which blocks the event loop), or the final flush of the store.
HANGS = {
    "log": "from wukong.raft.wal import Wal as owner; name = 'write'",
    "loop": "from wukong.node.node import Node as owner; name = 'apply'",
    "store": "from wukong.store.rocks import RocksStore as owner; name = 'flush'",
}
HANG = """
import pathlib, time
call, file = getattr(owner, name), pathlib.Path({file!r})
def wait_and_call(*args):
    while file.exists():
        time.sleep(0.02)
    return call(*args)
setattr(owner, name, wait_and_call)
"""


async def test_a_signal_ends_a_node_whose_disk_hangs_within_five_seconds(own_server: Servers) -> None:
    async def hang_and_end(server: ServerProcess, hang: str) -> None:
        file = server.directory / "hangs"
        server.before = HANGS[hang] + HANG.format(file=str(file))
        await asyncio.to_thread(server.start)
        file.touch()
        if hang != "store":
            with pytest.raises((TimeoutError, urllib.error.URLError)):  # a change that gets no response
                request = f"{server.http_url}/channel", b'{"channel_id":"g","channel_type":2}'
                await asyncio.to_thread(urllib.request.urlopen, *request, 0.5)
        took_s = await end(server)
        print(f"{hang}: ended in {took_s:.2f} s")
        assert "will recover from its Raft log at the next start" in server.log_tail(), hang
        server.before = ""
        await asyncio.to_thread(server.start)
        await end(server)

    await asyncio.gather(*(hang_and_end(own_server(hang), hang) for hang in HANGS))


async def test_one_signal_ends_a_node_that_waits_for_others(own_server: Servers) -> None:
    server = own_server(
        cluster={
            "nodeId": 1,
            "addr": "tcp://127.0.0.1:0",
            "initNodes": [f"{n}@127.0.0.1:{free_port()}" for n in (1, 2)],
        }
    )
    server.before = changed("wukong.cluster.network._LOG_INTERVAL_S", 0.1)
    server.launch()
    async with asyncio.timeout(30):
        while "waiting for nodes: 2" not in server.log_tail():
            assert server.is_running, server.log_tail()
            await asyncio.sleep(0.05)
    await end(server)


async def test_a_second_node_on_the_same_data_is_refused_and_the_first_keeps_running(
    running: ServerProcess, own_clients: Clients, tmp_path: Path
) -> None:
    other = ServerProcess(tmp_path / "other", {"dataDir": str(running.data_dir)})
    other.launch()
    assert await asyncio.to_thread(other.wait) not in (0, None)
    log = other.log_tail()
    assert "in use by another wukong process" in log
    assert f"pid {running.pid}" in log
    assert str(running.data_dir) in log
    assert "Traceback" not in log
    await check_delivery(running, own_clients)


async def check_delivery(server: ServerProcess, clients: Clients) -> None:
    sender, receiver = await clients.connect_all([unique("a"), unique("b")], to=server)
    async with open_api(server.http_url) as api:
        room = Room(api)
        await room.create([sender.uid, receiver.uid])
        assert (await room.send(sender)).reason_code == SUCCESS
        await room.check([sender, receiver])


async def test_a_port_in_use_is_reported_and_nothing_is_left_behind(own_server: Servers) -> None:
    server = own_server()
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        for key, scheme in (("httpAddr", ""), ("addr", "tcp://"), ("wsAddr", "ws://")):
            server.settings = {key: scheme + address}
            server.launch()
            assert await asyncio.to_thread(server.wait) not in (0, None)
            log = server.log_tail()
            assert f"cannot listen on {address} (setting {key})" in log
            assert "another process" in log
            assert "Traceback" not in log
    # The data directory is unlocked and intact.
    server.settings = {}
    await asyncio.to_thread(server.start)
