"""The backup job notices a second history in its restic repository, and raises no alarm for a single one."""

import shutil
import sys
from pathlib import Path

import pytest

from tests.scenarios.recovery.accidents import steps
from tests.scenarios.recovery.accidents.commands import Done
from tests.scenarios.recovery.accidents.site import Site
from tests.support.server import ROOT

pytestmark = [pytest.mark.timeout(400), pytest.mark.skipif(sys.platform != "linux", reason="the job is for Linux")]


def run_job(site: Site, directory: Path | None = None) -> Done:
    return site.wukong("backup", "job", directory or site.backups, *site.cluster.api)


def succeed(done: Done) -> None:
    assert done.status == 0, done.output


def before_next_copy(site: Site, script: str) -> None:
    """Run a shell script once, when the job has compared the snapshots and is about to copy."""
    hook, restic = site.shell.new_path("hook"), site.backups.with_name("restic")
    hook.write_text(script)
    call = f"[ $1 = backup ] && mv {hook} {hook}.done 2>/dev/null && NOW=$EARLIER sh -e {hook}.done >&2\nexec "
    restic.write_text(restic.read_text().replace("exec ", call))


def test_after_a_rollback_the_job_fails_until_the_operator_has_taken_its_steps(backed_up_site: Site) -> None:
    site = backed_up_site
    snapshot = steps.take_snapshot(site)
    site.chat()
    site.copy_elsewhere()
    lost, copied_ms = site.cluster.history, site.cluster.call("/cluster/status")["last_backup"]["copy_at_ms"]
    steps.boot_with_backups(site, snapshot)
    site.chat()
    site.resolve_divergence(lost)
    assert site.cluster.call("/cluster/status")["last_backup"]["copy_at_ms"] < copied_ms
    refusal = site.try_restore()
    assert refusal.output.count("diverged from another branch") >= 2 and "old copy" not in refusal.output
    site.choose_history(refusal)
    succeed(run_job(site))


def test_a_clone_that_copies_at_the_same_moment_is_noticed_in_that_run(backed_up_site: Site) -> None:
    site = backed_up_site
    snapshot = steps.take_snapshot(site)
    site.chat()
    site.back_up_by_hand("--incremental")
    other = shutil.copytree(site.backups, site.shell.new_path("other"))
    steps.boot_with_backups(site, snapshot)
    tags = ",".join(site.list_snapshots()[-1]["tags"])
    before_next_copy(site, f"cd {other}; restic backup . --host wukong --tag {tags}")
    first, second = run_job(site), run_job(site)
    assert first.reports_divergence and second.reports_divergence, first.output + second.output
    assert first.commands_after("Fetch the other branch") == second.commands_after("Fetch the other branch") != []


def test_deleted_backups_and_foreign_snapshots_raise_no_alarm(backed_up_site: Site) -> None:
    site = backed_up_site
    site.chat()
    succeed(run_job(site))
    shutil.rmtree(max(site.backups.glob("*Z")))
    succeed(run_job(site))
    site.back_up_by_hand()
    site.must("backup", "prune", site.backups, "--keep=1")
    site.shell.paste(f"NOW='2021-01-01 00:00:00' restic backup {site.cluster.store.path}")
    before_next_copy(site, "kill -9 $PPID")
    assert "the copy has failed" in run_job(site).output
    succeed(run_job(site))


def test_two_machines_can_back_up_one_cluster_into_one_repository(backed_up_site: Site) -> None:
    site, other = backed_up_site, backed_up_site.shell.new_path("other")
    other.mkdir()
    site.chat()
    succeed(run_job(site, other))
    # The other machine backs up and copies after this one's backup, but before its comparison.
    restic = site.backups.with_name("restic")
    job = f"{sys.executable} -m wukong backup job {other} {' '.join(site.cluster.api)}"
    hook = f"[ $1 = unlock ] && mkdir {other}.ran 2>/dev/null && (cd {ROOT}; NOW=$EARLIER {job} >&2)\nexec "
    restic.write_text(restic.read_text().replace("exec ", hook))
    done = run_job(site)
    succeed(done)
    assert done.stdout.count(": incremental") == 2, done.output
    succeed(run_job(site, other))
    # Without a new backup, this machine's directory must not become the newest snapshot.
    site.chat()
    succeed(run_job(site, other))
    api, snapshot_ids = site.cluster.api, {each["id"] for each in site.list_snapshots()}
    site.cluster.stop()
    done = site.wukong("backup", "job", site.backups, *api)
    assert "nothing was copied" in done.output
    assert {each["id"] for each in site.list_snapshots()} == snapshot_ids


def test_a_restore_of_the_last_backup_raises_no_alarm_with_an_empty_directory(backed_up_site: Site) -> None:
    site = backed_up_site
    site.cluster.kill()
    site.start_restored(site.record.present()[-1])
    shutil.rmtree(site.backups)
    site.backups.mkdir()
    site.chat()
    succeed(run_job(site))


@pytest.mark.parametrize("keeps_directory", [True, False])
def test_after_a_restore_to_an_earlier_time_the_job_succeeds_once_the_operator_has_retired_the_rest(
    backed_up_site: Site, keeps_directory: bool
) -> None:
    site = backed_up_site
    site.chat()
    site.copy_elsewhere()
    *_, earlier, last = site.record.present()
    site.cluster.kill()
    site.start_restored(earlier)
    if keeps_directory:
        site.back_up_by_hand()
    else:
        shutil.rmtree(site.backups)
        site.backups.mkdir()
        site.resolve_divergence(last.history)
    site.must("backup", "retire", last.path)
    site.record.retired.add(last)
    for _ in range(2):
        succeed(site.job(is_daily=True))


def test_a_restore_from_outdated_backups_is_reported_even_if_the_first_comparison_fails(backed_up_site: Site) -> None:
    site = backed_up_site
    site.chat()
    site.copy_elsewhere()
    *_, outdated, last = site.record.present()
    site.cluster.kill()
    shutil.rmtree(last.path)
    site.start_restored(outdated)
    restic = site.backups.with_name("restic")
    script = restic.read_text()
    restic.write_text(script.replace("exec ", "[ $1 = ls ] && exit 1\nexec "))
    first = run_job(site)
    restic.write_text(script)
    second = run_job(site)
    assert second.status and "has diverged" in second.output
    assert first.status and "copied the directory" in first.output and "restic tag" in first.output


def test_the_job_of_a_stopped_server_copies_its_last_backup_once_and_raises_no_alarm(backed_up_site: Site) -> None:
    site = backed_up_site
    site.back_up_by_hand("--incremental")
    old_job = "backup", "job", shutil.copytree(site.backups, site.shell.new_path("old")), *site.cluster.api
    site.recover(site.record.present()[-1])
    # The new machine makes its first copy at the same moment.
    tags = ",".join(site.list_snapshots()[-1]["tags"])
    before_next_copy(site, f"cd {site.backups}; restic backup . --host wukong --tag {tags}")
    assert "copied the directory" in site.wukong(*old_job).output
    assert "already has all backups" in site.wukong(*old_job).output
    succeed(run_job(site))
    assert "has changes that" in site.wukong(*old_job).output
