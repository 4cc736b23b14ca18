"""The job of docs/backup.md, with the test's paths and server, and a local restic repository."""

import fcntl
import json
import os
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.support.debian import program
from tests.support.forkserver import forkserver
from tests.support.pages import DOCS, blocks_of
from tests.support.server import ROOT, ServerProcess
from wukong.backup.manifest import list_backups

pytestmark = [pytest.mark.timeout(400), pytest.mark.skipif(sys.platform != "linux", reason="the job is for Linux")]
TOKEN = "an-operator-s-token"


def block_with(text: str) -> str:
    page = (DOCS / "backup.md").read_text() + (DOCS / "backup-jobs.md").read_text()
    (found,) = [each.text for each in blocks_of(page) if text in each.text]
    return found


CRON_JOB = block_with("* * *").split("\n0 * * * * ")[1]


class Machine:
    """A directory with the installed job and its settings, and a running server."""

    def __init__(self, folder: Path, node: ServerProcess) -> None:
        self.folder, self.node = folder, node
        self.backups, self.bin = folder / "backups", folder / "bin"
        self.backups.mkdir()
        self.bin.mkdir()
        (self.bin / "wukong").write_text(f'#!/bin/sh\nexec {shlex.quote(sys.executable)} -m wukong "$@"\n')
        (self.bin / "wukong").chmod(0o755)
        (self.bin / "wukong-backup").symlink_to(ROOT / "deploy/wukong-backup.sh")
        self.configure(WUKONG_API=node.http_url, WUKONG_TOKEN=TOKEN)
        # Local time is about 16:00, so that the job's day does not change during a test.
        self.configure(TZ=f"TEST{time.gmtime().tm_hour - 16}")

    def configure(self, block: str = "", **values: object) -> None:
        """Append a block of the page to the settings, and then values that replace its placeholders."""
        with (self.folder / "backup.env").open("a") as file:
            file.writelines([block, *(f"{name}={value}\n" for name, value in values.items())])

    def run(self, text: str, *, succeeds: bool = True) -> str:
        """Run commands with an environment as small as cron's. Returns their stdout, or of a failure its stderr."""
        text = text.replace(" /etc/wukong/", " /").replace(" /", f" {self.folder}/")
        environment = {"PATH": f"{self.bin}:{os.defpath}", "PYTHONPATH": str(ROOT), "HOME": str(self.folder)}
        done = subprocess.run(
            ["sh", "-ec", text], env=environment, cwd=self.folder, capture_output=True, text=True, check=False
        )
        assert (done.returncode == 0) == succeeds, f"{text}\n{done.stdout}\n{done.stderr}"
        return done.stdout if succeeds else done.stderr

    def restic(self, arguments: str) -> str:
        return self.run(f"set -a; . /etc/wukong/backup.env; restic {arguments}")

    def snapshots(self) -> list[dict]:
        return json.loads(self.restic("snapshots --json"))

    def begin_next_day(self) -> None:
        (self.backups / ".last-full-day").write_text("2020-01-01\n")

    def kinds(self) -> list[str]:
        manifests = [each.backup.manifest for each in list_backups(self.backups) if each.backup]
        return ["incremental" if each.base else "full" for each in manifests]


@pytest.fixture
def machine(starts_server: None, tmp_path: Path, own_server: Callable[..., ServerProcess]) -> Machine:
    node = own_server(managerToken=TOKEN, wukong={"slotCount": 2})
    node.start()
    return Machine(tmp_path, node)


@pytest.fixture
def with_restic(machine: Machine) -> Machine:
    """A machine whose job has made its first copy."""
    (machine.bin / "restic").symlink_to(program("restic", "restic"))
    machine.configure(block_with("RESTIC_REPOSITORY="), RESTIC_REPOSITORY=machine.folder / "repository")
    machine.run(block_with("restic init"))
    return machine


def test_the_job_makes_up_for_a_failed_full_backup(machine: Machine) -> None:
    machine.configure(KEEP_FULL_BACKUPS=1)
    machine.run(CRON_JOB)
    machine.run(CRON_JOB)
    machine.begin_next_day()
    with (machine.backups / ".lock").open() as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        assert "another backup job" in machine.run(CRON_JOB, succeeds=False)
    machine.configure(WUKONG_API=f"{machine.node.http_url}/wrong")
    machine.run(CRON_JOB, succeeds=False)
    assert machine.kinds() == ["full", "incremental"]
    machine.configure(WUKONG_API=machine.node.http_url)
    machine.run(CRON_JOB)
    assert machine.kinds() == ["full"]


def test_the_job_warns_when_an_hourly_backup_becomes_a_full_one(machine: Machine) -> None:
    mail_of_cron = f"exec 2>&1; {CRON_JOB}"
    assert machine.run(mail_of_cron) == machine.run(mail_of_cron) == ""
    machine.run("set -a; . /etc/wukong/backup.env; wukong purge --yes")
    assert "took a full backup instead" in machine.run(mail_of_cron)
    assert machine.kinds() == ["full", "incremental", "full"]


def test_a_wrong_setting_fails_the_job_but_not_its_backup(machine: Machine) -> None:
    machine.configure(KEEP_FULL_BACKUPS="seven", RESTIC_PASSWORD="'a password'\r", AWS_PROFILE="backups\r")
    errors = machine.run(CRON_JOB, succeeds=False)
    assert 'KEEP_FULL_BACKUPS is "seven"' in errors and "RESTIC_PASSWORD" in errors and "Unix line ends" in errors
    assert "the copy has failed: there is a carriage return at the end of AWS_PROFILE" in errors
    assert machine.kinds() == ["full"]


def test_a_backup_that_is_damaged_on_the_disk_takes_the_place_of_no_other(machine: Machine) -> None:
    machine.configure(KEEP_FULL_BACKUPS=1)
    machine.run(CRON_JOB)
    (first,) = machine.backups.glob("*Z")
    machine.begin_next_day()
    damage = "import wukong.backup.slot_file as m; m.sync_file = lambda fd: __import__('os').pwrite(fd, b'xx', 40)"
    arguments = "backup", "job", str(machine.backups), "--keep=1", f"--api={machine.node.http_url}", f"--token={TOKEN}"
    assert forkserver(ROOT).start(list(arguments), machine.folder / "log", damage).wait(90) == 1
    assert "the new backup failed verification" in (machine.folder / "log").read_text()
    assert list(machine.backups.glob("*Z")) == [first]


def test_the_service_reads_the_settings_as_cron_does(machine: Machine) -> None:
    unit = (ROOT / "deploy/wukong-backup.service").read_text()
    (command,) = re.findall(r"^ExecStart=/bin/(.*)", unit, re.MULTILINE)
    machine.configure(block="export WUKONG_API=http://127.0.0.1:1\n")
    assert "127.0.0.1:1" in machine.run(command, succeeds=False)


def test_once_there_was_a_copy_the_job_and_the_cluster_notice_that_copies_stop(with_restic: Machine) -> None:
    machine = with_restic

    def last_backup() -> dict[str, int]:
        with machine.node.open("/cluster/status", 5) as answer:
            return json.load(answer)["last_backup"]

    copied_ms = last_backup()["at_ms"]
    machine.configure(RESTIC_PASSWORD="wrong")
    assert "the copy has failed" in machine.run(CRON_JOB, succeeds=False)
    machine.configure(RESTIC_PASSWORD="", RESTIC_REPOSITORY="")
    assert "earlier runs copied the backups" in machine.run(CRON_JOB, succeeds=False)
    assert last_backup()["copy_at_ms"] == copied_ms < last_backup()["at_ms"]
    machine.configure(RESTIC_REPOSITORY="none")
    machine.run(CRON_JOB)
    assert last_backup()["copy_at_ms"] == 0


def test_restic_forgets_old_snapshots_of_this_installation_only(with_restic: Machine) -> None:
    machine = with_restic
    (own,) = machine.snapshots()
    assert own["hostname"] == "wukong"
    other = machine.folder / "other" / "2020-01-01T000000.000Z"
    other.mkdir(parents=True)
    (other / "manifest.json").write_text("{}")
    old = "--host former --time '2020-01-01 00:00:00'"
    machine.restic(f"backup /backups --tag wukong {old}")
    machine.restic(f"backup /backups --tag unrelated {old}")
    machine.restic(f"backup /other --tag wukong {old}")
    machine.restic(f"backup /other --tag wukong,installation=real {old.replace('2020', '2019')}")
    machine.restic(f"backup /backups --tag {','.join(own['tags'])} --time '2100-01-01 00:00:00'")
    machine.restic(f"backup /backups --tag {','.join(own['tags'])} --time '2021-01-01 00:00:00'")
    machine.configure(KEEP_SNAPSHOTS="2h")
    machine.begin_next_day()
    assert "2 snapshots of another installation (real, untagged)" in machine.run(CRON_JOB, succeeds=False)
    snapshots = machine.snapshots()
    former = sorted((each["tags"], Path(each["paths"][0]).name) for each in snapshots if each["hostname"] == "former")
    assert former == [(["unrelated"], "backups"), (["wukong"], "other"), (["wukong", "installation=real"], "other")]
    assert own["id"] in [each["id"] for each in snapshots], "a snapshot from the future makes no other one old"
    latest = json.loads(machine.restic("snapshots --json --tag wukong latest"))
    assert latest[0]["time"] < "2100"


def test_no_snapshot_is_deleted_when_the_clock_may_have_jumped(with_restic: Machine) -> None:
    machine = with_restic
    (own,) = machine.snapshots()
    machine.restic(f"backup /backups --tag {','.join(own['tags'])} --time '2020-01-01 00:00:00'")
    machine.restic(f"forget {own['id']}")
    for _ in range(2):
        machine.begin_next_day()
        machine.run(CRON_JOB)
    assert len(machine.snapshots()) == 3
