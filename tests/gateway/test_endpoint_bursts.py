"""Hundreds of clients that log in or disconnect at the same time."""

import asyncio
import socket
from collections.abc import AsyncIterator, Sized
from itertools import pairwise

import pytest

from tests.gateway.conftest import Environment
from tests.support.waiting import until
from wukong.limits import KIB
from wukong.protocol.codec import encode
from wukong.protocol.crypto import ClientHandshake
from wukong.protocol.packets import Connect, Ping, Pong

CLIENTS_COUNT = 300
MAX_PER_ITERATION = 64


@pytest.fixture
def kind() -> str:
    return "tcp"


@pytest.fixture
async def sockets(env: Environment) -> AsyncIterator[list[socket.socket]]:
    """Open connections without a login. Whatever they do between two awaits reaches the gateway in one iteration."""
    sockets = [socket.create_connection(("127.0.0.1", env.ports["tcp"])) for _ in range(CLIENTS_COUNT)]
    await until(lambda: env.gateway.unauthenticated_count >= CLIENTS_COUNT)
    yield sockets
    for client_socket in sockets:
        client_socket.close()


def log_in(sockets: list[socket.socket]) -> None:
    key = ClientHandshake().client_key
    for number, client_socket in enumerate(sockets):
        client_socket.sendall(encode(Connect(5, f"u{number}", "", "d", 0, 0, key), 5))


async def lengths_per_iteration(calls: Sized, count: int) -> list[int]:
    """Return the number of recorded calls after each iteration of the event loop, until it reaches `count`."""
    seen = [0]
    async with asyncio.timeout(60):
        while seen[-1] < count:
            await asyncio.sleep(0)
            seen.append(len(calls))
    return seen


@pytest.mark.slow
async def test_connected_clients_do_not_wait_for_hundreds_of_logins(
    env: Environment, sockets: list[socket.socket]
) -> None:
    alice = await env.logged_in()
    log_in(sockets)
    alice.send_packet(Ping())
    answered_after = asyncio.ensure_future(alice.packet())
    answered_after.add_done_callback(lambda _: answered.append(len(env.sessions.logins)))
    answered: list[int] = []
    seen = await lengths_per_iteration(env.sessions.logins, 1 + CLIENTS_COUNT)
    assert max(now - before for before, now in pairwise(seen[1:])) <= MAX_PER_ITERATION
    assert await answered_after == Pong()
    assert answered[0] < CLIENTS_COUNT
    # Logins keep their order.
    assert [login.uid for login in env.sessions.logins.values()][1:] == [
        f"u{number}" for number in range(CLIENTS_COUNT)
    ]


async def test_clients_that_disconnect_before_their_login_is_processed_cause_none(
    env: Environment, sockets: list[socket.socket]
) -> None:
    log_in(sockets)
    for client_socket in sockets[CLIENTS_COUNT // 2 :]:
        client_socket.close()
    await lengths_per_iteration(env.sessions.logins, CLIENTS_COUNT // 2)
    await env.gateway.work_queue.join()
    assert len(env.sessions.logins) == CLIENTS_COUNT // 2


@pytest.mark.slow
async def test_hundreds_of_simultaneous_disconnects_are_processed_in_slices(
    env: Environment, sockets: list[socket.socket]
) -> None:
    log_in(sockets)
    await lengths_per_iteration(env.sessions.logins, CLIENTS_COUNT)
    for client_socket in sockets:
        client_socket.shutdown(socket.SHUT_WR)  # a close with the CONNACK unread would be a reset
    seen = await lengths_per_iteration(env.sessions.logouts, CLIENTS_COUNT)
    assert max(now - before for before, now in pairwise(seen)) <= MAX_PER_ITERATION
    assert {reason for _, reason in env.sessions.ends} == {"client_closed"}


async def test_a_long_connect_may_arrive_in_any_pieces(env: Environment) -> None:
    connect = encode(Connect(5, "alice", "t" * 20 * KIB, "d", 0, 0, ClientHandshake().client_key), 5)
    client = await env.open()
    for start in range(0, len(connect), 5 * KIB):
        client.send_bytes(connect[start : start + 5 * KIB])
        for _ in range(start // KIB):
            await asyncio.sleep(0)
    await env.sessions.until(lambda: bool(env.sessions.logins))
    assert env.sessions.logins[1].token == "t" * 20 * KIB
