"""Members that leave, come back, or are replaced."""

import asyncio
import contextlib
import itertools
import random

from tests.scenarios.conftest import Clients, Deployment
from tests.scenarios.room import Room, commands_of
from tests.support.http import Api, open_api
from tests.support.wire import SUCCESS, fence, unique


async def test_a_reset_while_messages_flow_never_empties_the_channel(
    api: Api, clients: Clients, room: Room, deployment: Deployment
) -> None:
    sender = await clients.connect(unique("a"))
    both = await clients.connect_all([unique("both") for _ in range(5)])
    old = await clients.connect_all([unique("old") for _ in range(5)])
    new = await clients.connect_all([unique("new") for _ in range(5)])
    common = [sender.uid, *(client.uid for client in both)]
    lists = [[*common, *(client.uid for client in side)] for side in (old, new)]
    await room.create(lists[0])
    async with room.busy(sender, per_second=deployment.scaled(300)):
        for turn in range(deployment.scaled(40) // 2 * 2):
            listed, _ = await asyncio.gather(api.members(room.id), room.reset(*lists[(turn + 1) % 2]))
            assert set(listed) in (set(lists[0]), set(lists[1]))
    assert not room.refused, "the sender is in both lists"
    await room.check([sender, *both, *old, *new], members=lists[0])


async def test_a_member_who_is_removed_and_added_again_gets_later_messages(api: Api, clients: Clients) -> None:
    sender, member = await clients.connect_all([unique("a"), unique("u")])
    offline = unique("offline")

    async def play(room: Room) -> None:
        await room.create([sender.uid, member.uid, offline])
        await room.send(sender)
        await room.remove(member.uid, offline)
        await room.send(sender)
        await room.add(member.uid, offline)
        await room.send(sender)

    rooms = [Room(api) for _ in range(20)]
    for start in range(0, len(rooms), 10):
        await asyncio.gather(*(play(room) for room in rooms[start : start + 10]))
    await fence(api, [sender, member])
    for room in rooms:
        assert [each.message_seq for each in member.of(room.id)] == [1, 3]
        conversation = (await api.conversations(offline))[room.id]
        # The user was a member for the first and third message only.
        assert (conversation["unread"], conversation["readed_to_msg_seq"]) == (2, 0)
    await rooms[-1].check([sender, member], members=[sender.uid, member.uid, offline])


async def test_a_removal_notice_arrives_although_the_removal_follows_through_another_node(
    deployment: Deployment, api: Api, clients: Clients
) -> None:
    """The back end sends both requests a millisecond apart, without waiting for a response.

    A node that gets no CPU for that millisecond finds both requests at once, and can't know their order. So each pair
    of nodes gets a few attempts; tests/api/data/test_slots.py checks the order itself.
    """
    staff, member = unique("staff"), await clients.connect(unique("u"))

    async def is_notified(first: Api, second: Api) -> bool:
        await first.create(group := unique("group"), [staff, member.uid])
        await second.members(group)
        notifying = asyncio.create_task(first.send(staff, group, b"you were removed"))
        await asyncio.sleep(0.001)
        await second.remove(group, [member.uid])
        await notifying
        await fence(api, [member])
        return bool(member.of(group))

    async with contextlib.AsyncExitStack() as stack:
        apis = [await stack.enter_async_context(open_api(node.http_url)) for node in deployment.nodes]
        ways = itertools.cycle([*itertools.permutations(apis, 2)] or [(apis[0], apis[0])])
        for way in itertools.islice(ways, 12):
            assert await is_notified(*way) or await is_notified(*way) or await is_notified(*way)


async def test_after_rapid_and_parallel_adds_and_removes_the_last_confirmed_change_wins(
    api: Api, clients: Clients, room: Room
) -> None:
    rng = random.Random(random.random())
    sender = await clients.connect(unique("a"))
    watching = await clients.connect_all([unique("u") for _ in range(12)])
    uids = [client.uid for client in watching]
    await room.create([sender.uid])

    async def change_members(worker: int) -> None:
        for _ in range(15):
            # All workers change the first six uids. Each other uid belongs to a single worker.
            some = [*rng.sample(uids[:6], 2), uids[6 + worker]]
            await (room.add(*some) if rng.random() < 0.5 else room.remove(*some))

    async with room.busy(sender, per_second=300):
        await asyncio.gather(*(change_members(worker) for worker in range(6)))
        last_in = set(rng.sample(uids, 6))
        await room.add(*last_in)
        await room.remove(*(uid for uid in uids if uid not in last_in))
        await room.send(sender)
    await room.check([sender, *watching], members=[sender.uid, *last_in])


async def test_all_members_are_removed_and_some_are_added_again(clients: Clients, room: Room) -> None:
    sender, back, gone = await clients.connect_all([unique("a"), unique("back"), unique("gone")])
    await room.create([sender.uid, back.uid, gone.uid])
    await room.send(sender)
    await room.remove_all()
    assert (await room.send(sender)).reason_code == 3
    await room.add(sender.uid, back.uid)
    assert (await room.send(sender)).reason_code == SUCCESS
    await room.check([sender, back, gone], members=[sender.uid, back.uid])


async def test_a_removed_member_gets_no_message_command_or_conversation(api: Api, clients: Clients) -> None:
    sender, removed = await clients.connect_all([unique("a"), unique("u")])
    offline = unique("offline")

    async def play(room: Room) -> None:
        await room.create([sender.uid, removed.uid, offline])
        await room.send(sender)
        await room.command(sender.uid, b"before")
        await room.remove(removed.uid, offline)
        await room.send(sender)
        await room.command(sender.uid, b"after")

    rooms = [Room(api) for _ in range(10)]
    for start in range(0, len(rooms), 10):
        await asyncio.gather(*(play(room) for room in rooms[start : start + 10]))
    await fence(api, [sender, removed])
    for room in rooms:
        assert [each.message_seq for each in removed.received if each.channel_id == room.id] == [1, 1]
        assert await commands_of(api, offline, room.id) == {1: b"before"}
    assert await api.conversations(removed.uid) == {}
    assert await api.conversations(offline) == {}
    await rooms[-1].check([sender, removed], members=[sender.uid])
