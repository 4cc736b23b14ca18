"""ClientGateway over TCP and WebSocket: limits, session infos and stop."""

import asyncio
import socket

import pytest

from tests.gateway.conftest import Environment, MakeEnvironment
from tests.support.connection import connect_packet
from wukong.protocol.codec import encode
from wukong.protocol.packets import Sendack


async def test_stop_closes_all_clients_so_that_they_reconnect(env: Environment) -> None:
    clients = [await env.logged_in(f"u{index}") for index in range(20)]
    stopping = asyncio.create_task(env.gateway.stop())
    for client in clients:
        # No DISCONNECT, after which SDKs do not reconnect.
        await client.expect_close(1012)
        client.close()
    await stopping
    assert sorted(number for number, _ in env.sessions.logouts) == list(range(1, 21))
    assert env.gateway.connection_count == 0


async def test_stop_does_not_wait_for_clients_that_do_not_read(make_env: MakeEnvironment) -> None:
    env = await make_env(linger_ms=60_000)
    client = await env.logged_in()
    client.stop_reading()
    env.gateway.endpoints[1]._transport.write(bytes(20_000_000))
    begin = asyncio.get_running_loop().time()
    await env.gateway.stop(timeout_s=0.2)
    assert asyncio.get_running_loop().time() - begin < 5
    assert env.gateway.connection_count == 0
    assert env.sessions.logouts == [(1, "alice")]


async def test_stop_ends_pending_logins(env: Environment) -> None:
    client = await env.start_login()
    stopping = asyncio.create_task(env.gateway.stop())
    await client.accepted_then_closed(1012)
    client.close()
    await stopping
    assert env.sessions.logouts == [(1, "alice")]


@pytest.mark.parametrize("iterations", range(8))
async def test_stop_closes_sockets_that_have_just_been_accepted(iterations: int) -> None:
    """iterations: of the event loop, between the connect and the stop."""
    env = Environment("tcp")
    await env.start()
    env.sessions.gate.clear()
    with socket.create_server(("127.0.0.1", 0)) as listener:
        clients = [socket.create_connection(listener.getsockname()) for _ in range(3)]
        for client in clients:
            client.sendall(encode(connect_packet(), 5))
            env.gateway.accept_socket(listener.accept()[0], in_websocket=False, tls=None)
    for _ in range(iterations):
        await asyncio.sleep(0)
    begin = asyncio.get_running_loop().time()
    await env.gateway.stop(timeout_s=30)
    assert asyncio.get_running_loop().time() - begin < 15
    assert env.gateway.connection_count == 0
    for client in clients:
        client.close()
    await env.stop()


async def test_sockets_over_the_limit_are_closed_when_accepted(make_env: MakeEnvironment) -> None:
    env = await make_env(connections_limit=2)
    first, second = await env.logged_in("a"), await env.logged_in("b")
    reader, _ = await env.open_socket()
    with pytest.raises((ConnectionError, asyncio.IncompleteReadError)):
        await asyncio.wait_for(reader.readexactly(1), 60)
    assert env.gateway.counters.rejected == 1
    for client in (first, second):
        await client.ping()
    first.abort()
    await env.until_logged_out("a")
    await env.logged_in("c")


async def test_session_infos_describe_a_connection(env: Environment) -> None:
    client = await env.logged_in("alice", device_id="phone", device_flag=1, version=4)
    begin_ms = env.clock.now_ms()
    client.send_bytes(client.message(1, b"12345"))
    assert isinstance(await client.packet(), Sendack)
    env.clock.advance(5)
    info = await env.session_info(1)
    assert (info.ip, info.version) == ("127.0.0.1", 4)
    assert info.port == client.writer.get_extra_info("sockname")[1]
    assert (info.in_messages, info.in_message_bytes) == (1, 5)
    assert (info.in_packets, info.out_packets, info.out_messages) == (2, 2, 0)
    assert info.in_packet_bytes > 100
    assert info.out_packet_bytes > 100
    assert (info.idle_ms, info.uptime_ms) == (5_000, 5_000)
    assert info.last_activity_ms == begin_ms
    counters = env.gateway.counters
    assert (counters.accepted, counters.logins, counters.in_messages, counters.in_packets) == (1, 1, 1, 2)
    assert (counters.in_bytes, counters.out_bytes) == (info.in_packet_bytes, info.out_packet_bytes)
    assert (env.gateway.connection_count, len(env.gateway.endpoints)) == (1, 1)
