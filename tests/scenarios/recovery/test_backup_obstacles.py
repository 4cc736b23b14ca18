"""Nothing in the backup directory stops the job: it saves the messages, copies them, and says how to fix the rest."""

import os
import shutil
import sys
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.scenarios.recovery.accidents.commands import Done
from tests.scenarios.recovery.accidents.site import Site
from tests.support import second_user
from tests.support.second_user import NOBODY, give_to
from tests.support.server import ROOT
from wukong.backup.manifest import Backup, list_backups

pytestmark = [
    pytest.mark.timeout(400),
    pytest.mark.skipif(
        sys.platform != "linux" or not second_user.is_available(), reason="this user cannot run the job as another user"
    ),
]


@pytest.fixture
def site(backed_up_site: Site) -> Iterator[Site]:
    with backed_up_site.job_as_second_user():
        yield backed_up_site


def backups_of(site: Site) -> list[Backup]:
    return [each.backup for each in list_backups(site.backups) if each.backup]


def run_job(site: Site) -> Done:
    """Run the job, and check that it has saved a new message in a backup that it has copied."""
    site.cluster.send("red", "ann", f"text {time.monotonic()}", b"", None)
    before = backups_of(site)
    done = site.wukong("backup", "job", site.backups, *site.cluster.api)
    newest = backups_of(site)[-1]
    assert newest not in before and "Traceback" not in done.output, done.output
    assert f"/{newest.path.name}/manifest.json" in site.shell.restic("ls", "--no-lock", "--no-cache", "latest").output
    assert site.wukong("restore", newest.path, "--dry-run").status == 0
    return done


def fix_as_told(site: Site, done: Done) -> None:
    assert done.status == 1, done.output
    for line in done.commands_after("To fix this, run as root"):
        site.shell.paste(line)
    done = run_job(site)
    assert done.status == 0, done.output


def test_the_job_goes_on_beside_backups_and_state_files_of_root(site: Site) -> None:
    oldest, newest = backups_of(site)
    give_to(0, newest.path, *site.backups.glob(".l*"))
    (site.backups / "notes").mkdir(0o700)
    (site.backups / "2999-01-01T000000.000Z").mkdir(0o700)
    done = run_job(site)
    assert all(name in done.output for name in (newest.path.name, ".lock", ".last-full-day")), done.output
    assert "incomplete, because restic could not read the files" in done.output
    # Without its record of the day, the job must not take a full backup and prune every hour.
    assert backups_of(site)[-1].manifest.base == oldest.manifest.id
    for line in done.commands_after("To fix this, run as root"):
        site.shell.paste(line)
    done = run_job(site)
    assert "2999-01-01T000000.000Z is not a readable backup" in done.output
    fix_as_told(site, done)
    assert site.wukong("restore", site.backups, "--dry-run").status == 0


def test_no_backup_builds_on_one_with_unreadable_files(site: Site) -> None:
    (backups_of(site)[-1].path / "slot-000.rows").chmod(0)
    done = run_job(site)
    newest = backups_of(site)[-1]
    assert not newest.manifest.base
    copy = next(newest.path.glob("files/*/*"))
    copy.chmod(0)
    done = run_job(site)
    assert str(copy) in done.output
    fix_as_told(site, done)


def test_fifos_and_folders_in_the_place_of_files_block_nothing(site: Site) -> None:
    oldest, newest = backups_of(site)
    replaced = [newest.path / "files.jsonl", newest.path / "slot-000.rows", next(oldest.path.glob("files/*/*"))]
    for path in (*replaced, oldest.path / "manifest.json", site.backups / ".lock", site.backups / ".last-full-day"):
        path.unlink()
        os.mkfifo(path, 0o666)
    (site.backups / ".last-copy-day").unlink()
    (site.backups / ".last-copy-day").mkdir()
    fix_as_told(site, run_job(site))


def test_stray_files_are_no_failure_and_take_the_place_of_no_backup(site: Site) -> None:
    (site.backups / "lost+found").mkdir(0o700)
    (site.backups / "2020-notes.txt").write_text("hello")
    (site.backups / os.fsdecode(b"caf\xe9\n")).mkdir()
    os.mkfifo(site.backups / "2021-fifo")
    for name, target in {"1-broken": "nowhere", "2-loop": "2-loop", "3-hidden": "lost+found/x"}.items():
        (site.backups / name).symlink_to(target)
    (site.backups / "latest").symlink_to(backups_of(site)[-1].path)
    kept = backups_of(site)
    assert site.wukong("backup", "prune", site.backups, "--keep=2").status == 0
    assert len(kept) == 2 and backups_of(site) == kept
    (site.backups / ".last-full-day").unlink()
    done = run_job(site)
    assert done.status == 0, done.output


def test_folders_that_cannot_be_deleted_keep_no_other_backup_from_expiring(site: Site) -> None:
    oldest, newest = backups_of(site)
    interrupted = site.backups / "2020-01-01T000000.000Z.unfinished"
    shutil.copytree(newest.path, interrupted)
    for path in (*interrupted.iterdir(), interrupted):
        os.utime(path, (0, 0))
    (site.backups / ".last-full-day").unlink()
    done = run_job(site)
    assert f"{interrupted} cannot be deleted" in done.output and not oldest.path.exists()
    (site.backups / ".last-full-day").unlink()
    fix_as_told(site, done)
    assert not interrupted.exists()


def test_root_leaves_nothing_that_the_owner_of_the_directory_cannot_use(site: Site) -> None:
    site.shell.is_nobody = False
    Path(site.shell.variables["TMPDIR"]).chmod(0o700)
    site.chat()
    for path in site.backups.glob(".l*"):
        path.unlink()
    site.must("backup", "job", site.backups, *site.cluster.api)
    site.must("backup", site.backups, *site.cluster.api)
    site.chat()
    site.cluster.stop()
    # Only root can read this server's data.
    site.must("backup", site.backups, "--data", site.cluster.nodes[0].data_dir, *site.cluster.store.backup_options)
    repository = Path(site.shell.variables["RESTIC_REPOSITORY"])
    assert {each.lstat().st_uid for folder in (site.backups, repository) for each in folder.rglob("*")} == {NOBODY}


def test_a_job_that_root_has_always_run_can_still_read_its_backups(backed_up_site: Site) -> None:
    site = backed_up_site
    os.chown(site.backups, NOBODY, NOBODY)
    done = site.shell.wukong(ROOT, "backup", "job", site.backups, *site.cluster.api)
    assert done.status == 0 and backups_of(site)[-1].manifest.base, done.output
