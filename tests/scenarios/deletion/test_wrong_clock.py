"""No restart, restore or new node makes a wrong clock delete the history."""

import asyncio
import json
import shutil
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.cluster import running_cluster
from tests.support.forkserver import run_wukong
from tests.support.http import open_api
from tests.support.server import ServerProcess
from tests.support.waiting import until

A_YEAR_AHEAD = "import time; time_ns = time.time_ns; time.time_ns = lambda: time_ns() + 365 * 86_400 * 10**9"


async def write_history(server: ServerProcess) -> None:
    async with open_api(server.http_url) as api:
        await api.create("team", ["ann"])
        await api.send("ann", "team", b"today")
        await api.post("/retention/default/set", {"channel_type": 2, "days": 30})


async def count_after_retention(server: ServerProcess) -> int:
    async with open_api(server.http_url) as api:
        await api.post("/retention/run", {})
        return len(await api.history("ann", "team"))


def is_reported(server: ServerProcess) -> bool:
    own = "clock_jumped", f"node {server.settings.get('cluster', {}).get('nodeId', 1001)}"
    with server.open("/cluster/status", 5) as answer:
        return own in {(each["name"], each["of"]) for each in json.load(answer)["troubles"]}


async def test_a_restart_and_a_restore_under_a_wrong_clock_keep_the_history(
    own_server: Callable[..., ServerProcess], tmp_path: Path
) -> None:
    server, restored = own_server(wukong={"workers": 1}), own_server("restored")
    await asyncio.to_thread(server.start)
    await write_history(server)
    server.before = restored.before = A_YEAR_AHEAD
    for _ in range(2):
        server.kill()
        await asyncio.to_thread(server.start)
        assert await count_after_retention(server) == 1
    assert "confirm-clock" in "".join(run_wukong("retention", "run", "--api", server.http_url)[1:])
    status, output, *_ = run_wukong("retention", "confirm-clock", "--yes", "--api", server.http_url)
    assert status == 1 and "has another time" in output
    assert run_wukong("backup", tmp_path / "backups", "--api", server.http_url)[0] == 0
    assert run_wukong("restore", tmp_path / "backups", "--data-dir", restored.data_dir)[0] == 0
    await asyncio.to_thread(restored.start)
    assert await count_after_retention(restored) == 1
    await until(lambda: is_reported(restored))


@pytest.mark.cluster
@pytest.mark.timeout(180)
async def test_a_node_with_a_new_disk_learns_of_the_jump_and_of_its_confirmation(tmp_path: Path) -> None:
    with running_cluster(tmp_path, proxied=False) as nodes:
        await write_history(nodes[1])
        nodes.kill()
        for each in nodes:
            each.before = A_YEAR_AHEAD
        await asyncio.to_thread(nodes.start)
        nodes[3].kill()
        shutil.rmtree(nodes[3].data_dir)
        await asyncio.to_thread(nodes[3].start)
        await until(lambda: is_reported(nodes[3]))
        assert await count_after_retention(nodes[3]) == 1
        async with open_api(nodes[1].http_url) as api:
            now_ms = int(1000 * (time.time() + 365 * 86_400))
            assert await api.post("/retention/confirm_clock", {"now_ms": now_ms}) == {"differing": [], "away": []}
        assert await count_after_retention(nodes[3]) == 0
