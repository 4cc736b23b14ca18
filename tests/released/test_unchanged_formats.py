"""Operators can roll back to these releases at any time, even with an installation that today's version created."""

import asyncio
import json
from pathlib import Path

import pytest

from tests.released.installations import restore_options
from tests.released.test_file_backups import run
from tests.released.test_mixed_versions import NEWER_COMMANDS
from tests.released.test_released_files import wait_for_store
from tests.released.test_search_index import find
from tests.released.write import call_of
from tests.scenarios.backups import started
from tests.support.files import download, file_settings, upload
from tests.support.http import open_api, payload_of
from tests.support.released import FORMATS, NEWEST, released_program
from tests.support.server import ROOT, ServerProcess
from tests.support.waiting import TIMEOUT_S
from wukong.backup import manifest, slot_file
from wukong.channel.schema.formats import NEWEST_FORMAT

WITH_LAST_RELEASED_FORMAT = [version for version in FORMATS if FORMATS[version] == FORMATS[NEWEST]]
pytestmark = [pytest.mark.timeout(300), pytest.mark.parametrize("release", WITH_LAST_RELEASED_FORMAT)]

CHAT = {"channel_id": "lunch", "channel_type": 2}


def make_server(directory: Path) -> ServerProcess:
    return ServerProcess(directory, {"wukong": {"slotCount": 2, "files": file_settings(access="members")}})


async def send_menu(server: ServerProcess, number: int) -> None:
    """Send the chat's next file, and check that the server has, finds and serves all files up to this number."""
    async with open_api(server.http_url) as api:
        await wait_for_store(api)
        if number == 1:
            await api.create("lunch", ["ann"])
        url = await upload(api, "ann", "lunch", b"menu %d" % number, "menu.pdf")
        await api.send("ann", "lunch", json.dumps({"type": 8, "url": url, "name": "menu.pdf"}).encode())

        numbers = list(range(1, number + 1))
        urls = [json.loads(payload_of(each))["url"] for each in await api.history("ann", "lunch")]
        with_keys = await api.post("/user/call", call_of("ann", "file_urls", **CHAT, urls=urls))
        assert [await download(url) for url in with_keys["urls"]] == [b"menu %d" % each for each in numbers]
        async with asyncio.timeout(TIMEOUT_S):
            while sorted(await find(api, "menu")) != numbers:
                await asyncio.sleep(0.05)


def test_the_log_and_the_backups_have_the_formats_of_the_release(release: str) -> None:
    consequence = f"operators could no longer roll back to {release}"
    assert FORMATS[release] == NEWEST_FORMAT, consequence
    assert NEWER_COMMANDS[release] == (), consequence
    assert (manifest.FORMAT, slot_file.VERSION) == (1, 1), consequence


@pytest.mark.slow
async def test_both_versions_take_turns_with_a_data_directory_its_search_index_and_its_files(
    tmp_path: Path, release: str
) -> None:
    server, released = make_server(tmp_path), released_program(release)
    with started(server):
        await send_menu(server, 1)
        await run(ROOT, server, "cluster", "upgrade", "--yes")
    (marker := server.data_dir / "search/not rebuilt").touch()

    # The kills leave entries in the log that the other version must apply.
    for number, program in enumerate((released, ROOT, released), start=2):
        server.program = program
        try:
            server.start()
            await send_menu(server, number)
        finally:
            server.kill()
    assert marker.exists()
    assert server.complaints() == []


@pytest.mark.slow
async def test_the_release_continues_todays_backups_and_both_versions_restore_them(
    tmp_path: Path, release: str
) -> None:
    server, released = make_server(tmp_path), released_program(release)
    (backups := tmp_path / "backups").mkdir()
    count = 0
    for server_program in (ROOT, released):
        server.program = server_program
        with started(server):
            # Backups may be taken on another machine, which is rolled back earlier or later.
            await send_menu(server, count := count + 1)
            await run(ROOT, server, "backup", "job", backups)
            await send_menu(server, count := count + 1)
            await run(released, server, "backup", backups, "--incremental")
            *_, todays, continued = (each.backup.manifest for each in manifest.list_backups(backups))
            assert continued.base == todays.id
            await run(released, server, "backup", "job", backups)

    for name, program in (("released", released), ("today", ROOT)):
        restored = make_server(tmp_path / name)
        restored.program = program
        await run(program, server, "restore", backups, *restore_options(restored.directory, release))
        with started(restored):
            await send_menu(restored, count + 1)
