"""The steps of `wukong setup --restore` that read the restic repository. They run as the server's user."""

import os
import shutil
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from datetime import datetime, timedelta
from pathlib import Path
from typing import Final

import msgspec
from rich.filesize import decimal

from wukong.backup.manifest import UNFINISHED
from wukong.cli.backup import restic
from wukong.cli.backup.job_directory import JobDirectory
from wukong.cli.backup.saved_settings import fetch_settings
from wukong.cli.common.output import format_count, os_errors_at, warn
from wukong.cli.setup.child import report_progress
from wukong.cli.setup.restore_refusals import WRITTEN_PROCEDURE, Refusal
from wukong.errors import WukongError
from wukong.limits import MAX_CLOCK_AHEAD_MS

_STAGING_FOLDER: Final = f"fetched{UNFINISHED}"
"""In the backup directory. The job neither copies it nor takes it for a backup."""


class Found(msgspec.Struct):
    """The newest contents of the repository."""

    snapshot: restic.Snapshot | None = None
    """That of the backups. None without restic."""
    settings: dict[str, bytes] = {}
    settings_at_ms: int = 0


def find_newest(job_settings: str, backups: Path) -> Found:
    """Choose the snapshot of the backups, and fetch the settings. job_settings: the text of backup.env."""
    _export(job_settings)
    if not restic.is_configured() or os.environ.get("RESTIC_REPOSITORY") == restic.NO_COPIES:
        return Found()
    report_progress("reading the repository")
    with _open_repository(
        backups,
        "Check the repository's address and password in the job's settings, and that the user wukong can reach it. "
        "For S3, also check the AWS_ variables. For SFTP, that user needs your saved directory /var/lib/wukong/.ssh",
    ) as repository:
        snapshots, saved = repository.list_snapshots(), repository.list_settings()
    # The snapshot of a server that has started empty may contain only that server's backups.
    if len(installations := {each.installation or "untagged" for each in snapshots}) > 1:
        raise Refusal(f"the repository has snapshots of several installations ({', '.join(sorted(installations))})")
    if any(restic.DIVERGED_TAG in each.tags for each in snapshots):
        raise Refusal("the backups in the repository have diverged")
    if not (usable := [each for each in snapshots if not each.is_misdated]):
        raise WukongError(
            f"the restic repository contains no backups. Check its address, or to use those in {backups}, set "
            f"RESTIC_REPOSITORY={restic.NO_COPIES} in the job's settings"
        )
    newest = usable[-1]
    limit = datetime.now().astimezone() + timedelta(milliseconds=MAX_CLOCK_AHEAD_MS)
    # The job marks only its own cluster's snapshots as misdated, so this one may be from before an earlier recovery.
    if newest.time > limit:
        raise Refusal(
            f"snapshot {newest.id[:8]} is dated in the future, so it may not be the newest (check this machine's clock)"
        )
    if not (saved := [each for each in saved if each.installation == newest.installation and each.time <= limit]):
        return Found(newest)
    with _open_repository(backups, "Check the connection and the free space in /tmp") as repository:
        return Found(newest, fetch_settings(repository, saved[-1]), int(saved[-1].time.timestamp() * 1000))


def fetch_backups(job_settings: str, backups: Path, snapshot: restic.Snapshot) -> None:
    """Add the backups that the directory lacks. Each appears only when it is complete, so none is fetched twice."""
    _export(job_settings)
    staging = backups / _STAGING_FOLDER
    with _open_repository(backups, f"Check the connection and the free space in {backups}") as repository:
        shutil.rmtree(staging, ignore_errors=True)
        names, present = repository.list_folders(snapshot), set(os.listdir(backups))
        if skipped := names & present:
            warn(
                f"{backups} already has {format_count(len(skipped), 'backup')} of the repository. If the local copies "
                "may be incomplete or damaged, pass an empty directory with --backups"
            )
        if names <= present:
            return
        try:
            free_bytes = shutil.disk_usage(backups).free
            with ThreadPoolExecutor() as pool:
                fetching = pool.submit(repository.fetch_all, snapshot, staging, skipped)
                # restic 0.14 doesn't report the progress of a restore.
                while wait([fetching], timeout=0.5).not_done:
                    fetched_bytes = max(0, free_bytes - shutil.disk_usage(backups).free)
                    report_progress(f"fetching the backups: about {decimal(fetched_bytes)}")
                fetching.result()
            # restic doesn't sync its files, so a power failure could leave empty ones in a backup that looks complete.
            os.sync()
            for name in sorted(names - present):
                (staging / name).rename(backups / name)
        finally:
            shutil.rmtree(staging, ignore_errors=True)


@contextmanager
def _open_repository(backups: Path, advice: str) -> Iterator[restic.Repository]:
    with os_errors_at(backups), JobDirectory(backups).lock() as lock:
        try:
            yield restic.Repository(backups, "", "", lock)
        except restic.Failure as failure:
            error = WukongError(f"{failure}. {advice}. Then run the command again")
            error.add_note(f"  If the repository is damaged, follow the written procedure: {WRITTEN_PROCEDURE}")
            raise error from None


def _export(job_settings: str) -> None:
    """Set the variables of backup.env, which a shell reads just as it does for the job."""
    script = "set -a; . /dev/stdin >&2; exec /usr/bin/env -0"
    shell = subprocess.run(
        ["/bin/sh", "-ec", script], input=os.fsencode(job_settings), stdout=subprocess.PIPE, check=False
    )
    if shell.returncode:
        raise ValueError("a shell cannot read the job's settings; correct the line that its message above specifies")
    os.environb.update(each.partition(b"=")[::2] for each in shell.stdout.split(b"\0") if each)
