"""`wukong backup DIR`: takes a backup of a running cluster or of stopped nodes, and reports it."""

import shlex
import time
from pathlib import Path
from typing import Any

from rich.filesize import decimal

from wukong.backup.files.saving import FileSource
from wukong.backup.framing import GONE, UNREADABLE
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import Backup
from wukong.backup.times import format_time
from wukong.cli.backup.download import BackupDownload
from wukong.cli.backup.file_download import FileOptions
from wukong.cli.backup.file_report import LOST_IN_STORE, describe_files, warn_of_faults, warn_of_stopped_faults
from wukong.cli.backup.owner import give_to_owner
from wukong.cli.backup.shared import DIVERGED_WARNING, backup_json, show_progress
from wukong.cli.common.api_clients import FailoverClient
from wukong.cli.common.backup_session import START_TIMEOUT_S
from wukong.cli.common.output import (
    EXIT_REFUSED,
    Result,
    format_count,
    interruptible,
    os_errors_at,
    warn,
    warn_of_error,
)
from wukong.client.errors import ApiRefused


async def take_backup(
    admin: FailoverClient, directory: Path, *, is_incremental: bool, files: FileOptions | None = None
) -> tuple[Backup, Result]:
    """Back up a running cluster. The result fails if files are lacking. Raises the errors of `BackupDownload.run`."""
    started = time.monotonic()
    admin.timeout_s = START_TIMEOUT_S
    while True:
        try:
            with show_progress("backing up") as on_progress, os_errors_at(directory):
                download = BackupDownload(admin, on_progress, on_progress.show_files, files)
                backup = await download.run(directory, is_incremental=is_incremental)
            break
        except ApiRefused as refusal:
            # Backups that a node cancels for other reasons have the same status.
            if refusal.http_status != GONE or UNREADABLE not in refusal.msg or len(admin.nodes) == 1:
                raise
            damaged = admin.nodes.pop(0)
            await damaged.close()
            warn(f"{damaged.base_url} cannot read its data, so the backup starts again on the next node: {refusal.msg}")
    give_to_owner(backup.path)
    value, text = _summarize(backup, time.monotonic() - started)
    text += describe_files(backup, download.files.store_bytes)
    value |= {"full_reason": download.full_reason, "gap_from_ms": download.gap_from_ms}
    if download.gap_from_ms:
        warn(
            f"you cannot restore to a time between {format_time(download.gap_from_ms)} and this backup, because the "
            "node's Raft log no longer has all changes from that period. A purge or an almost full disk shortens that "
            "log. If neither happened, avoid such gaps by backing up more often and listing all nodes in --api"
        )
    if download.full_reason:
        text += f"\nThis is a full backup, because {download.full_reason}."
    if (fork := backup.manifest.parent) and download.is_first_of_branch:
        text += (
            f"\nThis cluster was restored from cluster {fork.cluster}, and its backups now continue that "
            "cluster's backups. Only if this is a rehearsal that you don't want to keep, run: "
            f"wukong backup retire {shlex.quote(str(backup.path))}"
        )
    return backup, Result(value, text, warn_of_faults(backup, download.files.faults, LOST_IN_STORE))


def back_up_stopped_node(directory: Path, data: list[Path], files: FileSource) -> Result:
    """Back up data directories. Says so if an earlier backup has more than they do. Fails if the log was unusable."""
    from wukong.backup import offline

    started = time.monotonic()
    with show_progress("reading") as on_progress, os_errors_at(directory), interruptible():
        files = files._replace(progress=on_progress.show_files)
        backup, late, source_nodes, faults, log_fault = offline.back_up_directories(directory, data, on_progress, files)
    give_to_owner(backup.path)
    value, text = _summarize(backup, time.monotonic() - started)
    text += describe_files(backup)
    if log_fault:
        warn(
            f"only the database was saved, because the log is unusable ({log_fault}). The backup can be restored, but "
            'the newest changes may be missing. Continue with "Recover from a damaged log" in docs/damaged-data.md'
        )
    else:
        text += f"\nIncludes {format_count(late, 'change')} that may not have been committed"
        text += "; senders may have got an acknowledgement." if late else "."
    branch = Lineage(directory).branch_of(backup)
    if branch.rollback and branch.backups == [backup]:
        warn(DIVERGED_WARNING)
    furthest = zip(branch.furthest, backup.manifest.slots, strict=True)
    ahead = [each.path.name for each, part in furthest if each.manifest.slots[part.slot].progress > part.progress]
    if ahead:
        text += (
            f"\nThese disks are behind an earlier backup: {', '.join(sorted(set(ahead)))} has newer data for "
            f"{format_count(len(ahead), 'slot')}. Restore {directory}, not this backup alone: each slot then comes "
            "from the backup with its newest data."
        )
    value |= {"late_entries": late, "slots_of": source_nodes, "slots_behind": len(ahead)}
    exit_status = warn_of_stopped_faults(backup, faults, files.directory)
    return Result(value, text, EXIT_REFUSED if log_fault else exit_status)


def back_up_stopped_log(directory: Path, data: Path) -> Result:
    """Back up the log of a stopped single server. The result fails if the log may have lost its end."""
    from wukong.backup.log_rescue import back_up_log

    started = time.monotonic()
    with show_progress("reading") as on_progress, os_errors_at(directory), interruptible():
        backup, lost_end = back_up_log(directory, data, on_progress)
    give_to_owner(backup.path)
    value, text = _summarize(backup, time.monotonic() - started)
    text += (
        "\nNo uploaded files were copied. If the server has any, leave them in place, restore with --without-files, "
        'and then run `wukong files adopt`. See "Recover a single server" in docs/damaged-data.md.'
    )
    if lost_end:
        warn(
            f"{lost_end}. The backup contains all earlier changes, and can be restored. The database may still have "
            'the newest changes, so follow "Recover from a damaged log" in docs/damaged-data.md'
        )
    return Result(value, text, EXIT_REFUSED if lost_end else 0)


def warn_of_other_histories(directory: Path) -> int:
    """Warn if a restore from the directory would have to choose between histories. Returns their number."""
    lineage = Lineage(directory)
    if len(histories := lineage.current_histories()) > 1:
        error = lineage.choice_error(histories)
        warn_of_error(f"the backup is complete, but {error}", error)
    return len(histories)


def _summarize(backup: Backup, took_s: float) -> tuple[dict[str, Any], str]:
    manifest = backup.manifest
    return backup_json(backup) | {"seconds": round(took_s, 3)}, (
        f"{backup.path}: {'incremental' if manifest.base else 'full'}, {format_count(len(manifest.slots), 'slot')}, "
        f"{manifest.pairs:,} rows and entries, {decimal(manifest.bytes)} in {decimal(manifest.size_bytes)}, "
        f"{took_s:.1f} s"
    )
