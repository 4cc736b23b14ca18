"""`RawConnection` reports everything that it receives, duplicates included."""

import asyncio

import pytest

from tests.support.fake_server import GROUP, PERSON, FakeServer
from wukong.cli.common.raw_connection import RawConnection
from wukong.client.connection.transport import host_and_port
from wukong.client.errors import ConnectFailed, LoginRefused
from wukong.constants import NO_PERSIST, RED_DOT
from wukong.protocol.packets import Recv, Sendack


async def opened(server: FakeServer, uid: str) -> tuple[RawConnection, list[Recv], list[Sendack]]:
    received: list[Recv] = []
    answers: list[Sendack] = []
    connection = await RawConnection.open(
        *host_and_port(server.tcp),
        uid,
        on_recv=lambda _, packet: received.append(packet),
        on_sendack=lambda _, packet: answers.append(packet),
    )
    return connection, received, answers


@pytest.mark.parametrize("encryption", [True, False])
async def test_send_sendack_recv_and_recvack(encryption: bool) -> None:
    async with FakeServer(encryption=encryption) as server:
        alice, _, answers = await opened(server, "alice")
        bob, received, _ = await opened(server, "bob")
        for number in ("n1", "n2"):
            alice.send("bob", PERSON, b"x" * 300, number, RED_DOT)
        assert alice.in_flight == 2
        await server.until(lambda: len(server.recvacks) == 2)
        while alice.in_flight:
            await asyncio.sleep(0)
        assert [(each.client_seq, each.message_seq, each.reason_code) for each in answers] == [(1, 1, 1), (2, 2, 1)]
        assert [(each.client_msg_no, each.message_seq) for each in received] == [("n1", 1), ("n2", 2)]
        assert [row.payload for row in server.channel("bob", PERSON, "alice").messages] == [b"x" * 300] * 2
        alice.close()
        bob.close()


async def test_duplicates_are_reported_and_unstored_messages_not_acknowledged() -> None:
    async with FakeServer() as server:
        bob, received, _ = await opened(server, "bob")
        channel = server.channel("g", GROUP)
        channel.members.add("bob")
        await server.store("g", GROUP, "x", b"2", client_msg_no="m", flags=NO_PERSIST)
        await server.fan_out(channel, await server.store("g", GROUP, "x", b"1", client_msg_no="n"))
        await server.until(lambda: len(server.recvacks) == 2)
        assert [(each.client_msg_no, each.message_seq) for each in received] == [("m", 0), ("n", 1), ("n", 1)]
        assert {each.message_seq for each in server.recvacks} == {1}
        bob.ping()
        await server.until(lambda: server.pings_count == 1)
        await (await server.until_logged_in("bob")).kick(12, "away")
        while not bob.closed:
            await asyncio.sleep(0)


async def test_failed_login_raises_an_error(unused_address: str) -> None:
    async with FakeServer() as server:
        server.login_reason = 2
        with pytest.raises(LoginRefused, match="ReasonAuthFail"):
            await opened(server, "bob")
        server.refuse_connections = True
        with pytest.raises(ConnectFailed):
            await opened(server, "bob")
    with pytest.raises(ConnectFailed, match=f"cannot connect to {unused_address}: connection refused"):
        await RawConnection.open(*host_and_port(unused_address), "bob")
