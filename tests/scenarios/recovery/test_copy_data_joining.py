"""A node that has a copy of another node's data, and that its cluster has not admitted yet."""

import asyncio
import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.scenarios.backups import wukong
from tests.scenarios.recovery.data_copies import (
    Nodes,
    copy_data,
    node_json,
    run_command,
    send,
    set_init_nodes,
    until_waiting,
)
from tests.support.cluster import NodeProcess
from tests.support.http import open_api, payload_of
from tests.support.waiting import until

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(240)]

NO_SOURCE = "waiting for a node of that cluster"
OTHER_CLUSTER = "its data was copied from another cluster"
REPORT_NODE_INFOS = """
from wukong.cluster.bootstrap import Bootstrap
handle_node_info = Bootstrap.handle_node_info
def handle_and_report(self, node, info, **options):
    handle_node_info(self, node, info, **options)
    print("has the info of node", node, flush=True)
Bootstrap.handle_node_info = handle_and_report
"""


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[Nodes]:
    with closing(Nodes(tmp_path)) as made:
        yield made


def members_of(node: NodeProcess) -> set[int]:
    status = node.ask("/cluster/status")
    in_table = {each["id"] for each in status["nodes"] if each["state"] != "unknown"}
    return in_table | {member["node"] for slot in status["slots"] for member in slot["members"]}


def votes_by_slot(node: NodeProcess) -> list[list[bool]]:
    return [[member["voter"] for member in slot["members"]] for slot in node.ask("/cluster/status")["slots"]]


async def payloads_on(node: NodeProcess) -> list[bytes]:
    async with open_api(node.http_url) as api:
        return [payload_of(each) for each in await api.history("ann", "room")]


async def test_a_copy_asks_to_join_at_every_start_until_it_is_admitted_and_never_again(nodes: Nodes) -> None:
    peer = await nodes.start()
    node = nodes.make(2, peer)
    await copy_data(node, peer)
    source, copy = node_json(peer), node_json(node)
    assert (copy["cluster"], copy["members"], copy["node_id"]) == (source["cluster"], source["members"], 2)
    assert copy["disk"] != source["disk"] and copy["joining"]

    # This peer hears the request, but admits nobody.
    peer.stop()
    peer.before = "from wukong.cluster.admission import Admission; Admission.step = lambda *_: None"
    await asyncio.to_thread(peer.start)
    for _ in range(2):
        node.kill()
        node.launch()
        await until_waiting(node, "until the cluster has admitted this node; connected nodes: 1")
    peer.stop()
    peer.before = ""
    await asyncio.to_thread(peer.start)
    await asyncio.to_thread(node.wait_ready)
    assert await payloads_on(node) == [b"first"]
    assert not node_json(node)["joining"]

    await wukong("cluster", "remove", 2, "--yes", "--api", peer.http_url)
    # The mark is left if a node is killed right after its admission.
    for is_marked in (False, True):
        node.kill()
        (node.data_dir / "node.json").write_text(json.dumps(node_json(node) | {"joining": is_marked}))
        node.launch()
        await until_waiting(node, "was removed from the cluster")
        assert members_of(peer) == {1}


async def test_a_cluster_restarts_with_a_voter_that_was_killed_before_it_recorded_its_admission(nodes: Nodes) -> None:
    peer = await nodes.start()
    node = nodes.make(2, peer)
    await copy_data(node, peer)
    node.before = "import time; from wukong.store.datadir import DataDir\n"
    node.before += "DataDir.record_admission = lambda _: time.sleep(600)"
    node.launch()
    await until(lambda: all(votes == [True, True] for votes in votes_by_slot(peer)))
    for each in (node, peer):
        each.kill()
    assert node_json(node)["joining"]
    node.before = ""
    peer.launch()
    await asyncio.to_thread(node.start)
    await send(node, b"second")
    assert await payloads_on(node) == [b"first", b"second"]


async def test_a_copy_with_a_voters_id_does_not_give_a_majority(nodes: Nodes) -> None:
    peer = await nodes.start()
    voter, successor = nodes.make(2, peer), nodes.make(2)
    await asyncio.to_thread(voter.start)
    await until(lambda: all(votes == [True, True] for votes in votes_by_slot(peer)))
    await copy_data(successor, peer)
    await send(peer, b"second")
    voter.kill()
    await until(lambda: not any(slot.leader for slot in peer.slots()))
    old_disk = voter.data_dir.rename(voter.directory / "old")
    successor.data_dir.rename(voter.data_dir)
    voter.launch()
    await until_waiting(voter, "has not been admitted yet")
    assert not peer.metrics()["wukong_nodes_connected"] and not any(slot.leader for slot in peer.slots())

    voter.kill()
    voter.data_dir.rename(successor.data_dir)
    old_disk.rename(voter.data_dir)
    await asyncio.to_thread(voter.start)
    assert await payloads_on(voter) == [b"first", b"second"]


async def test_a_copy_founds_no_cluster_alone_or_with_empty_nodes(nodes: Nodes) -> None:
    peer = await nodes.start(9)
    node, lower, higher = nodes.make(2), nodes.make(1), nodes.make(3)
    await copy_data(node, peer)
    node.launch()
    await until_waiting(node, NO_SOURCE)
    # The founder with the lowest id decides.
    for empty in (lower, higher):
        node.kill()
        for each in (node, empty):
            set_init_nodes(each, node, empty)
        node.launch()
        await until_waiting(node, NO_SOURCE)
        empty.before = REPORT_NODE_INFOS
        empty.launch()
        await until(lambda empty=empty: "has the info of node 2" in empty.log_tail())
        await until_waiting(empty, "waiting for nodes: 2")
        await until_waiting(node, NO_SOURCE)
        assert "cluster" not in node_json(empty)
        empty.kill()
    assert node_json(node)["cluster"] == node_json(peer)["cluster"]


async def test_a_copy_refuses_other_clusters_even_with_the_id_of_its_own(nodes: Nodes, tmp_path: Path) -> None:
    peer, stranger, restored = await nodes.start(), await nodes.start(), nodes.make(1)
    await wukong("backup", tmp_path / "backups", "--api", peer.http_url)
    same_id = ("--node-id", 1, "--nodes", 1, "--cluster-id", f"{node_json(peer)['cluster']:x}")
    await wukong("restore", tmp_path / "backups", "--data-dir", restored.data_dir, *same_id)
    await asyncio.to_thread(restored.start)
    assert node_json(restored)["cluster"] == node_json(peer)["cluster"]
    node = nodes.make(2)
    await copy_data(node, peer)
    for other in (stranger, restored):
        set_init_nodes(node, other)
        node.launch()
        await until_waiting(node, OTHER_CLUSTER)
        await send(other, b"elsewhere")
        assert members_of(other) == {1}
        node.kill()
    set_init_nodes(node, peer)
    await asyncio.to_thread(node.start)
    assert await payloads_on(node) == [b"first"]


async def test_a_copy_that_is_a_trial_does_not_join_a_site_with_tokens(nodes: Nodes) -> None:
    site = await nodes.start(tokenAuthOn=True)
    trial = nodes.make(2, site, wukong={"trustAllClients": True})
    await copy_data(trial, site)
    trial.launch()
    await until_waiting(trial, "node 1 requires tokens")
    assert members_of(site) == {1}
    trial.kill()
    trial.settings["tokenAuthOn"] = True
    await asyncio.to_thread(trial.start)


async def test_an_offline_backup_treats_a_copy_as_a_lagging_disk_of_its_source(nodes: Nodes, tmp_path: Path) -> None:
    async def back_up(folder: str, *options: object) -> None:
        output = await run_command(["backup", str(tmp_path / folder), *map(str, options)])
        assert "diverged" not in output

    async def restore(folder: str) -> list[bytes]:
        restored = nodes.make(1)
        await wukong("restore", tmp_path / folder, "--data-dir", restored.data_dir, "--node-id", 1)
        await asyncio.to_thread(restored.start)
        return await payloads_on(restored)

    peer = await nodes.start()
    node = nodes.make(2, peer)
    for folder in ("earlier", "later"):
        await back_up(folder, "--api", peer.http_url)
    await send(peer, b"second")
    await copy_data(node, peer)
    await send(peer, b"third")
    await back_up("later", "--incremental", "--api", peer.http_url)
    peer.stop()

    for folder in ("alone", "earlier", "later"):
        await back_up(folder, "--data", node.data_dir)
    await back_up("together", "--data", node.data_dir, "--data", peer.data_dir)
    for folder in ("alone", "earlier"):
        assert await restore(folder) == [b"first", b"second"]
    for folder in ("later", "together"):
        assert await restore(folder) == [b"first", b"second", b"third"]
