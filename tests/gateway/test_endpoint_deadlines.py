"""Timeouts of client connections over TCP and WebSocket."""

import asyncio

from tests.gateway.conftest import Environment, MakeEnvironment
from tests.support.connection import Connection
from tests.support.waiting import until
from wukong.protocol.packets import Sendack


async def wait_for_ticks() -> None:
    await asyncio.sleep(0.06)


async def test_a_silent_connection_is_closed_after_ten_seconds(env: Environment) -> None:
    reader, _ = await env.open_socket()
    await until(lambda: env.gateway.connection_count)
    env.clock.advance(9.8)
    await wait_for_ticks()
    assert env.gateway.connection_count == 1
    env.clock.advance(0.3)
    assert await asyncio.wait_for(reader.read(), 60) == b""
    assert env.gateway.counters.timeouts == 1


async def test_an_incomplete_connect_is_closed_after_ten_seconds(env: Environment) -> None:
    reader, writer = await env.open_socket()
    await until(lambda: env.gateway.connection_count)
    writer.write(b"\x10" if env.kind == "tcp" else b"GET / HTTP")
    await wait_for_ticks()
    env.clock.advance(9.7)
    await wait_for_ticks()
    writer.write(b"\x20" if env.kind == "tcp" else b"/1.1\r\n")
    await wait_for_ticks()
    # Further bytes do not extend the deadline.
    assert env.gateway.connection_count == 1
    env.clock.advance(0.4)
    assert await asyncio.wait_for(reader.read(), 60) == b""
    assert env.gateway.counters.timeouts == 1


async def test_a_login_timeout_makes_the_client_reconnect(env: Environment) -> None:
    client = await env.start_login()
    env.clock.advance(59.5)
    await wait_for_ticks()
    assert env.sessions.logouts == []
    env.clock.advance(0.7)
    await client.accepted_then_closed(1013)
    await env.until_logged_out()
    assert env.gateway.counters.unanswered_logins == 1


async def test_an_idle_client_is_closed(make_env: MakeEnvironment) -> None:
    env = await make_env(idle_timeout_ms=180_000)
    client = await env.logged_in()
    env.clock.advance(179)
    await wait_for_ticks()
    assert len(env.gateway.endpoints) == 1
    env.clock.advance(2)
    await client.expect_close(1000)
    assert env.gateway.counters.timeouts == 1


async def test_pings_keep_a_client_connected(make_env: MakeEnvironment) -> None:
    env = await make_env(idle_timeout_ms=180_000)
    client = await env.logged_in()
    for _ in range(5):
        env.clock.advance(100)
        await wait_for_ticks()
        await client.ping()


async def test_a_websocket_gets_a_ping_after_25_seconds_without_a_write(make_env: MakeEnvironment) -> None:
    env = await make_env(idle_timeout_ms=180_000)
    client = await env.logged_in()

    async def pings_after(*pauses_s: float) -> int:
        """Count WebSocket PINGs after these pauses. Ends with a PONG, which is a write itself."""
        for pause_s in pauses_s:
            env.clock.advance(pause_s)
            await wait_for_ticks()
        await client.ping()
        pings, client.pings = client.pings, 0
        return pings

    is_websocket = env.kind == "ws"
    assert await pings_after(24) == 0
    assert await pings_after(24) == 0
    assert await pings_after(26) == is_websocket
    assert await pings_after(13, 13, 13, 13) == 2 * is_websocket


async def test_writes_to_a_client_do_not_reset_its_idle_timeout(make_env: MakeEnvironment) -> None:
    env = await make_env(idle_timeout_ms=180_000)
    client = await env.logged_in()
    for number in (1, 2):
        env.clock.advance(89)
        await wait_for_ticks()
        env.gateway.sendack(1, Sendack(0, number, 1, 1, 1))
        assert isinstance(await client.packet(), Sendack)
    env.clock.advance(3)
    await client.expect_close()


async def test_a_client_whose_reading_is_paused_does_not_time_out(make_env: MakeEnvironment) -> None:
    env = await make_env(idle_timeout_ms=180_000, sends_in_flight_limit=1)
    env.sessions.answers_at_once = False
    client = await env.logged_in()
    client.send_bytes(client.message(1) + client.message(2))
    await env.sessions.until(lambda: len(env.sessions.sends) == 1)
    for _ in range(5):
        env.clock.advance(100)
        await wait_for_ticks()
    assert len(env.gateway.endpoints) == 1
    env.sessions.answers_at_once = True
    env.sessions.answer(1)
    await client.packet()
    await client.packet()


async def test_a_closing_client_that_does_not_read_is_aborted_after_the_linger_time(make_env: MakeEnvironment) -> None:
    env = await make_env(handshake_timeout_ms=1_000_000_000)
    client = await env.logged_in()
    client.stop_reading()
    # More than the kernel buffers for a client that does not read.
    endpoint = env.gateway.endpoints[1]
    endpoint._transport.write(bytes(20_000_000))
    env.gateway.disconnect(1)
    await wait_for_ticks()
    assert env.gateway.connection_count == 1
    env.clock.advance(2.1)
    await until(lambda: not env.gateway.connection_count)


async def test_many_clients_that_time_out_together_are_all_closed(env: Environment) -> None:
    clients: list[Connection] = [await env.logged_in(f"u{index}") for index in range(50)]
    env.clock.advance(1_000)
    for client in clients:
        await client.expect_close()
    assert env.gateway.counters.timeouts == 50
