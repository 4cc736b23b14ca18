"""A server's Raft log is damaged, and a full backup saves its database."""

import asyncio
import errno
import os
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from pathlib import Path

import pytest

from tests.backup.backup_files import everything_of
from tests.support.cluster import ClusterProcesses, NodeProcess, running_cluster
from tests.support.forkserver import run_wukong
from tests.support.http import open_api, payload_of
from tests.support.released import FORMATS, NEWEST, released_program
from tests.support.waiting import until
from wukong.backup.offline import back_up_directories
from wukong.errors import DataError

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]
SETTINGS = {"wukong": {"slotCount": 2, "searchOn": False, "workers": 0}}
DAMAGES: dict[str, Callable[[Path], object]] = {
    "flipped bit": lambda file: file.write_bytes(file.read_bytes().replace(b"first", b"girst")),
    "lost end": lambda file: file.write_bytes(file.read_bytes().partition(b"second")[0]),
    "empty": lambda file: file.write_bytes(b""),
    "deleted": Path.unlink,
}
# Prolongs the moment in which a new node already serves, but its node table is still empty.
NO_ADMISSION = "from wukong.cluster.admission import Admission; Admission.step = lambda self, table: None\n"


@pytest.fixture
async def node(tmp_path: Path) -> AsyncIterator[NodeProcess]:
    """A single server with one message in `backups`, and a second one after that backup."""
    with running_cluster(tmp_path, 1, settings=SETTINGS, proxied=False) as cluster:
        async with open_api(cluster.http_url) as api:
            await api.create("lunch", ["ann"])
            await api.send("ann", "lunch", b"first")
            assert run_wukong("backup", tmp_path / "backups", "--api", cluster.http_url)[0] == 0
            await api.send("ann", "lunch", b"second")
        yield cluster[1]


def save_database(node: NodeProcess, backups: Path) -> None:
    before = everything_of(node.data_dir)
    status, _, errors = run_wukong("backup", backups, "--data", node.data_dir)
    assert status == 1 and "only the database was saved" in errors, errors
    assert everything_of(node.data_dir) == before


async def restored_messages(node: NodeProcess, backups: Path, program: Path | None = None) -> list[bytes]:
    shutil.rmtree(node.data_dir)
    command = [sys.executable, "-m", "wukong", "restore", backups, "--data-dir", node.data_dir, "--node-id", "1"]
    await asyncio.to_thread(subprocess.run, command, cwd=program, check=True)
    node.start()
    async with open_api(node.http_url) as api:
        return [payload_of(each) for each in await api.history("ann", "lunch")]


@pytest.mark.parametrize("damage", DAMAGES)
async def test_the_error_at_the_start_leads_to_a_backup_of_all_rows(
    node: NodeProcess, tmp_path: Path, damage: str
) -> None:
    assert node.stop() == 0
    DAMAGES[damage](max(node.data_dir.glob("wal/*.wal")))
    status, _, errors = run_wukong("serve", "--config", node.directory / "wk.yaml")
    assert status and "Recover from a damaged log" in errors, errors
    save_database(node, tmp_path / "backups")
    assert await restored_messages(node, tmp_path / "backups") == [b"first", b"second"]


async def test_the_last_release_restores_the_database_without_other_backups(tmp_path: Path) -> None:
    cluster = ClusterProcesses(tmp_path, 1, SETTINGS, proxied=False)
    node, released = cluster[1], released_program(NEWEST)
    # The release creates the cluster, because it knows no later log format.
    today, node.program = node.program, released
    try:
        cluster.start()
        await until(lambda: node.ask("/cluster/status")["format"] == FORMATS[NEWEST])
        assert node.stop() == 0
        node.program = today
        node.start()
        async with open_api(node.http_url) as api:
            await api.create("lunch", ["ann"])
            await api.send("ann", "lunch", b"first")
        assert node.stop() == 0
        shutil.rmtree(node.data_dir / "wal")
        save_database(node, tmp_path / "new")
        assert await restored_messages(node, tmp_path / "new", released) == [b"first"]
    finally:
        cluster.close()


@pytest.mark.parametrize("options", [(), ("--incremental",)], ids=["full", "incremental"])
async def test_a_backup_wins_over_a_database_that_a_power_loss_has_left_behind(
    node: NodeProcess, tmp_path: Path, options: tuple[str, ...]
) -> None:
    store_log = max(node.data_dir.glob("store/*.log"))
    synced_bytes = store_log.stat().st_size
    async with open_api(node.http_url) as api:
        await api.send("ann", "lunch", b"third")
    assert run_wukong("backup", tmp_path / "backups", "--api", node.http_url, *options)[0] == 0
    node.kill()
    os.truncate(store_log, synced_bytes)
    shutil.rmtree(node.data_dir / "wal")
    for name in ("backups", "alone"):
        save_database(node, tmp_path / name)
    assert b"third" not in await restored_messages(node, tmp_path / "alone")
    node.kill()
    assert await restored_messages(node, tmp_path / "backups") == [b"first", b"second", b"third"]


async def test_a_server_that_stopped_before_it_had_entered_the_node_table_is_saved(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, SETTINGS, proxied=False, before=NO_ADMISSION) as cluster:
        async with open_api(cluster.http_url) as api:
            await api.create("lunch", ["ann"])
            await api.send("ann", "lunch", b"first")
        assert cluster.stop() == [0]
        shutil.rmtree(cluster[1].data_dir / "wal")
        save_database(cluster[1], tmp_path / "backups")
        assert await restored_messages(cluster[1], tmp_path / "backups") == [b"first"]


def test_a_founder_of_a_cluster_is_refused_although_its_node_table_is_empty(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, SETTINGS, proxied=False, before=NO_ADMISSION) as cluster:
        assert cluster.stop() == [0, 0]
    shutil.rmtree(cluster[1].data_dir / "wal")
    status, _, errors = run_wukong("backup", tmp_path / "new", "--data", cluster[1].data_dir)
    assert status == 1 and "nodes in this database: none" in errors, errors
    assert not list(tmp_path.glob("new/*"))


def test_a_server_that_grew_into_a_cluster_is_refused(node: NodeProcess, tmp_path: Path) -> None:
    second = NodeProcess(tmp_path / "second", 2)
    address, seed = f"tcp://127.0.0.1:{second.cluster_port}", f"1@127.0.0.1:{node.cluster_port}"
    second.settings = SETTINGS | {"cluster": {"nodeId": 2, "addr": address, "seed": [seed]}}
    try:
        second.start()
        assert node.stop() == 0
    finally:
        second.kill()
    shutil.rmtree(node.data_dir / "wal")
    status, _, errors = run_wukong("backup", tmp_path / "new", "--data", node.data_dir)
    assert status == 1 and "nodes in this database: 1, 2" in errors, errors
    assert not list(tmp_path.glob("new/*"))


def test_an_io_error_counts_as_damage_but_a_missing_permission_does_not(node: NodeProcess, tmp_path: Path) -> None:
    def back_up_with_error(method: str, number: int) -> str:
        original = getattr(Path, method)

        def fail_for_log(path: Path) -> object:
            if path.is_relative_to(node.data_dir / "wal"):
                raise OSError(number, os.strerror(number), str(path))
            return original(path)

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(Path, method, fail_for_log)
            return back_up_directories(tmp_path / "new", [node.data_dir]).log_fault

    assert node.stop() == 0
    for method in ("iterdir", "read_bytes"):
        with pytest.raises((DataError, PermissionError), match="Permission denied"):
            back_up_with_error(method, errno.EACCES)
    assert os.strerror(errno.EIO) in back_up_with_error("read_bytes", errno.EIO)
