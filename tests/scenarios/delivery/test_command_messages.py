"""Commands reach the users who are members at the command's position."""

import asyncio

import pytest

from tests.scenarios.conftest import Clients
from tests.scenarios.room import Room, commands_of
from tests.support.http import Api, payload_of
from tests.support.traffic import ticks
from tests.support.wire import Client, fence, unique


def payloads(client: Client, room: Room) -> list[bytes]:
    return [each.payload for each in client.of(room.id, commands=True)]


async def test_a_member_added_after_an_unstored_command_gets_the_next(api: Api, clients: Clients) -> None:
    a, b, late = await clients.connect_all([unique("a"), unique("b"), unique("u")])

    async def play(room: Room) -> None:
        await room.create([a.uid, b.uid])
        await api.send(a.uid, room.id, b"first", sync_once=True, no_persist=True)
        await room.add(late.uid)
        await api.send(a.uid, room.id, b"second", sync_once=True, no_persist=True)

    rooms = [Room(api) for _ in range(20)]
    for start in range(0, len(rooms), 10):
        await asyncio.gather(*(play(room) for room in rooms[start : start + 10]))
    await fence(api, [a, b, late])
    for room in rooms:
        assert payloads(b, room) == payloads(a, room) == [b"first", b"second"]
        assert payloads(late, room) == [b"second"]
    assert await api.commands(late.uid) == []


async def test_a_stored_command_reaches_the_users_who_were_members_when_it_was_sent(
    api: Api, clients: Clients, room: Room
) -> None:
    a, b, late = await clients.connect_all([unique("a"), unique("b"), unique("u")])
    offline, offline_late = unique("offline"), unique("offline-late")
    await room.create([a.uid, b.uid, offline])
    # Also into a channel that has no messages yet.
    assert await room.command(a.uid, b"first") == 1
    await room.add(late.uid, offline_late)
    assert await room.command(a.uid, b"second") == 2
    for uid in (b.uid, offline):
        assert await commands_of(api, uid, room.id) == {1: b"first", 2: b"second"}
    for uid in (late.uid, offline_late):
        assert await commands_of(api, uid, room.id) == {2: b"second"}
    assert payload_of((await api.commands(offline))[0]) == b"first"
    await api.acknowledge_commands(offline, 2)
    assert await api.commands(offline) == []
    await room.check([a, b, late], members=[a.uid, b.uid, late.uid, offline, offline_late])


async def test_members_added_while_commands_flow_get_all_later_ones(api: Api, clients: Clients, room: Room) -> None:
    uids = [unique("u") for _ in range(60)]
    first = await clients.connect(unique("a"))
    watching = await clients.connect_all(uids[::3])
    await room.create([first.uid])
    stop = asyncio.Event()

    async def keep_commanding() -> None:
        async for _ in ticks(stop, per_second=200, fast=100):
            await room.command(first.uid)

    commanding = asyncio.create_task(keep_commanding())
    for uid in uids:
        await room.add(uid)
    stop.set()
    await commanding
    for uid in uids[1::3]:
        found = await commands_of(api, uid, room.id)
        assert room.commands.judge(uid, found) == []
    await room.check([first, *watching], members=[first.uid, *uids])


@pytest.mark.parametrize("by", ["channel", "subscriber_add"])
async def test_after_a_reset_commands_and_messages_go_to_the_new_list_only(
    api: Api, clients: Clients, room: Room, by: str
) -> None:
    stays, goes, comes = await clients.connect_all([unique("stays"), unique("goes"), unique("comes")])
    offline_goes, offline_comes = unique("offline-goes"), unique("offline-comes")
    await room.create([stays.uid, goes.uid, offline_goes])
    await room.command(stays.uid, b"before")
    await room.send(stays, b"message before")
    new = [stays.uid, comes.uid, offline_comes]
    if by == "channel":
        await room.create(new, reset=True)
    else:
        await room.reset(*new)
    await room.command(stays.uid, b"after")
    await room.send(stays, b"message after")
    await room.check([stays, goes, comes], members=new)
    assert payloads(goes, room) == [b"before"]
    assert payloads(comes, room) == [b"after"]
    # Former members can still fetch the commands from their membership, but no later ones.
    assert await commands_of(api, offline_goes, room.id) == {1: b"before"}
    assert await commands_of(api, offline_comes, room.id) == {2: b"after"}


async def test_all_250_offline_members_can_fetch_the_command_later(api: Api, clients: Clients, room: Room) -> None:
    sender = unique("a")
    uids = [unique("u") for _ in range(250)]
    await room.create([sender, *uids])
    await room.command(sender, b"for all")
    await clients.connect_all(uids[::5])

    async def pull(uid: str) -> None:
        assert await commands_of(api, uid, room.id) == {1: b"for all"}
        await api.acknowledge_commands(uid, 1)
        assert await api.commands(uid) == []

    await asyncio.gather(*(pull(uid) for uid in uids))
