"""The command with which the job and the manual fetch a snapshot into an existing directory."""

import asyncio
import shutil
from pathlib import Path

import pytest

from tests.cli.backup.file_site import Site
from tests.support.debian import program
from tests.support.files import stored_files
from tests.support.server import ROOT
from wukong.cli.backup.conflicts import fetch_command


@pytest.mark.slow
async def test_fetching_a_snapshot_keeps_linked_uploads_and_adds_missing_ones(
    site: Site, tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PATH", str(Path(program("restic", "restic")).parent), prepend=":")
    monkeypatch.setenv("RESTIC_PASSWORD", "password")
    for name in ("RESTIC_REPOSITORY", "RESTIC_CACHE_DIR"):
        monkeypatch.setenv(name, str(tmp_path_factory.mktemp("restic")))
    await site.upload(b"photo")
    folders = [(await site.back_up()).path for _ in range(3)]
    directory = folders[0].parent

    async def run(command: str) -> None:
        process = await asyncio.create_subprocess_shell(command, cwd=directory)
        assert await process.wait() == 0

    await run("restic init && restic backup .")
    shutil.rmtree(folders[-1])
    await run(fetch_command("latest", directory))
    assert [stored_files(each) for each in folders] == [{b"photo"}] * 3


@pytest.mark.parametrize("page", ["clones.md", "restoring.md", "zh/clones.md", "zh/restoring.md"])
def test_the_manual_gives_the_same_command_as_the_job(page: str) -> None:
    assert fetch_command("SNAPSHOT_ID", Path("/backups")) in (ROOT / "docs" / page).read_text(encoding="utf-8")
