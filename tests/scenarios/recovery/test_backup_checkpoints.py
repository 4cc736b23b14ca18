"""The checkpoint of a real server's full backup: who requests it, and that nothing leaves it behind."""

import asyncio
import contextlib
import signal
import sys
from collections.abc import AsyncIterator
from pathlib import Path

import psutil
import pytest

from tests.scenarios.backups import started, wukong
from tests.support.file_search import find_in_files
from tests.support.forkserver import forkserver
from tests.support.http import open_api
from tests.support.released import NEWEST, released_program
from tests.support.server import ServerProcess, changed
from tests.support.waiting import until
from wukong.limits import KIB
from wukong.store.generations import META_PREFIX
from wukong.store.rocks import open_read_only

pytestmark = pytest.mark.slow

ROW_PROCESS = "wukong.backup.row_process"
WORD = "w7f3a91c05be24d8"
COUNT_CHECKPOINTS = """
from wukong.backup.checkpoint import Checkpoints
create = Checkpoints.create
Checkpoints.create = lambda self: print("checkpoint created", flush=True) or create(self)
"""


def make_server(tmp_path: Path, **limits: object) -> ServerProcess:
    server = ServerProcess(tmp_path / "node", {"wukong": {"slotCount": 2, **limits}})
    server.before = changed("wukong.backup.checkpoint.CHILD_FROM_BYTES", 0) + COUNT_CHECKPOINTS
    return server


async def fill(server: ServerProcess, count: int) -> None:
    async with open_api(server.http_url) as api:
        await api.create("group", ["ann", "ben"])
        await api.send("ann", "group", WORD.encode())
        for _ in range(count):
            await api.send("ben", "group", bytes(32 * KIB))


def checkpoints(server: ServerProcess) -> list[Path]:
    return list(server.data_dir.glob("store/scratch/*"))


def rows_of(data_dir: Path) -> dict[bytes, bytes]:
    with open_read_only(data_dir / "store") as store:
        return dict(store.scan(b"", META_PREFIX))


@contextlib.asynccontextmanager
async def slow_backup(server: ServerProcess, backups: Path) -> AsyncIterator[psutil.Process]:
    """Yield the node's child while a backup runs, which is interrupted in the end."""
    command = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "wukong", "backup", str(backups), "--api", server.http_url),
        stderr=asyncio.subprocess.DEVNULL,
    )
    try:
        await until(lambda: server.workers(ROW_PROCESS))
        (child,) = server.workers(ROW_PROCESS)
        yield child
    finally:
        with contextlib.suppress(ProcessLookupError):
            command.send_signal(signal.SIGINT)
        await command.wait()


async def test_only_full_backups_get_a_checkpoint_and_the_last_release_restores_them(tmp_path: Path) -> None:
    # The release creates the data directory, because it knows no later log format.
    released, server, backups = make_server(tmp_path), make_server(tmp_path), tmp_path / "backups"
    released.program = released_program(NEWEST)
    with started(released):
        pass

    async def back_up(*options: str) -> int:
        before = server.log_path.read_text().count("checkpoint created")
        await wukong("backup", backups, "--api", server.http_url, *options)
        await until(lambda: not checkpoints(server))
        return server.log_path.read_text().count("checkpoint created") - before

    with started(server):
        await fill(server, 20)
        assert [await back_up(), await back_up("--incremental"), await back_up()] == [1, 0, 1]
        await fill(server, 1)
        await wukong("purge", "--yes", "--api", server.http_url)
        assert await back_up("--incremental") == 1, "without the log, it is a full backup"
    restore = ["restore", str(backups), "--cluster-id", "5eed", "--data-dir"]
    await wukong(*restore, tmp_path / "new")
    old = forkserver(released.program).start([*restore, str(tmp_path / "old")], tmp_path / "old.log")
    assert await asyncio.to_thread(old.wait, 90) == 0, (tmp_path / "old.log").read_text()
    assert rows_of(tmp_path / "new") == rows_of(tmp_path / "old")


async def test_a_killed_node_takes_its_child_along_and_deletes_the_checkpoint_at_its_start(tmp_path: Path) -> None:
    server = make_server(tmp_path, snapshotBytesPerSecond="128KiB")
    with started(server):
        await fill(server, 300)
        async with slow_backup(server, tmp_path / "backups") as child:
            server.kill()
            await until(lambda: not child.is_running() or child.status() == psutil.STATUS_ZOMBIE)
        assert checkpoints(server)
        await asyncio.to_thread(server.start)
        assert checkpoints(server) == []


async def test_a_purge_waits_for_the_checkpoint_which_ends_with_the_backup(tmp_path: Path) -> None:
    server = make_server(tmp_path, snapshotBytesPerSecond="128KiB")
    with started(server):
        await fill(server, 300)
        async with open_api(server.http_url) as api:
            async with slow_backup(server, tmp_path / "backups"):
                await api.post("/erase", {"uid": "ann"})
                purge = asyncio.create_task(wukong("purge", "--yes", "--api", server.http_url))
                while "waiting for a backup" not in str(await api.get("/purge/status")):
                    assert not purge.done()
                    await asyncio.sleep(0.05)
                assert any("scratch" in path for _, path in find_in_files(server.data_dir, [WORD]))
            await purge
        assert checkpoints(server) == server.workers(ROW_PROCESS) == []
        assert find_in_files(server.data_dir, [WORD]) == set()


async def test_a_damaged_list_of_files_hides_no_rows_from_a_backup(tmp_path: Path) -> None:
    # With a worker, the node keeps appending to one MANIFEST, which it never reads again.
    server, backups = make_server(tmp_path, workers=1), tmp_path / "backups"
    with started(server):
        await fill(server, 2)
        (manifest,) = server.data_dir.glob("store/MANIFEST-*")
        record_start = manifest.stat().st_size
        await wukong("backup", backups, "--api", server.http_url)
        with manifest.open("r+b") as file:
            # RocksDB takes a record whose length exceeds the file for the end of the file.
            file.seek(record_start + 5)
            file.write(b"\x08")
        await wukong("backup", backups, "--api", server.http_url)
    await wukong("restore", backups, "--data-dir", tmp_path / "restored")
