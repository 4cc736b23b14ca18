"""Single failures at critical moments on three real nodes."""

import asyncio
import contextlib
import random
import shutil
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest

from tests.scenarios.conftest import Clients, open_clients
from tests.scenarios.room import Room, lead, room_in_slot, unread_seqs
from tests.support.cluster import ClusterProcesses, NodeProcess, merged, running_cluster
from tests.support.http import NO_ANSWER, Api, ApiError, open_api
from tests.support.waiting import until
from tests.support.wire import PERSON, SUCCESS, Client, Unanswered, fence, unique
from wukong.limits import MIB
from wukong.node.archive.files import ReadOnlyArchiveFiles
from wukong.store.datadir import read_info
from wukong.store.generations import Generations
from wukong.store.overlay import prefix_end
from wukong.store.rocks import RocksStore

SETTINGS: dict[str, Any] = {
    "cluster": {"reqTimeout": "3s"},
    "wukong": {"membersPerCommand": 100, "logTrimBytes": "2MiB", "logRetainedBytes": "1MiB"},
}
# A smaller limit for what the slots keep in the log for nodes that have just left.
BEFORE = """
from msgspec.structs import replace
from wukong.raft.config import RaftConfig
real = RaftConfig.of
RaftConfig.of = lambda config, slot_count: replace(real(config, slot_count), pinned_bytes=slot_count * (2 << 20))
"""
# Upper limit that reveals a hang. Benchmarks measure the speed.
WITHIN_S = 60.0
# A slot keeps up to 5 MiB of log for a minute after a node has caught up, as in the previous test. The last trim
# can come 2 MiB before the end, and stops at the entries that aren't applied yet.
LARGE_BYTES, LARGE_COUNT = 500_000, 24


@pytest.fixture(scope="module", params=[1, 16], ids=["1 slot", "16 slots"])
def running(
    request: pytest.FixtureRequest, starts_cluster: None, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[ClusterProcesses]:
    settings = merged(SETTINGS, {"wukong": {"slotCount": request.param}})
    with running_cluster(tmp_path_factory.mktemp("cluster"), settings=settings, before=BEFORE) as cluster:
        yield cluster
        assert cluster.complaints() == []


@pytest.fixture
async def cluster(running: ClusterProcesses) -> AsyncIterator[ClusterProcesses]:
    """The cluster, complete and healthy at the start of every test."""
    yield running
    running.links.heal()
    for node in running:
        node.resume()
        if not node.is_running:
            node.launch()
    await asyncio.to_thread(running.wait_healthy)
    await asyncio.to_thread(running.wait_leaders)


@pytest.fixture
async def clients() -> AsyncIterator[Clients]:
    async with open_clients() as opened:
        yield opened


@contextlib.asynccontextmanager
async def api_of(cluster: ClusterProcesses, *nodes: NodeProcess) -> AsyncIterator[Api]:
    """API client for these nodes in turn, by default for all."""
    urls = [node.http_url for node in nodes or cluster]
    async with open_api(*urls, fence_slots=cluster.slot_count) as api:
        yield api


async def again(cluster: ClusterProcesses, *nodes: NodeProcess) -> None:
    """Restart killed nodes, and wait until all are healthy."""
    for node in nodes:
        node.launch()
    await asyncio.to_thread(cluster.wait_healthy)
    await asyncio.to_thread(cluster.wait_leaders)


@pytest.mark.parametrize(
    "killed", ["the node that answered", pytest.param("the leader", marks=pytest.mark.smoke), "all nodes"]
)
async def test_a_member_added_right_before_a_kill_gets_the_next_message(
    cluster: ClusterProcesses, clients: Clients, killed: str
) -> None:
    answering, leading, other = cluster
    async with api_of(cluster, answering) as api, api_of(cluster, other) as elsewhere:
        room = room_in_slot(cluster, api, 0)
        await lead(cluster, 0, leading.node_id)
        await room.create(["a"])
        receiver = await clients.connect(unique("u"), to=other)
        await room.add(receiver.uid)
        gone = {"the node that answered": [answering], "the leader": [leading]}.get(killed, list(cluster))
        receiver.leaving = other in gone
        for node in gone:
            await asyncio.to_thread(node.kill)
        if other in gone:
            await again(cluster, *gone)
            receiver = await clients.connect(receiver.uid, to=other)
        payload = unique("after").encode()
        await until_it_works(lambda: elsewhere.send("a", room.id, payload, client_msg_no="after-the-kill"))
        await receiver.until_received(1, WITHIN_S)
        assert [each.payload for each in receiver.received] == [payload]
        if other not in gone:
            await again(cluster, *gone)
        for node in cluster:
            async with api_of(cluster, node) as node_api:
                assert set(await node_api.members(room.id)) == {"a", receiver.uid}


async def test_a_kill_right_after_the_sendack_loses_no_message(cluster: ClusterProcesses, clients: Clients) -> None:
    for turn in range(2):
        killed, *left = random.sample(list(cluster), 3)
        async with api_of(cluster, left[0]) as api:
            room = room_in_slot(cluster, api, turn % cluster.slot_count)
            await lead(cluster, turn % cluster.slot_count, killed.node_id)
            sender = await clients.connect(unique("a"), to=killed)
            receivers = [await clients.connect(unique("u"), to=node) for node in left]
            offline = unique("offline")
            await room.create([sender.uid, offline, *(each.uid for each in receivers)])
            sender.leaving = True
            ack = await room.send(sender)
            killed.kill()
            assert ack.reason_code == SUCCESS
            for receiver in receivers:
                await receiver.until_received(1, WITHIN_S)
            await again(cluster, killed)
            assert await unread_seqs(api, offline, room.id) == [1]
            await fence(api, receivers)
            assert [room.faults_of(each) for each in receivers] == [[], []]
            for receiver in receivers:
                await receiver.close()


@pytest.mark.parametrize("how", ["isolated", "paused"])
async def test_no_client_stays_connected_without_receiving(
    cluster: ClusterProcesses, clients: Clients, how: str
) -> None:
    away, *left = random.sample(list(cluster), 3)
    async with api_of(cluster, *left) as api, api_of(cluster) as everywhere:
        room = Room(api)
        sender = await clients.connect(unique("a"), to=left[0])
        here = [await clients.connect(unique("here"), to=node) for node in left]
        there = [await clients.connect(unique("there"), to=away) for _ in range(6)]
        await room.create([sender.uid, *(client.uid for client in (*here, *there))])
        assert (await room.send(sender)).reason_code == SUCCESS
        for client in there:
            client.leaving = True  # closing it is correct
        if how == "isolated":
            cluster.links.block(cluster.links.around(away.node_id))
        else:
            away.pause()
        # Clients of the other nodes continue to write.
        await until_it_works(lambda: api.members(room.id))
        async with room.busy(sender, per_second=20):
            if how == "isolated":
                # The node notices, reports it and disconnects its clients.
                async with asyncio.timeout(WITHIN_S):
                    for client in there:
                        await client.closed.wait()
                assert "no leader with a majority" in await asyncio.to_thread(away.why_unhealthy)
            else:
                await asyncio.sleep(6)
        cluster.links.heal()
        away.resume()
        await asyncio.to_thread(cluster.wait_healthy)
        await room.send(sender)
        open_still = [client for client in there if client.is_open]
        print(f"{how}: {len(open_still)} of {len(there)} clients still connected")
        try:
            await fence(everywhere, open_still)
        except Unanswered:
            # Closed a moment later is correct as well.
            open_still = [client for client in open_still if client.is_open]
            await fence(everywhere, open_still)
        await fence(everywhere, here)
        faults = [fault for client in (*here, *open_still) for fault in room.faults_of(client)]
        assert not faults, f"{len(faults)} faults: {faults[:5]}"
        # Clients are accepted again, and get new messages.
        async with asyncio.timeout(WITHIN_S):
            while True:
                with contextlib.suppress(ConnectionError):
                    back = await clients.connect(there[0].uid, to=away)
                    break
                await asyncio.sleep(0.05)
        await room.send(sender)
        await back.until_received(1, WITHIN_S)
        # All nodes know that its sessions have ended.
        connected = sum(client.is_open for client in (*there, back))
        async with asyncio.timeout(WITHIN_S):
            while len(await api.online([client.uid for client in there])) != connected:
                await asyncio.sleep(0.1)


async def test_a_kill_during_a_reset_leaves_the_same_list_on_all_nodes(cluster: ClusterProcesses) -> None:
    rng = random.Random(random.random())
    common = [unique("both") for _ in range(100)]
    lists = [[*common, *(unique(side) for _ in range(700))] for side in ("old", "new")]
    current, outcomes = 0, []
    async with api_of(cluster) as api:
        room_id = unique("room")
        await api.create(room_id, lists[0])
    for _ in range(2):
        api_node, killed = rng.sample(list(cluster), 2)
        if rng.random() < 0.5:
            killed = cluster[await asyncio.to_thread(cluster.leader_of, room_id)]
        wanted = 1 - current
        async with api_of(cluster, api_node) as api:
            reset = asyncio.create_task(api.add(room_id, lists[wanted], reset=True))
            await asyncio.wait([reset], timeout=rng.uniform(0.0, 0.3))
            await asyncio.to_thread(killed.kill)
            with contextlib.suppress(*NO_ANSWER, ApiError):
                await reset
        answered = reset.exception() is None
        await again(cluster, killed)
        listed = []
        for node in cluster:
            async with api_of(cluster, node) as api:
                listed.append(set(await api.members(room_id)))
        assert listed[0] == listed[1] == listed[2]
        assert listed[0] in (set(lists[0]), set(lists[1])), (
            f"{len(listed[0])} members: neither the old nor the new list"
        )
        is_new = listed[0] == set(lists[wanted])
        assert is_new or not answered, "an acknowledged reset is lost"
        current = wanted if is_new else current
        outcomes.append("answered" if answered else "done" if is_new else "undone")
    print(outcomes)


async def test_a_long_replacement_continues_after_a_kill_and_loses_no_message(
    cluster: ClusterProcesses, clients: Clients
) -> None:
    api_node, leading, other = cluster
    async with api_of(cluster, api_node) as api:
        room = room_in_slot(cluster, api, 0)
        await lead(cluster, 0, leading.node_id)
        old, new = [unique("old") for _ in range(1_500)], [unique("new") for _ in range(1_500)]
        uids = (unique("a"), old[0], old[-1], new[-1], min(new))
        sender, *watching = [await clients.connect(uid, to=other) for uid in uids]
        await room.create([sender.uid, *old])
        async with room.busy(sender, per_second=50):
            replacing = asyncio.create_task(room.reset(sender.uid, *old[:700], *new))
            await watching[-1].until_received(1, WITHIN_S)  # the first have come
            await asyncio.to_thread(leading.kill)
            await replacing
            await room.send(sender)
        await again(cluster, leading)
        await room.check([sender, *watching], members=[sender.uid, *old[:700], *new])


async def test_a_follower_that_catches_up_in_one_batch_has_the_same_list(
    cluster: ClusterProcesses, clients: Clients
) -> None:
    first, second, late = cluster
    async with api_of(cluster, first, second) as api:
        room = room_in_slot(cluster, api, slot := 1 % cluster.slot_count)
        uids = [unique("u") for _ in range(60)]
        await room.create(uids[:20])
        await asyncio.to_thread(late.kill)
        await until_it_works(lambda: api.members(room.id))
        for start in range(0, 60, 10):
            await room.add(*uids[start : start + 20])
            await room.remove_all()
            await room.add(*uids[start : start + 10])
            await api.send("back-end", room.id, b"between")
            await room.reset(*uids[start : start + 5], uids[-1])
        await again(cluster, late)
        await lead(cluster, slot, late.node_id)
        sender = await clients.connect(unique("a"), to=first)
        watching = [await clients.connect(uid, to=late) for uid in (uids[0], uids[50], uids[-1])]
        await room.add(sender.uid)
        await room.send(sender)
        await room.check([sender, *watching], members=[*uids[50:55], uids[-1], sender.uid])


@pytest.mark.timeout(300)
@pytest.mark.parametrize("is_damaged", [False, True])
async def test_a_node_that_was_away_gets_archived_entries_or_else_a_snapshot(
    cluster: ClusterProcesses, clients: Clients, is_damaged: bool
) -> None:
    late, *left = random.sample(list(cluster), 3)
    async with api_of(cluster, *left) as api:
        room = room_in_slot(cluster, api, slot := 3 % cluster.slot_count)
        waiting = await clients.connect(unique("u"), to=left[0])
        await room.create(["a", waiting.uid])
        await asyncio.to_thread(late.kill)
        snapshots = generation(late, slot)
        await until_it_works(lambda: api.members(room.id))
        known_index = max(node.slots()[slot].applied for node in left)
        gate = asyncio.Semaphore(4)

        async def write(number: int) -> None:
            async with gate:
                payload = number.to_bytes(4, "big") * (LARGE_BYTES // 4)
                await until_it_works(lambda: api.send("a", room.id, payload, client_msg_no=f"large-{number}"))

        await asyncio.gather(*(write(number) for number in range(LARGE_COUNT)))
        added = unique("added")
        await room.add(added)
        # The nodes trim their logs in the background, after a flush of the store.
        await until(lambda: all(archived_index(node, slot) > known_index for node in left))
        for path in (path for node in left for path in node.data_dir.glob(f"archive/{slot:03d}-*") if is_damaged):
            path.write_bytes(path.read_bytes()[::-1])
        await again(cluster, late)
        async with api_of(cluster, late) as node_api:
            assert set(await node_api.members(room.id)) == {"a", waiting.uid, added}
            stored = await node_api.history(waiting.uid, room.id)
            assert [each["message_seq"] for each in stored] == list(range(1, LARGE_COUNT + 1))
        # It also uses the list as leader.
        await lead(cluster, slot, late.node_id)
        receiver = await clients.connect(added, to=late)
        await api.send("a", room.id, b"after the snapshot")
        await receiver.until_received(1, WITHIN_S)
        await waiting.until_received(LARGE_COUNT + 1, WITHIN_S)
        receiver.leaving = True
        await asyncio.to_thread(late.kill)
        assert (generation(late, slot) > snapshots) == is_damaged
        assert is_damaged or f"slot {slot}: got " in late.log_path.read_text(), "the log in memory was long enough"
        await again(cluster, late)


@pytest.mark.timeout(180)
async def test_a_node_with_a_lost_disk_rejoins(cluster: ClusterProcesses, clients: Clients) -> None:
    lost, *left = random.sample(list(cluster), 3)
    async with api_of(cluster, *left) as api:
        room = Room(api)
        receiver = await clients.connect(unique("u"), to=left[0])
        await room.create(["a", receiver.uid])
        await api.send("a", room.id, b"before")
        disk = lost.disk()
        await asyncio.to_thread(lost.kill)
        await asyncio.to_thread(shutil.rmtree, lost.data_dir)
        lost.launch()
        # The others continue meanwhile.
        await until_it_works(lambda: api.send("a", room.id, b"meanwhile"))
        await again(cluster)
        await asyncio.to_thread(cluster.wait_taken_in, lost, disk)
        slot = cluster.slot(room.id)
        await lead(cluster, slot, lost.node_id)
        there = await clients.connect(unique("there"), to=lost)
        async with api_of(cluster, lost) as node_api:
            await node_api.add(room.id, [there.uid])
            await node_api.send("a", room.id, b"after")
        await there.until_received(1, WITHIN_S)
        await receiver.until_received(3, WITHIN_S)
        assert [each.payload for each in receiver.received] == [b"before", b"meanwhile", b"after"]


async def test_both_sides_keep_the_conversation_of_a_first_message_before_all_are_killed(
    cluster: ClusterProcesses, clients: Clients
) -> None:
    a, b = unique("a"), unique("b")
    sender = await clients.connect(a, to=cluster[2])
    ack = await sender.send(b, b"first", kind=PERSON)
    sender.leaving = True
    await asyncio.to_thread(cluster.kill)
    await again(cluster, *cluster)
    for node in cluster:
        async with api_of(cluster, node) as api:
            mine, theirs = (await api.conversations(a))[b], (await api.conversations(b))[a]
            assert (mine["unread"], theirs["unread"]) == (0, 1)
            assert mine["last_msg_seq"] == theirs["last_msg_seq"] == ack.message_seq == 1


async def test_a_node_without_a_majority_acknowledges_nothing(cluster: ClusterProcesses, clients: Clients) -> None:
    alone, *left = random.sample(list(cluster), 3)
    async with api_of(cluster, alone) as apart, api_of(cluster, *left) as api:
        room = room_in_slot(cluster, api, slot := 2 % cluster.slot_count)
        # Even a leader has to confirm its leadership first.
        await lead(cluster, slot, alone.node_id)
        await room.create(["a"])
        cluster.links.block(cluster.links.around(alone.node_id))
        uids = [unique("u") for _ in range(8)]
        outcomes = await asyncio.gather(
            *(room_add(apart, room.id, uid) for uid in uids), apart.members(room.id), return_exceptions=True
        )
        assert all(isinstance(each, BaseException) for each in outcomes), f"an answer without a majority: {outcomes}"
        receivers: list[Client] = [await clients.connect(uid, to=left[0]) for uid in uids]
        certain = await clients.connect(unique("certain"), to=left[1])
        await until_it_works(lambda: api.add(room.id, [certain.uid]))
        await api.send("a", room.id, b"of the majority")
        await certain.until_received(1, WITHIN_S)
        cluster.links.heal()
        await asyncio.to_thread(cluster.wait_healthy)
        await fence(api, [*receivers, certain])
        # The outcome of these adds is unknown, but all nodes agree on it.
        listed = []
        for node in cluster:
            async with api_of(cluster, node) as node_api:
                listed.append(set(await node_api.members(room.id)))
        assert listed[0] == listed[1] == listed[2]
        await api.send("a", room.id, b"of all")
        await fence(api, [*receivers, certain])
        for receiver in receivers:
            got = [each.payload for each in receiver.received]
            assert got in ([[], [b"of all"], [b"of the majority", b"of all"]])
            assert bool(got) is (receiver.uid in listed[0])
        assert [each.payload for each in certain.received] == [b"of the majority", b"of all"]


async def until_it_works(call: Callable[[], Awaitable[Any]]) -> None:
    """Repeat a call, as a client does while leaders change."""
    async with asyncio.timeout(WITHIN_S):
        while True:
            try:
                await call()
                return
            except (*NO_ANSWER, ApiError):
                await asyncio.sleep(0.05)


async def room_add(api: Api, room_id: str, uid: str) -> None:
    async with asyncio.timeout(WITHIN_S):
        await api.add(room_id, [uid])


async def test_a_planned_stop_disconnects_clients_and_ends_their_sessions(
    cluster: ClusterProcesses, clients: Clients
) -> None:
    stopped, *left = random.sample(list(cluster), 3)
    there = [await clients.connect(unique("u"), to=stopped) for _ in range(10)]
    for client in there:
        client.leaving = True
    uids = [client.uid for client in there]
    async with api_of(cluster, *left) as api:
        assert len(await api.online(uids)) == 10
        assert await asyncio.to_thread(stopped.stop) == 0
        for client in there:
            await asyncio.wait_for(client.closed.wait(), WITHIN_S)
            assert client.kicked is None
        began = time.monotonic()
        while listed := await api.online(uids):
            assert time.monotonic() - began < WITHIN_S, f"ghosts: {listed}"
            await asyncio.sleep(0.1)
        print(f"no ghost {time.monotonic() - began:.1f} s after the stop")


async def test_all_nodes_have_the_same_rows_in_the_end(running: ClusterProcesses, cluster: ClusterProcesses) -> None:
    """Compare all rows after the other tests, byte for byte. The last test here, because it stops the cluster."""
    async with aiohttp.ClientSession() as http:
        for node in cluster:
            # After a barrier in every slot.
            await Api(node.http_url, http).conversations("nobody")
    # No client is connected and nothing changes, so the applied state is final.
    await asyncio.to_thread(wait_for_equal_indexes, cluster)
    for node in cluster:
        node.pause()
    cluster.kill()
    rows = [slot_rows(node.data_dir / "store", cluster.slot_count) for node in cluster]
    assert len(rows[0]) > 20
    for other in rows[1:]:
        differing = {key for key in rows[0].keys() | other.keys() if rows[0].get(key) != other.get(key)}
        assert not differing, f"{len(differing)} rows differ: {sorted(differing)[:5]}"
    await again(cluster, *cluster)


def wait_for_equal_indexes(cluster: ClusterProcesses) -> None:
    deadline = time.monotonic() + WITHIN_S
    while time.monotonic() < deadline:
        nodes = cluster[1].ask("/cluster/status")["nodes"]
        if all(each["lag_entries"] == 0 for each in nodes):
            return
        time.sleep(0.1)
    raise AssertionError(f"a node still lags: {nodes}")


def generation(node: NodeProcess, slot: int) -> int:
    """Number of snapshots that a stopped node has installed for a slot."""
    store = RocksStore(str(node.data_dir / "store"), block_cache_bytes=MIB)
    try:
        return Generations(store).current(slot)
    finally:
        store.close()


def archived_index(node: NodeProcess, slot: int) -> int:
    """Index of the last entry of a slot that a node has saved to its log archive."""
    info = read_info(node.data_dir)
    files = ReadOnlyArchiveFiles(node.data_dir / "archive", info.slot_count, info.disk)
    files.load([sys.maxsize] * info.slot_count)
    return files.ranges[slot][1]


def slot_rows(path: Path, slot_count: int) -> dict[tuple[int, bytes], bytes]:
    """Rows of the current generation of every slot. Its number may differ between nodes."""
    store = RocksStore(str(path), block_cache_bytes=MIB)
    try:
        generations = Generations(store)
        prefixes = [(slot, generations.prefix(slot)) for slot in range(slot_count)]
        return {
            (slot, key[len(prefix) :]): value
            for slot, prefix in prefixes
            for key, value in store.scan(prefix, prefix_end(prefix))
        }
    finally:
        store.close()
