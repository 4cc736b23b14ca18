"""What `wukong backup` says about the users' files of a new backup."""

from pathlib import Path
from typing import Final

from rich.filesize import decimal

from wukong.backup.files.saved import read_file_list
from wukong.backup.files.saving import FileFaults
from wukong.backup.manifest import Backup
from wukong.cli.backup.shared import name_files
from wukong.cli.common.output import EXIT_REFUSED, format_count, warn

LOST_IN_STORE: Final = (
    "The file store has lost or damaged them. List them with `wukong files check --verify`, and restore them from "
    "other backups with `--repair`. Use `wukong files delete` only for files that you cannot recover"
)


def describe_files(backup: Backup, store_bytes: int = 0) -> str:
    """A further line for the summary of a backup. store_bytes: the size of the cluster's files, if that is known."""
    if (files := backup.manifest.files) is None:
        return ""
    size = f" ({decimal(store_bytes)})" if store_bytes else ""
    if files.skips_bucket:
        return (
            f"\nThe users' files{size} are left out, because version 0.8 left their bucket out of these backups. To "
            "include them from now on, make room for them, and set BACKUP_FILES=true or pass --files once."
        )
    if files.is_left_out:
        return f"\nThe users' files{size} are left out, as --without-files or BACKUP_FILES says."
    text = f"\n{format_count(files.count, 'further file' if backup.manifest.base else 'file')}, {decimal(files.bytes)}"
    return text + (f"; {files.lacking:,} lacking." if files.lacking else ".")


def warn_of_faults(backup: Backup, faults: FileFaults, advice: str) -> int:
    """Warn of damaged and lacking files, and return the exit status. advice: for files that the store lacks."""
    if faults.damaged_copies_count:
        files = format_count(faults.damaged_copies_count, "file")
        warn(
            f"earlier backups have missing or damaged copies of at least {files}, which the new backup does not "
            "depend on. Run `wukong backup verify` on each earlier backup to list the affected files, and check the "
            "backup disk"
        )
    if not (backup.manifest.files and (count := backup.manifest.files.lacking)):
        return 0
    if faults.damaged_count:
        warn(
            f"the file store contains {format_count(faults.damaged_count, 'damaged file')}, which could not be backed "
            "up: the checksum has changed since the upload. Check the disk of the file store"
        )
    if faults.problem:
        advice = f"They could not be saved: {faults.problem}. The next backup will try again"
    lacking = [each for each in read_file_list(backup) if not each.sha256]
    names = name_files(lacking) if lacking else format_count(count, "file")
    warn(f"the backup has all messages, but lacks {names}. {advice}")
    return EXIT_REFUSED


def warn_of_stopped_faults(backup: Backup, faults: FileFaults, files_dir: Path | None) -> int:
    """Like `warn_of_faults`, for a backup of stopped nodes. Files that only their bucket has are no failure."""
    if backup.manifest.files and backup.manifest.files.store == "bucket" and not faults.problem:
        advice = (
            "These files are only in the S3 bucket, which a backup with --data does not read. The next backup of a "
            "running node copies them"
        )
        warn_of_faults(backup, faults, advice)
        return 0
    advice = "Repeat the command with --files-dir and their directory, or with --bucket if they are in a bucket"
    return warn_of_faults(backup, faults, f"{files_dir} has no intact copy of these files" if files_dir else advice)
