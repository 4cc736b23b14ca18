"""One directory of backups accompanies a rolling upgrade, while files are sent and downloaded through all nodes.

Afterwards, each backup and each time can be restored.
"""

import asyncio
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.released.file_traffic import FileTraffic
from tests.scenarios.backups import started, wukong
from tests.support.cluster import ClusterProcesses, NodeProcess, merged
from tests.support.files import file_settings
from tests.support.forkserver import forkserver
from tests.support.http import open_api
from tests.support.released import FORMATS, NEWEST, released_program
from tests.support.server import ROOT, ServerProcess
from tests.support.waiting import until
from wukong.backup.manifest import read_backup

SETTINGS = {"wukong": {"slotCount": 2}}
# One in each slot.
GROUPS = ("lunch", "news")
# Entries have whole milliseconds, so a time to restore keeps some distance from the messages around it.
MARGIN_S = 0.05


class Point(NamedTuple):
    """The arguments of a restore, the ids of exactly the messages that it has in GROUPS, and files that it needs."""

    arguments: list[object]
    message_ids: list[int]
    file_urls: list[str]


class Timeline:
    """Writes messages and takes backups."""

    def __init__(self, directory: Path, files: FileTraffic) -> None:
        self.directory = directory
        self.files = files
        self.points: list[Point] = []
        self._sent: list[int] = []

    async def write(self, node: NodeProcess) -> None:
        async with open_api(node.http_url) as api:
            for group in GROUPS:
                await api.add(group, ["ann"])
                self._sent.append((await api.send("ann", group, b"hello"))["message_id"])

    async def note_time(self, node: NodeProcess) -> None:
        """Add a point between two messages, which no backup ends at."""
        await self.write(node)
        urls = self.files.sent.copy()
        await asyncio.sleep(MARGIN_S)
        self.points.append(Point([self.directory, "--until", datetime.now(UTC).isoformat()], self._sent.copy(), urls))
        await asyncio.sleep(MARGIN_S)
        await self.write(node)

    async def back_up(self, program: Path, node: NodeProcess, *options: str) -> None:
        log, urls = self.directory.with_name(f"backup-{len(self.points)}.log"), self.files.sent.copy()
        command = forkserver(program).start(["backup", str(self.directory), "--api", node.http_url, *options], log)
        assert await asyncio.to_thread(command.wait) == 0, log.read_text()
        backup = read_backup(max(self.directory.glob("*Z")))
        assert bool(backup.manifest.base) == ("--incremental" in options)
        self.points.append(Point([backup.path], self._sent.copy(), urls))

    async def check_restore(self, point: Point, directory: Path) -> None:
        server = ServerProcess(directory, merged(SETTINGS, {"wukong": {"files": file_settings()}}))
        await wukong("restore", *point.arguments, "--data-dir", server.data_dir, "--files-dir", directory / "files")
        with started(server):
            async with open_api(server.http_url) as api:
                ids = [each["message_id"] for group in GROUPS for each in await api.history("ann", group)]
            assert sorted(ids) == sorted(point.message_ids), point.arguments
            await self.files.check(server, point.file_urls)


async def upgrade_with_backups(cluster: ClusterProcesses, timeline: Timeline, old: Path) -> None:
    first, second, third = cluster

    async def upgrade(node: NodeProcess) -> None:
        assert await asyncio.to_thread(node.stop) == 0, node.log_tail()
        node.program = ROOT
        await asyncio.to_thread(node.start)
        await asyncio.to_thread(node.wait_workers)
        await asyncio.to_thread(cluster.wait_healthy)
        await timeline.files.wait_for_each_node()

    await timeline.write(first)
    await timeline.back_up(old, first)
    await timeline.note_time(first)
    await timeline.back_up(old, first, "--incremental")

    # The old command meets a new node, which reads the log archive of its predecessor, and then the reverse.
    await timeline.note_time(first)
    await upgrade(first)
    await timeline.back_up(old, first, "--incremental")
    await timeline.note_time(first)
    await timeline.back_up(ROOT, second)

    await upgrade(second)
    await timeline.back_up(old, second)
    await timeline.note_time(second)
    await upgrade(third)
    await wukong("cluster", "upgrade", "--yes", "--api", third.http_url)
    await asyncio.to_thread(cluster.wait_format)
    await timeline.files.wait_for_each_node()
    await timeline.note_time(third)
    await timeline.back_up(ROOT, third, "--incremental")
    await timeline.write(third)
    await timeline.back_up(ROOT, third)


@pytest.mark.cluster
@pytest.mark.timeout(420)
async def test_an_upgrade_loses_no_file_and_its_backups_and_times_can_be_restored(tmp_path: Path) -> None:
    cluster = ClusterProcesses(tmp_path, settings=merged(SETTINGS, {"wukong": {"workers": 1}}), proxied=False)
    assert {cluster.slot(group) for group in GROUPS} == {0, 1}
    files = FileTraffic(cluster, is_private=True)
    timeline = Timeline(tmp_path / "backups", files)
    for node in cluster:
        node.program = released_program(NEWEST)
    try:
        await asyncio.to_thread(cluster.start)
        await until(lambda: all(node.ask("/cluster/status")["format"] == FORMATS[NEWEST] for node in cluster))
        for node in cluster:
            await asyncio.to_thread(node.wait_workers)
        async with timeline.files.flowing():
            await upgrade_with_backups(cluster, timeline, released_program(NEWEST))
        assert cluster.complaints() == []
    finally:
        cluster.close()
    for number, point in enumerate(timeline.points):
        await timeline.check_restore(point, tmp_path / f"restored-{number}")
