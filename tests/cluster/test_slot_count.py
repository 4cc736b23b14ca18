"""A new cluster has one slot unless a founder specifies more, and no other node needs to be told the number."""

import asyncio
import shutil
import signal
from contextlib import closing
from pathlib import Path

import pytest

from tests.scenarios.backups import wukong
from tests.scenarios.recovery.data_copies import Nodes, read_seqs, send, until_waiting
from tests.support.cluster import DEFAULT_SLOTS, ClusterProcesses
from tests.support.waiting import until

pytestmark = pytest.mark.cluster


async def test_a_cluster_without_the_setting_has_one_slot_and_no_problems(tmp_path: Path) -> None:
    with closing(ClusterProcesses(tmp_path, settings=DEFAULT_SLOTS, proxied=False)) as cluster:
        await asyncio.to_thread(cluster.start)
        await asyncio.to_thread(cluster.wait_healthy)
        assert [len(node.slots()) for node in cluster] == [1, 1, 1]
        await send(cluster[2], b"first")
        await asyncio.to_thread(cluster.restart_one_after_the_other)
        for node in cluster:
            assert await read_seqs(node) == [1]
            await until(lambda node=node: node.ask("/cluster/status")["troubles"] == [])
        assert cluster.complaints() == []


async def test_founders_wait_while_they_disagree_and_then_take_the_only_specified_number(tmp_path: Path) -> None:
    own = {2: {"wukong": {"slotCount": 2}}, 3: {"wukong": {"slotCount": 3}}}
    with closing(ClusterProcesses(tmp_path, settings=DEFAULT_SLOTS, own_settings=own, proxied=False)) as cluster:
        for node in cluster:
            node.launch()
        for node in cluster:
            await until_waiting(node, "their slot counts differ: 2 on node 2, 3 on node 3. Correct or remove")
        assert cluster[2].stop() == 0
        cluster[2].settings["wukong"] = {}
        await asyncio.to_thread(cluster.start)
        assert [len(node.slots()) for node in cluster] == [3, 3, 3]
        await send(cluster[1], b"first")

        # This is the node that would found a cluster.
        old_disk = cluster[1].disk()
        cluster[1].kill()
        shutil.rmtree(cluster[1].data_dir)
        await asyncio.to_thread(cluster[1].start)
        await asyncio.to_thread(cluster.wait_taken_in, cluster[1], old_disk)
        assert (len(cluster[1].slots()), await read_seqs(cluster[1])) == (3, [1])
        assert cluster.complaints() == []


async def test_a_node_with_a_seed_and_a_worker_joins_as_soon_as_it_specifies_no_other_number(tmp_path: Path) -> None:
    with closing(Nodes(tmp_path)) as nodes:
        peer = await nodes.start()
        node = nodes.make(2, wukong={"slotCount": 1, "workers": 1})
        node.settings["cluster"]["seed"] = f"1@127.0.0.1:{peer.cluster_port}"
        node.launch()
        assert await asyncio.to_thread(node.wait) == 1
        assert "the cluster of node 1 has 2 slots, but the configuration specifies 1" in node.log_tail()

        del node.settings["wukong"]["slotCount"]
        await asyncio.to_thread(node.start)
        await asyncio.to_thread(node.wait_workers)
        assert (len(node.slots()), await read_seqs(node)) == (2, [1])
        assert node.ask("/cluster/status")["settings_differ"] == []
        node.signal(signal.SIGHUP)
        await until(lambda: "configuration reloaded: no changes" in node.log_tail())
        checked = await wukong("config", "check", str(node.write_config()))
        assert "wukong.slotCount" not in checked["values"]

        assert node.stop() == 0
        await asyncio.to_thread(node.start)
        assert (len(node.slots()), await read_seqs(node)) == (2, [1])
        assert node.complaints() == peer.complaints() == []
