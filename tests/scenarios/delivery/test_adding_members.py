"""Members added while a channel is in use.

The guarantee: if an add succeeds before a SEND, the new member gets the message. Other members are not affected.
"""

import asyncio
import random

import pytest

from tests.scenarios.conftest import Clients, Deployment
from tests.scenarios.room import Room, unread_seqs
from tests.support.http import Api
from tests.support.wire import SUCCESS, fence, unique

ROOMS = 200
LANES = 10


@pytest.mark.smoke
async def test_a_member_added_just_before_the_message_gets_it(
    api: Api, clients: Clients, deployment: Deployment
) -> None:
    count = deployment.scaled(ROOMS)
    sender, added = await clients.connect_all([unique("a"), unique("b")])

    async def lane(count: int) -> list[Room]:
        rooms = []
        for _ in range(count):
            room = Room(api)
            await room.create([sender.uid])
            await room.add(added.uid)
            assert (await room.send(sender)).reason_code == SUCCESS
            rooms.append(room)
        return rooms

    rooms = [room for some in await asyncio.gather(*(lane(count // LANES) for _ in range(LANES))) for room in some]
    await fence(api, [added])
    by_room: dict[str, dict[int, bytes]] = {}
    for message in added.received:
        by_room.setdefault(message.channel_id, {})[message.message_seq] = message.payload
    faults = [fault for room in rooms for fault in room.chat.judge(added.uid, by_room.get(room.id, {}))]
    assert not faults, f"{len(faults)} of {count}: {faults[:5]}"
    assert len(added.received) == count
    for room in rooms[:: count // 5]:
        await room.audit([sender, added], members=[sender.uid, added.uid])


async def test_members_added_one_by_one_get_all_later_messages(
    api: Api, clients: Clients, room: Room, deployment: Deployment
) -> None:
    uids = [unique("u") for _ in range(deployment.scaled(120))]
    old = [unique("old") for _ in range(5)]
    sender = await clients.connect(unique("a"))
    watching = await clients.connect_all([*old, *uids[::10]])
    await room.create([sender.uid, *old])
    async with room.busy(sender, per_second=deployment.scaled(200)):
        for uid in uids:
            await room.add(uid)
    await room.send(sender)
    assert not room.refused
    await room.check([*watching, sender], members=[sender.uid, *old, *uids])
    await check_unread(api, room, uids[5::10])


async def check_unread(api: Api, room: Room, uids: list[str]) -> None:
    """Check that offline members have exactly those messages unread that they would have received."""
    unread = await asyncio.gather(*(unread_seqs(api, uid, room.id) for uid in uids))
    faults = [fault for uid, seqs in zip(uids, unread, strict=True) for fault in room.chat.judge(uid, seqs)]
    assert not faults, f"{len(faults)} faults: {faults[:5]}"


async def test_parallel_adds_to_a_busy_channel_store_every_member_exactly_once(
    api: Api, clients: Clients, deployment: Deployment
) -> None:
    rng = random.Random(random.random())
    uids = [unique("u") for _ in range(40)]
    sender = await clients.connect(unique("a"))
    watching = await clients.connect_all(uids[::2])
    for _ in range(2):
        room = Room(api)
        await room.create([sender.uid, sender.uid, "", " "])
        async with room.busy(sender, per_second=deployment.scaled(500)):
            # Every uid is in several requests, and twice in some; blanks are dropped.
            requests = [[*rng.choices(uids, k=12), "", "  "] for _ in range(28)] + [uids[i::4] * 2 for i in range(4)]
            rng.shuffle(requests)
            await asyncio.gather(*(room.add(*request) for request in requests))
            await room.send(sender)
        await room.check([*watching, sender], members=[sender.uid, *uids])
        await check_unread(api, room, uids[1::2])


async def test_adding_all_members_again_does_not_affect_delivery(api: Api, clients: Clients, room: Room) -> None:
    uids = [unique("u") for _ in range(1_000)]
    sender = await clients.connect(unique("a"))
    watching = await clients.connect_all(uids[:30])
    reader, offline = uids[-1], uids[-2]
    await room.create([sender.uid, *uids])
    for _ in range(5):
        await room.send(sender)
    await api.post("/conversations/clearUnread", {"uid": reader, "channel_id": room.id, "channel_type": 2})
    async with room.busy(sender, per_second=300):
        for _ in range(10):
            await room.add(*uids)
    last = len(room.chat.messages)
    assert await unread_seqs(api, reader, room.id) == list(range(6, last + 1))
    assert await unread_seqs(api, offline, room.id) == list(range(1, last + 1))
    await room.check([*watching, sender], members=[sender.uid, *uids])


async def test_creating_adding_and_the_first_message_at_once_make_one_channel(api: Api, clients: Clients) -> None:
    sender, added = await clients.connect_all([unique("a"), unique("b")])
    rooms = [Room(api) for _ in range(40)]

    async def begin(room: Room) -> None:
        await asyncio.gather(room.create([sender.uid]), room.add(added.uid), room.send(sender))
        assert (await room.send(sender)).reason_code == SUCCESS

    for start in range(0, len(rooms), 10):
        await asyncio.gather(*(begin(room) for room in rooms[start : start + 10]))
    await fence(api, [sender, added])
    for room in rooms:
        # The first message is refused with reason 3 if it arrived before its sender was a member.
        assert {ack.reason_code for ack in room.refused} <= {3}
        assert room.faults_of(added) == []
        assert sorted(await api.members(room.id)) == sorted([sender.uid, added.uid])
    for room in rooms[::10]:
        await room.audit([sender, added], members=[sender.uid, added.uid])


async def test_a_new_member_can_send_at_once(clients: Clients, api: Api) -> None:
    speaker, listener = await clients.connect_all([unique("u"), unique("a")])

    async def join(room: Room) -> None:
        await room.create([listener.uid])
        assert (await room.send(speaker)).reason_code == 3
        await room.add(speaker.uid)
        assert (await room.send(speaker)).reason_code == SUCCESS

    rooms = [Room(api) for _ in range(40)]
    for start in range(0, len(rooms), 10):
        await asyncio.gather(*(join(room) for room in rooms[start : start + 10]))
    await fence(api, [listener])
    assert len(listener.received) == len(rooms)
    assert [fault for room in rooms for fault in room.faults_of(listener)] == []
