"""One directory of backups accompanies a rolling upgrade. Afterwards, each backup and each time can be restored."""

import asyncio
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.scenarios.backups import started
from tests.support.cluster import ClusterProcesses, NodeProcess
from tests.support.forkserver import forkserver, run_wukong
from tests.support.http import open_api
from tests.support.released import FORMATS, NEWEST, released_program
from tests.support.server import ROOT, ServerProcess
from tests.support.waiting import until
from wukong.backup.manifest import read_backup
from wukong.channel.schema.formats import FINAL_FORMAT

SETTINGS = {"wukong": {"slotCount": 2, "upgradeDelay": "1s"}}
# One in each slot.
GROUPS = ("lunch", "news")
# Entries have whole milliseconds, so a time to restore keeps some distance from the messages around it.
MARGIN_S = 0.05


class Timeline:
    """Writes messages and takes backups. points: arguments of a restore, with the ids of the messages that it needs."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.points: list[tuple[list[object], list[int]]] = []
        self._sent: list[int] = []

    async def write(self, node: NodeProcess) -> None:
        async with open_api(node.http_url) as api:
            for group in GROUPS:
                await api.add(group, ["ann"])
                self._sent.append((await api.send("ann", group, b"hello"))["message_id"])

    async def note_time(self, node: NodeProcess) -> None:
        """Add a point between two messages, which no backup ends at."""
        await self.write(node)
        await asyncio.sleep(MARGIN_S)
        self.points.append(([self.directory, "--until", datetime.now(UTC).isoformat()], self._sent.copy()))
        await asyncio.sleep(MARGIN_S)
        await self.write(node)

    async def back_up(self, program: Path, node: NodeProcess, *options: str) -> None:
        log = self.directory.with_name(f"backup-{len(self.points)}.log")
        command = forkserver(program).start(["backup", str(self.directory), "--api", node.http_url, *options], log)
        assert await asyncio.to_thread(command.wait) == 0, log.read_text()
        backup = read_backup(max(self.directory.glob("*Z")))
        assert bool(backup.manifest.base) == ("--incremental" in options)
        self.points.append(([backup.path], self._sent.copy()))


async def upgrade(cluster: ClusterProcesses, node: NodeProcess) -> None:
    assert await asyncio.to_thread(node.stop) == 0, node.log_tail()
    node.program = ROOT
    await asyncio.to_thread(node.start)
    await asyncio.to_thread(cluster.wait_healthy)


async def read_restored_ids(directory: Path, arguments: list[object]) -> list[int]:
    server = ServerProcess(directory, SETTINGS)
    status, _, errors = run_wukong("restore", *arguments, "--data-dir", server.data_dir)
    assert status == 0, errors
    with started(server):
        async with open_api(server.http_url) as api:
            return [each["message_id"] for group in GROUPS for each in await api.history("ann", group)]


@pytest.mark.cluster
@pytest.mark.timeout(300)
async def test_backups_and_times_from_before_during_and_after_an_upgrade_can_be_restored(tmp_path: Path) -> None:
    cluster = ClusterProcesses(tmp_path, settings=SETTINGS, proxied=False)
    assert {cluster.slot(group) for group in GROUPS} == {0, 1}
    old, timeline = released_program(NEWEST), Timeline(tmp_path / "backups")
    first, second, third = cluster
    for node in cluster:
        node.program = old
    try:
        await asyncio.to_thread(cluster.start)
        await until(lambda: all(node.ask("/cluster/status")["format"] == FORMATS[NEWEST] for node in cluster))
        await timeline.write(first)
        await timeline.back_up(old, first)
        await timeline.note_time(first)
        await timeline.back_up(old, first, "--incremental")

        # The old command meets a new node, which reads the log archive of its predecessor, and then the reverse.
        await timeline.note_time(first)
        await upgrade(cluster, first)
        await timeline.back_up(old, first, "--incremental")
        await timeline.note_time(first)
        await timeline.back_up(ROOT, second)

        await upgrade(cluster, second)
        await timeline.note_time(second)
        await upgrade(cluster, third)
        await until(lambda: all(node.ask("/cluster/status")["format"] == FINAL_FORMAT for node in cluster))
        await timeline.note_time(third)
        await timeline.back_up(ROOT, third, "--incremental")
        await timeline.write(third)
        await timeline.back_up(ROOT, third)
        assert cluster.complaints() == []
    finally:
        cluster.close()
    for number, (arguments, sent) in enumerate(timeline.points):
        assert sorted(await read_restored_ids(tmp_path / f"restored-{number}", arguments)) == sorted(sent), arguments
