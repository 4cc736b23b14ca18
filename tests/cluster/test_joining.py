"""Which real nodes ask to join a cluster when they start, and how the others learn of them."""

import shutil
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.cluster import FORM_TIMEOUT_S, ClusterProcesses, NodeProcess, merged, running_cluster
from tests.support.forkserver import run_wukong
from wukong.store.datadir import DataDir, read_info

# The links come up before the node opens its data, and the others then have several rounds to act on its info.
SLOW_START = """
import asyncio, time
from wukong.cluster.network import Network
from wukong.raft.wal import Wal

join_cluster, open_log = Network.join_cluster, Wal.open

async def join_late(self):
    while len(self.peer_directory.node_infos) < 2:
        await asyncio.sleep(0.01)
    return await join_cluster(self)

Network.join_cluster = join_late
Wal.open = lambda *arguments, **options: time.sleep(1) or open_log(*arguments, **options)
"""


@pytest.fixture
def nodes(starts_cluster: None, tmp_path: Path) -> Iterator[ClusterProcesses]:
    """A cluster whose node 3 was removed while it was down."""
    with running_cluster(tmp_path, settings={"wukong": {"slotCount": 2}}, proxied=False) as running:
        running[3].kill()
        assert run_wukong("cluster", "remove", "3", "--yes", "--api", running[1].http_url)[0] == 0
        yield running


def test_a_removed_node_that_starts_slowly_stays_out_and_says_why(nodes: ClusterProcesses) -> None:
    removed = nodes[3]
    removed.before = SLOW_START
    removed.launch()
    deadline = time.monotonic() + FORM_TIMEOUT_S
    while "this node was removed" not in (reason := removed.why_unhealthy()):
        assert reason, "it serves clients"
        assert time.monotonic() < deadline, removed.log_tail()
        time.sleep(0.05)
    assert [each["id"] for each in nodes[1].ask("/cluster/status")["nodes"] if each["state"] != "unknown"] == [1, 2]


def test_a_new_node_that_stopped_after_it_had_found_its_cluster_joins_at_its_next_start(
    nodes: ClusterProcesses,
) -> None:
    node = nodes[3]
    old = read_info(node.data_dir)
    shutil.rmtree(node.data_dir)
    directory = DataDir(node.data_dir, node_id=3, slot_count=nodes.slot_count)
    directory.set_formation(old.formation)
    directory.close()
    node.start()
    nodes.wait_taken_in(node, f"{old.disk:x}")


def test_a_member_that_has_missed_a_join_catches_up_from_the_new_node(starts_cluster: None, tmp_path: Path) -> None:
    with running_cluster(tmp_path, settings={"wukong": {"slotCount": 2}}, proxied=False) as nodes:
        nodes[1].kill()
        new = nodes.nodes[4] = NodeProcess(tmp_path / "node-4", 4)
        own = {"nodeId": 4, "addr": f"tcp://127.0.0.1:{new.cluster_port}", "apiUrl": new.http_url}
        new.settings = merged(nodes[2].settings, {"cluster": own})
        new.start()
        nodes.wait_taken_in(new, old_disk="")
        # Only the leader of slot 0 can send the table that lists the new node.
        deadline = time.monotonic() + FORM_TIMEOUT_S
        while run_wukong("cluster", "transfer", "4", "--slot", "0", "--api", new.http_url)[0] != 0:
            assert time.monotonic() < deadline, new.log_tail()
        nodes[1].start()
        assert sorted(each["id"] for each in nodes[1].ask("/cluster/status")["nodes"]) == [1, 2, 3, 4]
