"""Placement of the add request, sender, receiver and channel leader on any node."""

import asyncio
from itertools import product

import aiohttp
import pytest

from tests.scenarios.conftest import Clients
from tests.scenarios.room import Room, lead, room_in_slot
from tests.support.cluster import ClusterProcesses
from tests.support.http import Api, open_api
from tests.support.wire import SUCCESS, Client, Kind, fence, unique

LANES = 8


@pytest.mark.parametrize("leader", [1, 2, 3])
async def test_the_receiver_gets_the_message_for_every_placement_of_adder_sender_and_receiver(
    cluster: ClusterProcesses, own_clients: Clients, leader: int
) -> None:
    slot = leader - 1
    await lead(cluster, slot, leader)
    kinds = list(Kind)
    senders = {
        node: await own_clients.connect(unique("a"), kinds[node - 1], to=cluster[node]) for node in cluster.nodes
    }
    receivers = {node: await own_clients.connect(unique("u"), kinds[-node], to=cluster[node]) for node in (1, 2, 3)}
    async with aiohttp.ClientSession() as http:
        apis = {node.node_id: Api(node.http_url, http, fence_slots=cluster.slot_count) for node in cluster}
        rooms: list[tuple[Room, Client]] = []
        lanes = asyncio.Semaphore(LANES)

        async def play(adder: int, sender: int, receiver: int) -> None:
            async with lanes:
                room = room_in_slot(cluster, apis[adder], slot)
                await room.create([senders[sender].uid])
                await room.add(receivers[receiver].uid)
                assert (await room.send(senders[sender])).reason_code == SUCCESS
                rooms.append((room, receivers[receiver]))

        # Each placement runs several times, because races can end differently.
        placements = [*product(cluster.nodes, repeat=3)] * 2
        await asyncio.gather(*(play(*placement) for placement in placements))
        await fence(apis[1], receivers.values())
        assert len(rooms) == 27 * 2
        faults = [fault for room, receiver in rooms for fault in room.faults_of(receiver)]
        assert not faults, f"{len(faults)} faults: {faults[:5]}"
        assert sum(len(receiver.received) for receiver in receivers.values()) == len(rooms)


async def test_a_leader_transfer_during_sends_and_adds_loses_no_message(
    cluster: ClusterProcesses, own_clients: Clients
) -> None:
    uids = [unique("u") for _ in range(36)]
    senders = [await own_clients.connect(unique("a"), to=node) for node in cluster]
    watching = [await own_clients.connect(uid, to=cluster[number % 3 + 1]) for number, uid in enumerate(uids)]
    async with open_api(*(node.http_url for node in cluster), fence_slots=cluster.slot_count) as api:
        room = Room(api)
        slot = cluster.slot(room.id)
        await room.create([sender.uid for sender in senders])

        async def add(some: list[str]) -> None:
            for uid in some:
                await room.add(uid)

        async with room.busy(*senders, per_second=50):
            for move in range(6):
                await asyncio.gather(lead(cluster, slot, move % 3 + 1), add(uids[move::6]))
        assert not room.refused
        await room.send(senders[0])
        await room.check([*senders, *watching], members=[*(sender.uid for sender in senders), *uids])
