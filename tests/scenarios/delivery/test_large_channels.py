"""Large channels: the same rules apply below and above every size threshold."""

import asyncio

import pytest

from tests.scenarios.conftest import Clients, Deployment
from tests.scenarios.judge import now
from tests.scenarios.room import Room, unread_seqs
from tests.support.http import Api
from tests.support.wire import SUCCESS, unique

# The delivery time allowed in a large channel, on a machine with other load.
DELIVERY_LIMIT_S = 10.0
CONNECTED = 20


@pytest.mark.parametrize("size", [1_000, 10_000])
async def test_a_member_added_to_a_large_channel_and_all_others_get_the_next_message(
    api: Api, clients: Clients, room: Room, deployment: Deployment, size: int
) -> None:
    size = deployment.scaled(size)
    uids = [unique("u") for _ in range(size)]
    sender, added = await clients.connect_all([unique("a"), unique("added")])
    watching = await clients.connect_all(uids[:: size // CONNECTED])
    await room.create([sender.uid, *uids])
    await room.send(sender)
    await room.add(added.uid)
    sent = now()
    await room.send(sender)
    await added.until_received(1)
    assert added.received[0].at - sent < DELIVERY_LIMIT_S
    for uid in uids[7 :: size // 20]:
        assert room.chat.judge(uid, await unread_seqs(api, uid, room.id)) == []
    await room.check([sender, added, *watching], members=[sender.uid, added.uid, *uids])


async def test_thousands_of_members_are_added_in_one_request_or_in_batches(
    api: Api, clients: Clients, deployment: Deployment
) -> None:
    uids = [unique("u") for _ in range(deployment.scaled(10_000))]
    sender = await clients.connect(unique("a"))
    watching = await clients.connect_all(uids[:: len(uids) // CONNECTED])
    at_once, in_pages = Room(api), Room(api)
    for room in (at_once, in_pages):
        await room.create([sender.uid])
        await room.send(sender)
    async with at_once.busy(sender, per_second=200):
        await at_once.add(*uids)
    for start in range(0, len(uids), 500):
        await in_pages.add(*uids[start : start + 500])
        await in_pages.send(sender)
    for room in (at_once, in_pages):
        await room.send(sender)
        await room.check([sender, *watching], members=[sender.uid, *uids])
        for uid in uids[3::500]:
            assert room.chat.judge(uid, await unread_seqs(api, uid, room.id)) == []
    # Remove half of the members in one request that is larger than one command.
    stay = uids[: len(uids) // 2]
    await at_once.remove(*uids[len(stay) :])
    await in_pages.reset(sender.uid, *stay)
    for room in (at_once, in_pages):
        await room.send(sender)
        await room.check([sender, *watching], members=[sender.uid, *stay])


async def test_one_of_several_concurrent_large_resets_wins_as_a_whole(api: Api, clients: Clients) -> None:
    sender = await clients.connect(unique("a"))
    room = Room(api)
    await room.create([sender.uid])
    lists = [[sender.uid, *(unique(f"list{number}") for number in range(2_500))] for _ in range(6)]
    # Each long list takes several commands. One short list and single members are sent concurrently.
    lists.append([sender.uid, *(unique("short") for _ in range(10))])
    singles = [unique("single") for _ in range(5)]
    await asyncio.gather(*(room.reset(*uids) for uids in lists), *(room.add(uid) for uid in singles))
    listed = set(await api.members(room.id)) - set(singles)
    assert listed in [set(uids) for uids in lists]
    watching = await clients.connect_all([*(uids[-1] for uids in lists), *singles])
    await room.audit([sender, *watching])
    await room.reset(*lists[0])
    await room.audit([sender, *watching], members=lists[0])


async def test_five_hundred_members_are_no_threshold_and_large_is_only_a_flag(
    api: Api, clients: Clients, room: Room
) -> None:
    uids = [unique("u") for _ in range(520)]
    sender = await clients.connect(unique("a"))
    watching = await clients.connect_all([uids[0], *uids[480::4]])
    await room.create([sender.uid, *uids[:480]])
    await room.send(sender)
    for start in range(480, 520, 5):
        await room.add(*uids[start : start + 5])
        assert (await room.send(sender)).reason_code == SUCCESS
    await api.post("/channel/info", {"channel_id": room.id, "channel_type": 2, "large": 1})
    for start in range(480, 520, 5):
        await room.remove(*uids[start : start + 5])
        await room.send(sender)
    await room.add(uids[-1])
    await room.send(sender)
    await room.check([sender, *watching], members=[sender.uid, *uids[:480], uids[-1]])


async def test_a_member_who_stays_through_a_long_reset_misses_no_message(clients: Clients, room: Room) -> None:
    old, new = [unique("old") for _ in range(1_500)], [unique("new") for _ in range(1_500)]
    stay = old[::2]
    sender = await clients.connect(unique("a"))
    watching = await clients.connect_all([*old[:20], *new[:20], unique("added")])
    await room.create([sender.uid, *old])
    async with room.busy(sender, per_second=200):
        replacing = asyncio.create_task(room.reset(sender.uid, *stay, *new))
        # A concurrent change persists unless the reset is ordered after it.
        while not replacing.done():
            await room.add(watching[-1].uid)
            await room.remove(watching[0].uid)
        await replacing
        await room.send(sender)
        await room.reset(sender.uid, *stay[:600])
        await room.send(sender)
    assert not room.refused
    await room.check([sender, *watching], members=[sender.uid, *stay[:600]])
