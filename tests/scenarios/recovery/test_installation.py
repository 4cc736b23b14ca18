"""The installation id in the result of a JSON-RPC login."""

import asyncio
import contextlib
import shutil
from pathlib import Path

import pytest

from tests.scenarios.backups import started, wukong
from tests.support.cluster import ClusterProcesses, NodeProcess
from tests.support.released import released_program
from tests.support.server import ServerProcess
from tests.support.wire import read_installation_id
from wukong.backup.times import format_time

pytestmark = pytest.mark.timeout(180)


async def start_and_read_id(node: NodeProcess) -> str:
    """Log in as soon as the node listens, which can be before it reports that it is healthy."""
    node.launch()
    while node.is_running:
        with contextlib.suppress(OSError):
            return await read_installation_id(node.ws_port, f"user-{node.node_id}")
        await asyncio.sleep(0.005)
    raise AssertionError(node.log_tail())


@pytest.mark.cluster
async def test_a_new_cluster_has_one_id_from_its_first_login_and_keeps_it_with_a_new_disk(tmp_path: Path) -> None:
    with contextlib.closing(ClusterProcesses(tmp_path, proxied=False)) as cluster:
        first, *others = await asyncio.gather(*map(start_and_read_id, cluster))
        assert first and others == [first, first]

        leader = cluster[(await asyncio.to_thread(cluster.wait_leaders))[0]]
        leader.kill()
        shutil.rmtree(leader.data_dir)
        assert await start_and_read_id(leader) == first


@pytest.mark.slow
async def test_restarts_and_restores_keep_the_id_and_a_new_server_has_another(tmp_path: Path) -> None:
    backups = tmp_path / "backups"
    server, restored, new = (ServerProcess(tmp_path / name) for name in ("old", "restored", "new"))
    with started(server):
        first = await read_installation_id(server.ws_port)
        for options in ([], ["--incremental"]):
            await wukong("backup", backups, "--api", server.http_url, *options)
    from_ms, _ = (await wukong("backup", "list", backups))[0]["reachable"].values()
    await wukong(
        "restore", backups, "--data-dir", restored.data_dir, "--until", format_time(from_ms), "--cluster-id", "5eed"
    )
    with started(server, restored, new):
        assert await read_installation_id(server.ws_port) == first
        assert await read_installation_id(restored.ws_port) == first
        assert await read_installation_id(new.ws_port) not in ("", first)


@pytest.mark.cluster
async def test_a_server_with_older_data_and_its_workers_get_an_id_at_the_start(tmp_path: Path) -> None:
    with contextlib.closing(ClusterProcesses(tmp_path, 1, proxied=False)) as cluster:
        node = cluster[1]
        today, node.program = node.program, released_program("0.6")
        with started(node):
            pass
        node.program = today
        node.settings["wukong"] |= {"workers": 2}
        with started(node):
            await asyncio.to_thread(node.wait_workers)
            (only,) = {await read_installation_id(node.ws_port) for _ in range(8)}
            assert only
