"""The reason for the end of a session, which the gateway reports once per session."""

from collections.abc import Callable

import pytest

from tests.gateway.conftest import Environment, MakeEnvironment
from tests.support.connection import Connection
from wukong.dispatch.login import (
    CLIENT_CLOSED,
    CONNECTION_LOST,
    FENCED,
    IDLE,
    KICKED,
    PROTOCOL_ERROR,
    RECONNECT,
    REPLACED,
    STOPPED,
)
from wukong.protocol.packets import Disconnect


async def test_reasons_of_sessions_that_clients_end(env: Environment) -> None:
    client = await env.logged_in()
    client.close()
    await env.until_logged_out()
    assert env.sessions.ends in ([(1, CLIENT_CLOSED)], [(1, CONNECTION_LOST)])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("end_session", "reason"),
    [
        (lambda env, client: env.clock.advance(61), IDLE),
        (lambda env, client: client.send_bytes(b"\xf0\x00"), PROTOCOL_ERROR),
        (lambda env, client: env.gateway.end_session(1, reason=12, text="", close_after_ms=0), KICKED),
        (lambda env, client: env.gateway.end_session(1, reason=0, text="", close_after_ms=0), REPLACED),
        (lambda env, client: env.gateway.disconnect(1), RECONNECT),
        (lambda env, client: env.gateway.disconnect_all(), FENCED),
    ],
    ids=["idle", "protocol", "kicked", "replaced", "disconnected", "all disconnected"],
)
async def test_reasons_of_sessions_that_the_server_ends(
    make_env: MakeEnvironment, end_session: Callable[[Environment, Connection], object], reason: str
) -> None:
    env = await make_env(idle_timeout_ms=60_000)
    client = await env.logged_in()
    end_session(env, client)
    await env.until_logged_out()
    assert env.sessions.ends == [(1, reason)]


async def test_a_kicked_session_ends_as_kicked_even_if_the_client_closes_first(env: Environment) -> None:
    client = await env.logged_in()
    env.gateway.end_session(1, reason=12, text="go", close_after_ms=2_000)
    client.close()
    await env.until_logged_out()
    assert env.sessions.ends == [(1, KICKED)]


async def test_clients_kicked_together_all_get_a_disconnect_even_during_login(env: Environment) -> None:
    clients = [await env.logged_in(f"u{index}") for index in range(9)]
    clients.append(await env.start_login("u9"))
    for number in range(1, 11):
        env.gateway.end_session(number, reason=12, text="go", close_after_ms=2_000)
    assert [await client.packet() for client in clients] == [Disconnect(12, "go")] * 10


async def test_sessions_end_as_stopped_when_the_node_stops(env: Environment) -> None:
    await env.logged_in()
    await env.gateway.stop(timeout_s=0.1)
    assert env.sessions.ends == [(1, STOPPED)]
