"""Users with several connections, slow readers, implicit members and named recipients."""

import asyncio
import base64
from collections.abc import Callable

import pytest

from tests.scenarios.conftest import THREE, Clients
from tests.scenarios.room import Room, unread_seqs
from tests.support.http import Api, open_api, payload_of
from tests.support.server import ServerProcess
from tests.support.wire import SUCCESS, Client, Kind, LoginRefused, fence, unique
from wukong.constants import AGENT, CUSTOMER_SERVICE, VISITORS


async def test_every_connection_of_a_user_gets_the_message_once(api: Api, clients: Clients, room: Room) -> None:
    # Spread over nodes where there are several, and of all kinds; three device flags, and two devices of one flag.
    uid, sender_uid = unique("u"), unique("a")
    of_user = [
        await clients.connect(uid, kind, device_flag=flag)
        for kind, flag in ((Kind.TCP, 0), (Kind.WS, 1), (Kind.JSON, 2), (Kind.TCP, 1))
    ]
    sender, other = [await clients.connect(sender_uid, kind, device_flag=flag) for flag, kind in enumerate(Kind)][:2]
    await room.create([sender_uid])
    await room.add(uid)
    acks = [await room.send(sender) for _ in range(20)]
    # The fence is addressed to users, so every connection must receive it.
    await fence(api, [*of_user, other])
    seqs = [ack.message_seq for ack in acks]
    for client in (*of_user, other):
        assert [each.message_seq for each in client.of(room.id)] == seqs, f"{client.uid} {client.device_flag}"
    assert sender.of(room.id) == []


@pytest.mark.parametrize("deployment", [THREE], indirect=True)
async def test_a_member_who_does_not_read_delays_no_others_and_can_fetch_everything_later(
    api: Api, clients: Clients, room: Room
) -> None:
    sender, *others = await clients.connect_all([unique("a"), unique("u"), unique("u")])
    slow = await clients.connect(unique("slow"), Kind.TCP)
    await room.create([sender.uid, slow.uid, *(client.uid for client in others)])
    slow.leaving = True
    slow.stop_reading()
    # More data than the sockets and the server buffer for one connection.
    for _ in range(24):
        await asyncio.gather(*(room.send(sender, b"x" * 500_000) for _ in range(2)))
        # The reading clients must not fall behind too.
        await fence(api, others)
    assert not room.refused
    await fence(api, others)
    assert [fault for client in others for fault in room.faults_of(client)] == []
    assert await unread_seqs(api, slow.uid, room.id) == list(range(1, 49))
    # The server closed the connection. A new one works normally.
    again = await clients.connect(slow.uid)
    await room.send(sender)
    await fence(api, [again])
    assert [each.message_seq for each in again.of(room.id)] == [49]
    slow.abort()
    await room.check([sender, *others])


@pytest.mark.parametrize("channel_type", [CUSTOMER_SERVICE, VISITORS, AGENT])
async def test_implicit_members_always_receive_and_explicit_ones_after_their_add(
    api: Api, clients: Clients, channel_type: int
) -> None:
    visitor, agent, back_end = await clients.connect_all([unique("v"), unique("agent"), unique("b")])
    listed = {CUSTOMER_SERVICE: f"{visitor.uid}|shop", VISITORS: visitor.uid, AGENT: agent.uid}[channel_type]
    if channel_type == AGENT:
        # Both users are implicit members and see the channel under the other's uid. No member can be added.
        for sender, named in ((visitor, agent.uid), (agent, f"{visitor.uid}@{agent.uid}")):
            assert (await sender.send(named, b"hello", kind=AGENT)).reason_code == SUCCESS
        await fence(api, [visitor, agent])
        assert [each.payload for each in agent.received] == [b"hello"]
        assert [each.payload for each in visitor.received] == [b"hello"]
        return
    await api.create(listed, [back_end.uid], kind=channel_type)
    await api.send(back_end.uid, listed, b"first", kind=channel_type)
    await api.send(back_end.uid, listed, b"first command", kind=channel_type, sync_once=True)
    await api.add(listed, [agent.uid], kind=channel_type)
    await api.send(back_end.uid, listed, b"second", kind=channel_type)
    await api.send(back_end.uid, listed, b"second command", kind=channel_type, sync_once=True)
    await fence(api, [visitor, agent, back_end])

    def got(client: Client) -> list[bytes]:
        return [each.payload for each in client.received]

    assert got(visitor) == [b"first", b"first command", b"second", b"second command"]
    assert got(agent) == [b"second", b"second command"]


async def test_named_recipients_get_each_message_once_and_find_it_later(api: Api, clients: Clients) -> None:
    here, also_here = await clients.connect_all([unique("u"), unique("u")])
    offline = unique("offline")
    uids = [here.uid, also_here.uid, offline]

    async def send_to(payload: bytes, *, no_persist: bool) -> None:
        await api.post(
            "/message/send",
            {
                "header": {"sync_once": 1, "no_persist": int(no_persist)},
                "from_uid": unique("caller"),
                "subscribers": uids,
                "payload": base64.b64encode(payload).decode(),
            },
        )

    payloads = [b"stored %d" % number for number in range(10)]
    passing = [b"passing %d" % number for number in range(10)]
    await asyncio.gather(
        *(send_to(payload, no_persist=False) for payload in payloads),
        *(send_to(payload, no_persist=True) for payload in passing),
    )
    await fence(api, [here, also_here])
    for client in (here, also_here):
        assert sorted(each.payload for each in client.received) == sorted([*payloads, *passing])
    assert sorted(payload_of(each) for each in await api.commands(offline)) == sorted(payloads)


async def test_no_uid_can_log_in_without_its_token(
    own_server: Callable[..., ServerProcess], own_clients: Clients
) -> None:
    server = own_server(tokenAuthOn=True)
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        await api.post("/user/token", {"uid": "alice", "token": "t", "device_flag": 0, "device_level": 1})
    for uid, device in [("guest___vstr", ""), ("alice", "____device"), ("____system", ""), ("bob", "")]:
        with pytest.raises(LoginRefused) as refused:
            await own_clients.connect(uid, to=server, token="t" if not device else "another", device_id=device)
        assert refused.value.reason == 2, uid
    await own_clients.connect("alice", to=server, token="t")
