"""A start from an old copy of the data is noticed if a released version has taken the backups."""

import asyncio
import shutil
import time
from pathlib import Path

import pytest

from tests.scenarios.backups import started
from tests.support.forkserver import forkserver, run_wukong
from tests.support.http import open_api
from tests.support.released import released_program
from tests.support.server import ROOT, ServerProcess
from tests.support.waiting import until
from wukong.backup.manifest import read_backup
from wukong.node.proposals.origins import INCARNATION_MODULUS


async def write(server: ServerProcess, count: int) -> None:
    async with open_api(server.http_url) as api:
        await api.add("team", ["ann"])
        for _ in range(count):
            await api.send("ann", "team", b"hello")


async def back_up(program: Path, directory: Path, *options: str) -> None:
    log = directory.with_name("backup.log")
    command = forkserver(program).start(["backup", str(directory), *options], log)
    assert await asyncio.to_thread(command.wait) == 0, log.read_text()


@pytest.mark.slow
@pytest.mark.long
@pytest.mark.timeout(300)
async def test_backups_of_released_commands_show_a_rollback(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path, {"wukong": {"slotCount": 1}})
    server.program = released_program("0.8")
    of_07, of_08, copy = tmp_path / "0.7", tmp_path / "0.8", tmp_path / "copy"
    with started(server):
        await write(server, 2)
        await back_up(server.program, of_08, "--api", server.http_url)
        assert server.stop() == 0
    shutil.copytree(server.data_dir, copy)
    with started(server):
        # A start from the copy before this time could get the same incarnation as the lost start.
        distinct_s = time.time() + INCARNATION_MODULUS / 1000
        await write(server, 5)
        await back_up(server.program, of_08, "--api", server.http_url, "--incremental")
        await back_up(released_program("0.7"), of_07, "--api", server.http_url)
    shutil.rmtree(server.data_dir)
    copy.rename(server.data_dir)
    await until(lambda: time.time() > distinct_s)
    # The second start gives the node a higher term than the lost entries have.
    with started(server):
        assert server.stop() == 0
    with started(server):
        await write(server, 20)
        await back_up(server.program, tmp_path / "elsewhere", "--api", server.http_url)
    server.program = ROOT
    with started(server):
        await back_up(ROOT, of_07, "--api", server.http_url)
    assert read_backup(max(of_07.glob("*Z"))).manifest.rollback == 1
    shutil.copytree(tmp_path / "elsewhere", of_08, dirs_exist_ok=True)
    for directory in (of_07, of_08):
        status, _, errors = run_wukong("restore", directory, "--data-dir", tmp_path / "restored")
        assert status and "2 branches" in errors
