"""A start raises an old release's data to today's oldest format, with the same result as the last release's upgrade."""

import asyncio
import shutil
import signal
from pathlib import Path
from typing import Any

import pytest

from tests.released.installations import copied_server, restore_options, run, server_for
from tests.released.test_released_data import OWN_FILES_URL, differences, without_blocked_unread
from tests.released.write import BACKUPS, DATA, clock_of, read, reads_of
from tests.scenarios.backups import started, wukong
from tests.support.http import open_api
from tests.support.released import FORMATS, NEWEST, released_program
from tests.support.server import ROOT, ServerProcess, changed
from wukong.backup.manifest import list_backups
from wukong.channel.schema.formats import OLDEST_SERVED_FORMAT

pytestmark = [pytest.mark.slow, pytest.mark.timeout(300)]

SLOT_COUNT = 16
TIMES_OF_THE_REQUEST = (".coverage:", ".tombstones_retained_since:")
RAISED_BY_A_RESTORE = (".next_update_cursor:", ".cursor:", ".epoch:", ".key_version:", ".tag:")


def kill_when_raised(count: int) -> str:
    """Return code for ServerProcess.before that raises the slots one by one, and sends SIGKILL after `count` of them.

    With 0, the log has only the decision to raise the format."""
    return f"""{changed("wukong.node.copy_propagator.MAX_COPIES_IN_FLIGHT", 1)}
import os, signal
from wukong.channel.copies import decided_settings
from wukong.channel.schema.rows import decode_settings
from wukong.node.node import Node

def apply_and_kill(node, entries, apply=Node.apply):
    apply(node, entries)
    is_decided, value = decided_settings(node.states[0])
    raised = sum(state.settings.format == {OLDEST_SERVED_FORMAT} for state in node.states)
    if is_decided and decode_settings(value).format == {OLDEST_SERVED_FORMAT} and raised >= {count}:
        print("killed with", raised, "of", len(node.states), "slots raised", flush=True)
        os.kill(os.getpid(), signal.SIGKILL)

Node.apply = apply_and_kill
"""


def clock_at_recording(version: str) -> str:
    return clock_of(version) if version in BACKUPS else ""


def make_server(directory: Path, version: str) -> ServerProcess:
    server = copied_server(directory, version)
    server.before = clock_at_recording(version)
    return server


async def read_answers(server: ServerProcess, version: str) -> list[Any]:
    async with open_api(server.http_url) as api:
        assert (await api.get("/cluster/status"))["format"] == OLDEST_SERVED_FORMAT
        return await read(api, reads_of(version))


def assert_equal(today: list[Any], expected: list[Any], *, ignored: tuple[str, ...] = ()) -> None:
    ignored = (*TIMES_OF_THE_REQUEST, OWN_FILES_URL, *ignored)
    assert [each for each in differences(today, expected) if not any(field in each for field in ignored)] == []


@pytest.mark.parametrize("version", DATA)
async def test_the_answers_equal_those_of_the_last_release_after_its_upgrade_also_after_kills(
    tmp_path: Path, version: str
) -> None:
    released = make_server(tmp_path / "released", version)
    released.program = released_program(NEWEST)
    with started(released):
        await run(released.program, released, "cluster", "upgrade", "--yes")
        expected = without_blocked_unread(await read_answers(released, version), version)

    with started(server := make_server(tmp_path / "today", version)):
        today = await read_answers(server, version)
    # A client gets an entry again if its tag has changed, so a version may compute tags in its own way.
    assert_equal(today, expected, ignored=(".tag:",))
    if FORMATS[version] >= OLDEST_SERVED_FORMAT:
        return

    server = make_server(tmp_path / "killed", version)
    for count in (0, 1, SLOT_COUNT // 2, SLOT_COUNT):
        server.before = clock_at_recording(version) + kill_when_raised(count)
        server.launch()
        assert await asyncio.to_thread(server.wait, 90) == -signal.SIGKILL, server.log_tail()
        assert f"killed with {count} of {SLOT_COUNT} slots raised" in server.log_tail()
    server.before = clock_at_recording(version)
    with started(server):
        assert_equal(await read_answers(server, version), today)


@pytest.mark.parametrize("version", BACKUPS)
async def test_an_incremental_backup_continues_a_full_backup_of_the_release(tmp_path: Path, version: str) -> None:
    """Its entries come from the release's log and log archive, and include the migration."""
    full, backups = min(BACKUPS[version].glob("*Z")), tmp_path / "backups"
    shutil.copytree(full, backups / full.name)
    with started(server := make_server(tmp_path / "migrated", version)):
        await run(ROOT, server, "backup", backups, "--incremental")
        expected = await read_answers(server, version)
    first, second = (each.backup.manifest for each in list_backups(backups))
    assert second.base == first.id

    restored = server_for(tmp_path / "restored", version)
    restored.before = server.before
    await wukong("restore", backups, *restore_options(restored.directory, version))
    with started(restored):
        assert_equal(await read_answers(restored, version), expected, ignored=RAISED_BY_A_RESTORE)
