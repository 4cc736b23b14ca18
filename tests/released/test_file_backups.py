"""The commands for files and their backups, between version 0.8 and today's."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.support.files import download, file_settings, send_file, stored_files
from tests.support.forkserver import forkserver
from tests.support.http import Api, open_api
from tests.support.released import released_program
from tests.support.server import ROOT, ServerProcess
from tests.support.waiting import TIMEOUT_S
from wukong.api.files.files import parse_file_id
from wukong.backup.manifest import list_backups
from wukong.cli.backup.job_directory import FULL_DAY_FILE

pytestmark = [pytest.mark.slow, pytest.mark.timeout(180)]


@asynccontextmanager
async def running(server: ServerProcess) -> AsyncIterator[Api]:
    await asyncio.to_thread(server.start)
    try:
        async with open_api(server.http_url) as api:
            async with asyncio.timeout(TIMEOUT_S):
                while (await api.get("/file/status"))["problem"]:
                    await asyncio.sleep(0.05)
            await api.create("lunch", ["ann"])
            yield api
    finally:
        server.kill()


async def run(program: Path, server: ServerProcess, *arguments: object, status: int = 0) -> str:
    """Run a command of a version against a server, and return its output."""
    (log := server.directory / "command.log").unlink(missing_ok=True)
    command = forkserver(program).start([*map(str, arguments), "--api", server.http_url], log)
    assert await asyncio.to_thread(command.wait) == status, log.read_text()
    return log.read_text()


async def test_both_jobs_take_turns_with_the_directory_of_a_new_server(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path, {"wukong": {"slotCount": 2, "files": file_settings()}})
    old, job = released_program("0.8"), ("backup", "job", backups := tmp_path / "backups")
    backups.mkdir()
    async with running(server) as api:
        url, _ = await send_file(api, "ann", "lunch", b"intact")
        (path := next((tmp_path / "files").rglob(parse_file_id(url)))).write_bytes(b"d4m4ge")
        await run(old, server, *job)
        assert "the file store contains 1 damaged file" in await run(ROOT, server, *job, status=1)
        restore = "restore", backups, "--data-dir", tmp_path / "data-2", "--files-dir", tmp_path / "files-2"
        assert "no backup has an intact copy" in await run(ROOT, server, *restore, status=1)
        assert stored_files(tmp_path / "files-2") == set()
        path.write_bytes(b"intact")
        await run(ROOT, server, *job)
        await send_file(api, "ann", "lunch", b"second")
        await run(old, server, *job)
        (backups / FULL_DAY_FILE).unlink()
        await run(old, server, *job)
    assert [bool(each.backup.manifest.base) for each in list_backups(backups)] == [False, True, True, True, False]
    assert stored_files(list_backups(backups)[-1].backup.path) == {b"intact", b"second"}


async def test_a_bucket_that_the_old_job_left_out_is_copied_only_on_request(seaweed, tmp_path: Path) -> None:
    files = file_settings(s3=seaweed.s3_settings(tmp_path.name))
    server = ServerProcess(tmp_path, {"wukong": {"slotCount": 2, "files": files}})
    old, job = released_program("0.8"), ("backup", "job", backups := tmp_path / "backups")
    backups.mkdir()
    async with running(server) as api:
        await send_file(api, "ann", "lunch", b"first")
        await run(old, server, *job)
        assert "BACKUP_FILES=true" in await run(ROOT, server, *job)
        assert stored_files(backups) == set()
        await run(ROOT, server, *job, "--files")
        await send_file(api, "ann", "lunch", b"second")
        await run(old, server, *job)
        await run(ROOT, server, *job)
    assert (stored_files(backups), len(list_backups(backups))) == ({b"first", b"second"}, 5)


async def test_an_old_node_is_verified_and_backed_up_but_repaired_only_after_its_upgrade(tmp_path: Path) -> None:
    server = ServerProcess(tmp_path, {"wukong": {"slotCount": 2, "files": file_settings()}})
    server.program, backups = released_program("0.8"), tmp_path / "backups"
    async with running(server) as api:
        (lost, _), (changed, _) = [await send_file(api, "ann", "lunch", data) for data in (b"lost", b"changed")]
        await run(ROOT, server, "backup", backups)
        assert "2 files without a checksum" in await run(ROOT, server, "files", "check", "--verify")
        next((tmp_path / "files").rglob(parse_file_id(lost))).unlink()
        next((tmp_path / "files").rglob(parse_file_id(changed))).write_bytes(b"ch4nged")
        for command in (("files", "check", "--repair", backups), ("restore", backups, "--channel", "lunch")):
            assert "runs version 0.8, which cannot replace files" in await run(ROOT, server, *command, status=1)
    server.program = ROOT
    async with running(server):
        assert f"differs  {parse_file_id(changed)}" in await run(
            ROOT, server, "files", "check", "--repair", backups, status=1
        )
        assert [await download(url) for url in (lost, changed)] == [b"lost", b"ch4nged"]
