"""The time of the last complete backup: which backups count, and where an overdue one is reported."""

import asyncio
import errno
import json
import signal
from pathlib import Path

import pytest

from tests.backup.backup_files import select_backup
from tests.cli.conftest import RunWukong
from tests.support.cluster import running_cluster
from tests.support.forkserver import run_wukong
from tests.support.server import ServerProcess
from tests.support.waiting import until
from wukong.backup import manifest

METRIC = "wukong_last_backup_timestamp_seconds"


@pytest.mark.cluster
@pytest.mark.timeout(180)
async def test_every_node_reports_an_overdue_backup_also_after_a_restart(tmp_path: Path) -> None:
    settings = {"wukong": {"slotCount": 2, "backupOverdueAfter": "1s"}}
    with running_cluster(tmp_path / "nodes", settings=settings, proxied=False) as nodes:
        node, api = nodes[3], ("--api", nodes[3].http_url)

        def is_overdue() -> bool:
            return "backup" in {each["name"] for each in node.ask("/cluster/status")["troubles"]}

        assert node.metrics()[METRIC] == 0 and not is_overdue()
        assert run_wukong("backup", tmp_path / "backups", "--api", nodes[1].http_url)[0] == 0
        at_s = select_backup(tmp_path / "backups").manifest.at_ms / 1000
        await until(lambda: {each.metrics()[METRIC] for each in nodes} == {at_s})
        nodes.kill()
        await asyncio.to_thread(nodes.start)
        assert {each.metrics()[METRIC] for each in nodes} == {at_s}
        await until(is_overdue)
        for command in (["cluster", "status"], ["doctor"]):
            assert "a backup is overdue" in run_wukong(*command, *api)[1]
        await until(lambda: run_wukong("cluster", "status", "--check", *api)[0] == 0)
        node.settings["wukong"]["backupOverdueAfter"] = "off"
        node.write_config()
        node.signal(signal.SIGHUP)
        await until(lambda: not is_overdue())


@pytest.mark.slow
def test_a_site_without_a_backup_is_reported_from_its_beginning_and_a_trial_never(tmp_path: Path) -> None:
    settings = {"tokenAuthOn": True, "wukong": {"backupOverdueAfter": "1h"}}
    server = ServerProcess(tmp_path / "node", settings)

    def is_reported_after_start() -> bool:
        server.start()
        try:
            return "a backup is due" in run_wukong("doctor", "--api", server.http_url)[1]
        finally:
            server.stop()

    server.settings["wukong"]["trustedProxies"] = ["127.0.0.1"]
    assert not is_reported_after_start()
    server.before = "import time; time_ns = time.time_ns; time.time_ns = lambda: time_ns() + 7_200 * 10**9"
    assert is_reported_after_start()
    del server.settings["wukong"]["trustedProxies"]
    assert not is_reported_after_start()


def test_a_backup_that_cannot_be_synced_does_not_count(
    on_node: RunWukong, node: ServerProcess, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def fail_at_the_last_step(directory: Path) -> None:
        if directory == tmp_path:
            raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(manifest, "fsync_directory", fail_at_the_last_step)
    assert on_node("backup", tmp_path).exit_code == 1
    with node.open("/cluster/status", 5) as answer:
        assert json.load(answer)["last_backup"] is None


def test_a_backup_that_cannot_be_recorded_succeeds_with_a_warning(
    on_node: RunWukong, node: ServerProcess, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(manifest, "fsync_directory", lambda directory: node.kill())
    result = on_node("backup", tmp_path)
    node.start()
    assert result.exit_code == 0
    assert "the backup is complete, but the cluster could not record" in result.stderr
    assert on_node("backup", "verify", tmp_path).exit_code == 0
