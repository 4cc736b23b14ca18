"""A node of a busy cluster is replaced with the help of `wukong cluster copy-data`."""

import asyncio
import shutil
import signal
from contextlib import closing
from pathlib import Path

import pytest

from tests.scenarios.backups import wukong
from tests.scenarios.conftest import open_clients
from tests.scenarios.recovery.data_copies import (
    Nodes,
    build_index,
    end_abandoned_copy,
    paused_copy,
    search,
    text_payload,
    until_released,
)
from tests.scenarios.room import Room
from tests.support.cluster import ClusterProcesses, NodeProcess, running_cluster
from tests.support.file_search import find_in_files
from tests.support.http import Api, open_api, payload_of
from tests.support.waiting import TIMEOUT_S

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400)]

WORDS = {"before": "w0b7e1d5a93c48f2", "during": "w6fa2c80e41d97b3", "kept": "w91c3e7b5d2086af"}
"""By the uid of their sender, which says when they are erased."""
RETENTION_S = 12
SETTINGS = {"slotCount": 2, "logArchiveRetention": f"{RETENTION_S}s"}


async def survive_kills(node: NodeProcess, peer: NodeProcess, cluster: ClusterProcesses) -> None:
    """Kill the peer during one copy, and the command during another."""
    async with paused_copy(node, peer) as command:
        peer.kill()
        await asyncio.to_thread(peer.start)
        command.send_signal(signal.SIGCONT)
        assert await asyncio.to_thread(command.wait, TIMEOUT_S)
    assert not any(node.data_dir.iterdir())
    await until_released(peer)
    await asyncio.to_thread(cluster.wait_leaders)
    async with paused_copy(node, peer):
        pass
    await end_abandoned_copy(peer)


async def copy_during_erasures(node: NodeProcess, peer: NodeProcess, api: Api) -> None:
    await api.post("/erase", {"uid": "before"})
    async with paused_copy(node, peer) as command:
        await api.post("/erase", {"uid": "during"})
        command.send_signal(signal.SIGCONT)
        assert await asyncio.to_thread(command.wait, TIMEOUT_S) == 0
    assert (WORDS["during"], "search/meta.json") in find_in_files(node.data_dir, WORDS.values())


async def until_purged(node: NodeProcess) -> None:
    async with asyncio.timeout(RETENTION_S + TIMEOUT_S):
        while await asyncio.to_thread(find_in_files, node.data_dir, [WORDS["before"], WORDS["during"]]):
            await asyncio.sleep(1)
    assert await search(node, WORDS["kept"])


@pytest.mark.parametrize("new_id", [4, 3], ids=["new id", "old id"])
async def test_a_node_is_replaced_under_traffic_despite_kills(tmp_path: Path, new_id: int) -> None:
    with_worker = {2: {"wukong": {"workers": 1}}}
    with (
        running_cluster(tmp_path, 3, {"wukong": SETTINGS}, own_settings=with_worker, proxied=False) as cluster,
        closing(Nodes(tmp_path)) as nodes,
    ):
        peer, gateway, old = cluster
        old_disk = old.disk()
        node = nodes.make(new_id, peer, gateway, wukong=SETTINGS)
        async with open_api(gateway.http_url, fence_slots=2) as api, open_clients(gateway) as clients:
            await api.create("words", WORDS)
            for uid, word in WORDS.items():
                await api.send(uid, "words", text_payload(word))
            await build_index(peer)
            room = Room(api)
            await room.create(["ann", "ben"])
            ann, ben = await clients.connect_all(["ann", "ben"])
            async with room.busy(ann, per_second=20):
                await survive_kills(node, peer, cluster)
                old.kill()
                await asyncio.to_thread(cluster.wait_leaders)
                await copy_during_erasures(node, peer, api)
                if new_id == old.node_id:
                    shutil.rmtree(old.data_dir)
                    node.data_dir.rename(old.data_dir)
                    node = old
                await asyncio.to_thread(node.start)
                if new_id != old.node_id:
                    address = f"127.0.0.1:{node.cluster_port}"
                    await wukong("cluster", "replace", 3, 4, address, "--yes", "--api", peer.http_url)
                await asyncio.to_thread(cluster.wait_taken_in, node, old_disk)
            await room.check([ann, ben])

        for each in (peer, gateway, node):
            await until_purged(each)
        # From here on, the majority needs the new node.
        peer.kill()
        cluster.nodes = {each.node_id: each for each in (peer, gateway, node)}
        await asyncio.to_thread(cluster.wait_leaders)
        async with open_api(node.http_url) as api:
            await api.send("ann", room.id, b"last")
            stored = {each["message_seq"]: payload_of(each) for each in await api.history("ben", room.id)}
        received = {each.message_seq: each.payload for each in ben.of(room.id)}
        assert len(received) > 20 and stored == received | {len(stored): b"last"}
        assert cluster.complaints() == []
