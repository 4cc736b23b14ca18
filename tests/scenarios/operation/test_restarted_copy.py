"""A copy of the only slot to another node: it is interrupted, does not fit, or loses the entries that follow it."""

import asyncio
import os
import shutil
from collections.abc import Callable
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.cluster.test_failures import slot_rows
from tests.scenarios.operation.test_doctor import config_of, doctor
from tests.support.cluster import ClusterProcesses, NodeProcess, merged, running_cluster
from tests.support.http import Api, open_api
from tests.support.released import released_program
from wukong.limits import GIB

pytestmark = [pytest.mark.slow, pytest.mark.cluster]

SETTINGS = {"wukong": {"slotCount": 1, "snapshotBytesPerSecond": "64KiB", "electionTimeout": "2s"}}
SMALL_TABLE_FILES = "import wukong.store.disk_usage as usage; usage._BUFFERS_PER_DISK = 1 << 40\n"


async def wait_for_response(api: Api, path: str, is_expected: Callable[[Any], object]) -> None:
    async with asyncio.timeout(60):
        while not is_expected(await api.get(path)):
            await asyncio.sleep(0.1)


async def write_and_purge(api: Api, count: int) -> None:
    for _ in range(count):
        await api.send("ann", "team", os.urandom(200_000))
    await api.post("/purge", {"all": False})


async def leave_node_3_behind(cluster: ClusterProcesses, api: Api, messages_count: int) -> None:
    """Stop the node, and delete the log entries that it misses."""
    cluster[3].stop()
    await api.create("team", ["ann"])
    await write_and_purge(api, messages_count)
    await wait_for_response(
        api, "/purge/status", lambda purge: [n["state"] for n in purge["nodes"][:2]] == ["done"] * 2
    )


async def wait_for_more_bytes(sender: NodeProcess) -> None:
    """Wait until a node has sent so many chunks that the receiver must have written one more."""

    def read_sent_bytes() -> float:
        with sender.open("/metrics", 10) as response:
            return next(float(line.split()[1]) for line in response if line.startswith(b"wukong_snapshot_sent_bytes"))

    async with asyncio.timeout(60):
        wanted_bytes = await asyncio.to_thread(read_sent_bytes) + 700_000
        while await asyncio.to_thread(read_sent_bytes) < wanted_bytes:
            await asyncio.sleep(0.05)


def assert_same_messages(cluster: ClusterProcesses, messages_count: int) -> None:
    cluster.wait_healthy(90)
    cluster.stop()
    stores = (slot_rows(node.data_dir / "store", 1) for node in cluster)
    first, *others = [{key: row for key, row in rows.items() if len(row) > 200_000} for rows in stores]
    assert len(first) == messages_count
    assert all(each == first for each in others)


@pytest.mark.timeout(240)
async def test_a_copy_continues_after_a_broken_link_a_crash_and_a_change_of_leader(tmp_path: Path) -> None:
    settings = merged(SETTINGS, {"wukong": {"snapshotBytesPerSecond": "512KiB"}})
    with running_cluster(tmp_path, 3, settings) as cluster:
        async with open_api(cluster[1].http_url) as api:
            await leave_node_3_behind(cluster, api, 50)
            cluster[3].launch()
            await wait_for_response(api, "/cluster/status", lambda status: "to node 3" in str(status["snapshots"]))
            sender = cluster[cluster.leaders()[0]]
            await wait_for_more_bytes(sender)
            cluster.links.reset(cluster.links.around(3))
            await wait_for_more_bytes(sender)
            cluster[3].kill()
            log = cluster[3].log_path.read_text()
            cluster[3].launch()
            await wait_for_more_bytes(sender)
            await api.post("/cluster/transfer", {"slot": 0, "node": 3 - sender.node_id})
            await wait_for_response(
                api, "/cluster/status", lambda status: status["slots"][0]["leader"] == 3 - sender.node_id
            )
            await api.send("ann", "team", os.urandom(200_000))
            await wait_for_more_bytes(sender)
        assert_same_messages(cluster, 51)
        log += cluster[3].log_path.read_text()
        assert (log.count("receiving a snapshot"), log.count("continuing the snapshot")) == (1, 1)


@pytest.mark.timeout(240)
@pytest.mark.parametrize("old_nodes", [(1, 2), (3,)], ids=["from 0.16", "to 0.16"])
async def test_an_interrupted_copy_ends_during_an_upgrade(tmp_path: Path, old_nodes: tuple[int, ...]) -> None:
    cluster = ClusterProcesses(tmp_path, 3, merged(SETTINGS, {"wukong": {"snapshotBytesPerSecond": "512KiB"}}))
    for number in old_nodes:
        cluster[number].program = released_program("0.16")
    with closing(cluster):
        cluster.start()
        async with open_api(cluster[1].http_url) as api:
            await leave_node_3_behind(cluster, api, 20)
            cluster[3].launch()
            await wait_for_response(api, "/cluster/status", lambda status: "to node 3" in str(status["snapshots"]))
            sender = cluster[cluster.leaders()[0]]
            await wait_for_more_bytes(sender)
            cluster[3].kill()
            cluster[3].launch()
            await wait_for_more_bytes(sender)
            await api.post("/cluster/transfer", {"slot": 0, "node": 3 - sender.node_id})
        assert_same_messages(cluster, 20)


@pytest.mark.timeout(240)
async def test_a_copy_that_does_not_fit_is_reported_and_begins_once_there_is_room(tmp_path: Path) -> None:
    # The disk counts as full, but not as so full that the node stops replicating.
    if (reserve_bytes := shutil.disk_usage(tmp_path).free * 4 // 3) > 1024 * GIB:
        pytest.skip("the disk is larger than any reserve")
    settings = merged(SETTINGS, {"wukong": {"snapshotBytesPerSecond": "32MiB"}})
    with running_cluster(tmp_path, 3, settings, proxied=False, before=SMALL_TABLE_FILES) as cluster:
        async with open_api(cluster[1].http_url) as api:
            await leave_node_3_behind(cluster, api, 20)
            usual = cluster[3].settings
            cluster[3].settings = merged(usual, {"wukong": {"diskReserveBytes": reserve_bytes}})
            cluster[3].launch()
            await wait_for_response(api, "/cluster/status", lambda status: "copy_needs_space" in str(status))
        cluster[3].stop()
        log = cluster[3].log_path.read_text()
        assert ("wukong cluster copy-data" in log, "receiving a snapshot" in log) == (True, False)
        cluster[3].settings = usual
        cluster[3].launch()
        assert_same_messages(cluster, 20)


async def test_a_purge_restarts_a_copy_and_the_status_says_so(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, SETTINGS, proxied=False) as cluster:
        async with open_api(cluster[1].http_url) as api:
            await leave_node_3_behind(cluster, api, 30)
            cluster[3].launch()
            await wait_for_response(api, "/cluster/status", lambda status: "to node 3" in str(status["snapshots"]))
            await wait_for_response(api, "/cluster/status", lambda status: "node 3 is copying" in str(status))
            report = await asyncio.to_thread(doctor, config_of(cluster[3]))
            assert (report.at("error"), report.has_finding("warning", "cluster", "node 3 is copying")) == ([], True)
            assert "copy_restarted" not in str(await api.get("/cluster/status"))
            # This purge may last as long as the restarted copy, if a compaction replaces files that the copy reads.
            await write_and_purge(api, 1)
            await wait_for_response(api, "/cluster/status", lambda status: "copy_restarted" in str(status["troubles"]))
