"""Offline members, and members who connect during traffic, can fetch every message."""

import asyncio
from collections.abc import Callable
from itertools import cycle, product
from typing import Any

import pytest

from tests.scenarios.conftest import Clients, Deployment
from tests.scenarios.judge import History, now
from tests.scenarios.room import Room, unread_seqs
from tests.support.http import Api, open_api, payload_of
from tests.support.server import ServerProcess
from tests.support.wire import PERSON, fence, unique


@pytest.mark.smoke
async def test_a_member_added_while_offline_finds_the_message_once_after_connecting(
    api: Api, clients: Clients, deployment: Deployment
) -> None:
    sender, nodes = await clients.connect(unique("a")), cycle(deployment.nodes)

    async def play(room: Room) -> None:
        uid = unique("u")
        await room.create([sender.uid])
        await room.send(sender)
        await room.add(uid)
        await room.send(sender)
        # A follower that applied the second message only after the login would push it too. A read waits for it.
        async with open_api((node := next(nodes)).http_url) as node_api:
            await node_api.members(room.id)
        late = await clients.connect(uid, to=node)
        assert await unread_seqs(api, uid, room.id) == [2]
        await room.send(sender)
        await fence(api, [late])
        assert [each.message_seq for each in late.received] == [3]

    for _ in range(2):
        await asyncio.gather(*(play(Room(api)) for _ in range(10)))


async def test_a_member_who_connects_while_messages_flow_gets_all_by_push_or_pull(
    api: Api, clients: Clients, room: Room
) -> None:
    sender = await clients.connect(unique("a"))
    await room.create([sender.uid])
    await room.send(sender)
    came: list[tuple[str, float, set[int]]] = []

    async def join_and_pull() -> None:
        uid = unique("u")
        await room.add(uid)
        client = await clients.connect(uid)
        # Connecting before pulling leaves no gap, and a message that arrives both ways has the same seq.
        pulled = await unread_seqs(api, uid, room.id)
        until = now()
        await fence(api, [client])
        came.append((uid, until, {*pulled, *(each.message_seq for each in client.of(room.id))}))
        await client.close()

    async with room.busy(sender, per_second=300):
        for _ in range(6):
            await asyncio.gather(*(join_and_pull() for _ in range(5)))
    for uid, until, seqs in came:
        meanwhile = History(room.chat.changes, [each for each in room.chat.messages if each.acked < until])
        assert meanwhile.messages
        assert meanwhile.judge(uid, seqs & {each.seq for each in meanwhile.messages}) == []


async def test_the_join_point_is_the_last_message_before_the_add(api: Api, clients: Clients, room: Room) -> None:
    sender = await clients.connect(unique("a"))
    uid = unique("u")
    await room.create([sender.uid])
    for _ in range(5):
        await room.send(sender)
    await room.add(uid)
    conversation = (await api.conversations(uid))[room.id]
    assert (conversation["unread"], conversation["readed_to_msg_seq"], conversation["last_msg_seq"]) == (0, 5, 5)
    for _ in range(3):
        await room.send(sender)
    conversation = (await api.conversations(uid))[room.id]
    assert (conversation["unread"], conversation["readed_to_msg_seq"], conversation["last_msg_seq"]) == (3, 5, 8)


async def test_in_a_channel_without_messages_the_first_ones_are_unread(api: Api, clients: Clients, room: Room) -> None:
    sender = await clients.connect(unique("a"))
    uid = unique("u")
    await room.create([sender.uid])
    await room.add(uid)
    assert await unread_seqs(api, uid, room.id) == []
    for _ in range(3):
        await room.send(sender)
    assert await unread_seqs(api, uid, room.id) == [1, 2, 3]


@pytest.mark.smoke
async def test_read_positions_and_confirmations_survive_a_kill(
    own_server: Callable[..., ServerProcess], own_clients: Clients
) -> None:
    server = own_server()
    await asyncio.to_thread(server.start)
    reader, lazy, denied, gone = users = [unique(name) for name in ("reader", "lazy", "denied", "gone")]
    sender = await own_clients.connect(unique("a"), to=server)
    async with open_api(server.http_url) as api:
        room = Room(api)
        await room.create([sender.uid, *users])
        for _ in range(3):
            await room.send(sender)
            await room.command(sender.uid)
            await sender.send(reader, b"hello", kind=PERSON)
        await api.post("/conversations/clearUnread", {"uid": reader, "channel_id": room.id, "channel_type": 2})
        await room.send(sender)
        await api.post("/conversations/delete", {"uid": lazy, "channel_id": room.id, "channel_type": 2})
        await room.send(sender)
        await api.change_list("blacklist_add", room.id, [denied])
        await room.remove(gone)
        before = await positions(api, users)
        # The commands are fetched before the kill and confirmed after it.
        assert len(await api.commands(reader)) == 3
    sender.leaving = True
    await asyncio.to_thread(server.kill)
    await asyncio.to_thread(server.start)
    async with open_api(server.http_url) as api:
        await api.acknowledge_commands(reader, 3)
        assert await api.commands(reader) == []
        assert len(await api.commands(lazy)) == 3
        assert await positions(api, users) == before
        assert [each[room.id]["unread"] for each in before[:2]] == [2, 1]
        assert [room.id in each for each in before] == [True, True, False, False]


async def positions(api: Api, uids: list[str]) -> list[dict[str, Any]]:
    return [await api.conversations(uid) for uid in uids]


async def test_commands_fetched_from_one_node_can_be_confirmed_on_any_other(deployment: Deployment) -> None:
    group = unique("group")
    urls = [node.http_url for node in deployment.nodes]
    uids = {pair: unique("u") for pair in product(urls, repeat=2)}
    async with open_api(*urls) as everywhere:
        await everywhere.create(group, uids.values())
        for number in range(3):
            await everywhere.send("back-end", group, b"%d" % number, sync_once=True)

    async def fetch_and_confirm(pair: tuple[str, str]) -> None:
        uid = uids[pair]
        async with open_api(pair[0]) as here, open_api(pair[1]) as there:
            assert [payload_of(each) for each in await here.commands(uid, limit=2)] == [b"0", b"1"]
            await there.acknowledge_commands(uid, 1)
            assert [payload_of(each) for each in await there.commands(uid)] == [b"2"]
            # A confirmation applies to the latest fetch, even if that was empty.
            await here.acknowledge_commands(uid, 1)
        for url in urls:
            async with open_api(url) as api:
                assert await api.commands(uid) == []

    await asyncio.gather(*(fetch_and_confirm(pair) for pair in uids))
