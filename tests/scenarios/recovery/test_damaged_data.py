"""A bit flips in a node's database, and the operator follows docs/damaged-data.md."""

import asyncio
import random
import re
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.scenarios.operation.manual import run_on
from tests.support.cluster import NodeProcess, running_cluster
from tests.support.forkserver import run_wukong
from tests.support.http import ApiError, open_api, payload_of
from wukong.cluster.leader_balancer import preferred_leaders

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]
# The indexer could find the damage before the reader that a test is about.
SETTINGS = {"slotCount": 3, "searchOn": False}
WAIT_FOR_CHECK = "until wukong cluster status --check; do sleep 5; done"


async def until(condition: Callable[[], object]) -> None:
    async with asyncio.timeout(90):
        while not await asyncio.to_thread(condition):
            await asyncio.sleep(0.2)


async def write_old_messages(node: NodeProcess) -> list[bytes]:
    payloads = [random.randbytes(8_000) for _ in range(40)]
    async with open_api(node.http_url) as api:
        await api.create("lunch", ["ann"])
        for payload in payloads:
            await api.send("ann", "lunch", payload)
    # As time would, this moves the rows to the last level and trims the log.
    run_on(node, "wukong purge --all --yes")
    return payloads


async def read_messages(node: NodeProcess) -> list[bytes]:
    async with open_api(node.http_url) as api:
        return [payload_of(each) for each in await api.history("ann", "lunch")]


def flip_bit(node: NodeProcess, payload: bytes) -> None:
    part = payload[4_000:4_016]
    [table] = [each for each in node.data_dir.rglob("*.sst") if part in each.read_bytes()]
    with table.open("r+b") as file:
        file.seek(file.read().index(part))
        file.write(bytes([part[0] ^ 1]))


def damage(node: NodeProcess, payload: bytes) -> None:
    assert node.stop() == 0
    flip_bit(node, payload)
    node.start()


def nodes_with(problem: str, asked: NodeProcess) -> set[str]:
    return {each["of"] for each in asked.ask("/cluster/status")["troubles"] if each["name"] == problem}


def set_data_aside(node: NodeProcess) -> None:
    assert node.stop() == 0
    node.data_dir.rename(node.directory / "data.old")


async def test_the_check_of_a_stopped_node_finds_damage_that_its_cache_hid_from_a_backup(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, settings={"wukong": SETTINGS | {"workers": 0}}, proxied=False) as cluster:
        node = cluster[1]
        payloads = await write_old_messages(node)
        check = ("backup", tmp_path / "check", "--without-files", "--data", node.data_dir)
        assert node.stop() == 0
        assert run_wukong(*check)[0] == 0
        node.start()
        assert node.ask("/cluster/status")["last_backup"] is None

        assert await read_messages(node) == payloads
        flip_bit(node, payloads[10])
        run_on(node, f"wukong backup {tmp_path / 'backups'}")
        assert node.stop() == 0
        status, _, errors = run_wukong(*check)
        assert status == 1 and "Corruption" in errors, errors


async def test_two_damaged_nodes_are_replaced_in_turn_from_the_third(tmp_path: Path) -> None:
    with running_cluster(tmp_path, settings={"wukong": SETTINGS}, proxied=False) as cluster:
        payloads = await write_old_messages(cluster[1])
        intact, leader, other = cluster
        # With or without the emptied node, only its damage makes the leader give up the slot that it can't copy.
        for voters in ([1, 2, 3], [1, 2]):
            assert preferred_leaders(cluster.slot("lunch"), voters)[0] == leader.node_id
        for node in (leader, other):
            damage(node, payloads[10])
        status, _, errors = run_wukong("backup", tmp_path / "check", "--without-files", "--api", other.http_url)
        assert status == 1 and "Corruption" in errors, errors
        await until(lambda: nodes_with("damaged", intact) == {f"node {other.node_id}"})
        status, _, errors = run_wukong("backup", tmp_path / "backups", "--api", f"{other.http_url},{intact.http_url}")
        assert status == 0 and other.http_url in errors, errors
        await until(lambda: not cluster.led_by(other.node_id) and cluster.leader_of("lunch") == leader.node_id)

        set_data_aside(other)
        other.start()
        await until(lambda: "can tolerate 1 node failure" in run_on(intact, "wukong cluster status"))
        assert await read_messages(other) == payloads
        await until(lambda: nodes_with("damaged", intact) == {f"node {leader.node_id}"})

        set_data_aside(leader)
        leader.start()
        run_on(intact, WAIT_FOR_CHECK)
        assert await read_messages(leader) == payloads


async def test_a_single_server_reports_what_its_worker_finds_and_is_restored_without_loss(tmp_path: Path) -> None:
    backups = tmp_path / "backups"
    with running_cluster(tmp_path, 1, settings={"wukong": SETTINGS | {"workers": 1}}, proxied=False) as cluster:
        node = cluster[1]
        payloads = await write_old_messages(node)
        run_on(node, f"wukong backup {backups}")
        damage(node, payloads[10])
        node.wait_workers()
        run_on(node, WAIT_FOR_CHECK)
        with pytest.raises(ApiError, match="internal error"):
            await read_messages(node)
        await until(lambda: nodes_with("damaged", node) and nodes_with("internal_errors", node))
        status, output, _ = run_wukong("cluster", "status", "--check", "--api", node.http_url)
        assert status == 1 and "node 1 has found damaged" in output
        assert re.search(r"Corruption.*\.sst", node.log_path.read_text())
        async with open_api(node.http_url) as api:
            await api.send("ann", "lunch", b"after the last backup")

        run_on(node, f"wukong backup {backups} --incremental")
        set_data_aside(node)
        assert run_wukong("restore", backups, "--data-dir", node.data_dir, "--node-id", 1)[0] == 0
        node.start()
        run_on(node, WAIT_FOR_CHECK)
        assert await read_messages(node) == [*payloads, b"after the last backup"]
