"""Moderation, and tokens that a back end signs, on real servers."""

import asyncio
import time
from collections.abc import Callable

import jwt
import pytest

from tests.scenarios.conftest import THREE, Clients
from tests.support.http import Api, open_api
from tests.support.server import ServerProcess
from tests.support.wire import SUCCESS, Client, Kind, LoginRefused, Unanswered, unique
from wukong.channel.permissions import AUTH_FAIL, BAN, SEND_BAN
from wukong.dispatch import signed_tokens

SECRET = "a secret of the back end and of the server"


async def outcome(client: Client, room: str) -> int:
    try:
        return (await client.send(room, b"hi")).reason_code
    except Unanswered:
        return 0


@pytest.mark.parametrize("deployment", [THREE], indirect=True)
async def test_every_node_refuses_messages_sent_after_a_ban_is_confirmed(api: Api, clients: Clients) -> None:
    troll, room = unique("troll"), unique("room")
    sessions = [await clients.connect(troll, Kind.TCP, device_flag=flag) for flag in range(3)]
    for session in sessions:
        session.leaving = True
    await api.create(room, [troll])
    assert [await outcome(each, room) for each in sessions] == [SUCCESS] * 3
    await api.post("/user/ban", {"uid": troll, "seconds": 2, "why": "spam", "by": "carol"})
    banned_at = time.monotonic()
    # Sockets stay open for a moment, so that clients can read the reason.
    assert SUCCESS not in await asyncio.gather(*(outcome(each, room) for each in sessions))
    await asyncio.gather(*(each.closed.wait() for each in sessions))
    assert [each.kicked.reason for each in sessions if each.kicked] == ["banned"] * 3
    while time.monotonic() < banned_at + 60:
        try:
            again = await clients.connect(troll, Kind.TCP)
            break
        except LoginRefused as refused:
            assert refused.reason == BAN
            await asyncio.sleep(0.1)
    assert await outcome(again, room) in (SUCCESS, SEND_BAN), "another slot may take some ms longer"


async def test_a_signed_token_logs_in_and_its_expiry_ends_the_session(
    own_server: Callable[..., ServerProcess], own_clients: Clients
) -> None:
    server = own_server(tokenAuthOn=True, wukong={"tokenSecret": SECRET})
    server.start()

    def token(lasts_s: float, secret: str = SECRET) -> str:
        ends_s = int(time.time() - signed_tokens.CLOCK_SKEW_S + lasts_s)
        return jwt.encode({"sub": "alice", "exp": ends_s, "device_level": 1}, jwt.Key.load(secret, "HS256"))

    async with open_api(server.http_url) as api:
        for wrong in ("", token(60, SECRET * 2), token(-60)):
            with pytest.raises(LoginRefused) as refused:
                await own_clients.connect("alice", Kind.TCP, to=server, token=wrong)
            assert refused.value.reason == AUTH_FAIL
        lasting = await own_clients.connect("alice", Kind.WS, to=server, token=token(600), device_flag=1)
        short = await own_clients.connect("alice", Kind.WS, to=server, token=token(5))
        short.leaving = True
        await asyncio.wait_for(short.closed.wait(), 60)
        assert short.kicked is None and short.close_code == 1013, "an SDK reconnects after this code"
        assert not lasting.closed.is_set()
        # Tokens from /user/token still work.
        await api.post("/user/token", {"uid": "bob", "token": "of bob"})
        await own_clients.connect("bob", Kind.TCP, to=server, token="of bob")
    assert "login of alice from 127.0.0.1 refused: " in server.log_path.read_text()


async def test_a_flooding_user_is_rate_limited_and_others_are_not(
    own_server: Callable[..., ServerProcess], own_clients: Clients
) -> None:
    server = own_server(wukong={"sendsPerSecond": 20})
    server.start()
    troll, alice = [await own_clients.connect(uid, Kind.TCP, to=server) for uid in ("troll", "alice")]
    async with open_api(server.http_url) as api:
        await api.create("room", ["troll", "alice"])
        began = time.monotonic()
        flood = [asyncio.ensure_future(troll.send("room", b"%d" % number)) for number in range(160)]
        await asyncio.sleep(0)
        assert (await alice.send("room", b"hi")).reason_code == SUCCESS
        assert not all(each.done() for each in flood)
        acks = await asyncio.gather(*flood)
        assert {ack.reason_code for ack in acks} == {SUCCESS}
        seqs = [ack.message_seq for ack in acks]
        assert seqs == sorted(seqs)
        assert time.monotonic() - began > 2, "100 come at once, 60 at 20 a second"


async def test_the_flood_limit_also_covers_forwarded_reactions_except_those_of_system_accounts(
    own_server: Callable[..., ServerProcess],
) -> None:
    server = own_server(wukong={"sendsPerSecond": 1})
    server.start()
    async with open_api(server.http_url) as api:
        await api.create("room", ["troll", "host"])
        await api.post("/user/systemuids_add", {"uids": ["host"]})
        message_id = str((await api.send("host", "room", b"hi"))["message_id"])
        body = {"channel_id": "room", "channel_type": 2, "message_id": message_id, "emoji": "👍"}
        for uid, statuses in (("troll", {200, 429}), ("host", {200})):
            calls = [api.call("POST", "/user/call", {"uid": uid, "call": "react", "body": body}) for _ in range(30)]
            assert {answer.status for answer in await asyncio.gather(*calls)} == statuses
