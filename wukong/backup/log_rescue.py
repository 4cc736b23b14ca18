"""Continues the backups of a stopped single server from its log alone, for when its database is damaged.

A sole voter commits every entry that it has written, so the result is an ordinary incremental backup.
"""

import sys
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from wukong import __version__
from wukong.backup.branch import Branch
from wukong.backup.continuity import Log
from wukong.backup.disks import DiskLog, open_database, open_log
from wukong.backup.files.selection import last_store_kind, plan_files
from wukong.backup.lineage import Lineage
from wukong.backup.manifest import (
    Backup,
    Manifest,
    ProgressCallback,
    SlotPart,
    backup_name,
    new_backup,
    new_manifest,
    write_manifest,
)
from wukong.backup.offline import save_entries
from wukong.backup.origins import OriginReader
from wukong.backup.replay import read_entries
from wukong.channel.commands import Command, PutCopy, RaiseFormat
from wukong.channel.copies import COPY_SETTINGS
from wukong.channel.schema.rows import decode_settings
from wukong.errors import DataError
from wukong.node.archive.files import ReadOnlyArchiveFiles
from wukong.store.clock_file import encode_jumps, read_clock_file

_ADVICE: Final = (
    'Nothing was saved. Keep the data directory, and see "If the log can\'t be saved" in docs/damaged-data.md'
)


class LogBackup(NamedTuple):
    """Result of a backup from the log."""

    backup: Backup
    lost_end: str
    """Why the log may have had further entries. Empty if there is no sign of that."""


def back_up_log(directory: Path, folder: Path, progress: ProgressCallback = lambda size: None) -> LogBackup:
    """Create an incremental backup, without uploaded files, from the log in a data directory.

    Blocks, and doesn't change the data directory. Raises DataError or OSError, and leaves no files then.
    """
    with ExitStack() as stack:
        disk = open_log(folder, stack)
        if any(log.voters() != (disk.info.node_id,) for log in disk.logs):
            raise DataError(
                f"{disk.path} belongs to a node of a cluster, but --data with --incremental is only for a single "
                'server. Follow "Replace a disk" in docs/node-failures.md, which copies the data from the other nodes'
            )
        lineage = Lineage(directory)
        branch = _find_branch(lineage, disk)
        base = _find_intact_base(branch, progress)
        earlier, now_ms = lineage.newest_first(), time.time_ns() // 1_000_000
        store = last_store_kind(earlier)
        with new_backup(directory, now_ms) as target:
            manifest = new_manifest(
                [_save_slot(target, disk, base, slot, progress) for slot in range(branch.slot_count)],
                base=base.manifest.id,
                cluster=branch.cluster,
                epoch=branch.epoch,
                rollback=branch.rollback,
                **branch.identity._asdict(),
                node=disk.info.node_id,
                version=__version__,
                entries=base.manifest.entries,
                began_ms=base.manifest.began_ms,
                at_ms=now_ms,
                clock=encode_jumps(read_clock_file(disk.path)),
                files=plan_files(store, are_wanted=False, earlier=earlier) if store else None,
            )
            manifest = _complete_from_entries(Backup(target, manifest), base.manifest, branch)
            lost_end = _describe_lost_end(disk)
            write_manifest(target, manifest)
        return LogBackup(Backup(directory / backup_name(now_ms), manifest), lost_end)


def _find_branch(lineage: Lineage, disk: DiskLog) -> Branch:
    """Return the branch that the log continues. Raises DataError."""
    ends = [disk.find_end(slot) for slot in range(disk.info.slot_count)]
    branches = [each for each in lineage.branches_of(disk.cluster, "") if each.slot_count == len(ends)]
    if not branches:
        raise DataError(f"{lineage.directory} has no backup of the server in {disk.path}. {_ADVICE}")
    for branch in branches:
        # Like a running cluster, a sole voter can't be behind its own backups.
        if branch.is_continued_by(Log(ends, disk.find_entry, is_running=True)):
            return branch
    raise DataError(
        f"the log in {disk.path} doesn't continue the backups in {lineage.directory}: it is older than they are, or "
        f"has a different history. {_ADVICE}"
    )


def _find_intact_base(branch: Branch, progress: ProgressCallback) -> Backup:
    """Return the newest backup that can be restored, after reading its files. Raises DataError."""
    for backup in reversed(branch.backups):
        if all(branch.intact_stretch_to(backup, slot, progress) for slot in range(branch.slot_count)):
            return backup
    raise DataError(f"this server has no intact backup; `wukong backup verify` shows the damage. {_ADVICE}")


def _save_slot(target: Path, disk: DiskLog, base: Backup, slot: int, progress: ProgressCallback) -> SlotPart:
    previous = base.manifest.slots[slot]
    if (part := save_entries(target, disk, previous, progress)) is None:
        raise DataError(
            f"the log in {disk.path} doesn't reach back to the last intact backup, {base.path}: entries of slot {slot} "
            f"were deleted or are damaged. {_ADVICE}"
        )
    return replace(part, checksum=previous.end.checksum if part.is_empty_log else disk.find_end(slot).checksum)


def _complete_from_entries(backup: Backup, base: Manifest, branch: Branch) -> Manifest:
    """Add the times, incarnations and log format, which other backups take from the rows. Raises DataError."""
    manifest = backup.manifest
    reader = OriginReader({each.manifest.id: each for each in branch.backups})
    parts, log_format, began_ms = [], manifest.entries, manifest.began_ms
    for part, previous in zip(manifest.slots, base.slots, strict=True):
        newest_ms = previous.time_ms
        for entry in read_entries(backup.path / part.file, part):
            for pack in entry.packs:
                newest_ms = max(newest_ms, pack.now_ms)
                log_format = max([log_format, *map(_format_set_by, pack.commands)])
        began_ms = max(began_ms, newest_ms)
        origins = reader.read(backup, part.slot)
        present = sorted((each.incarnation, node, each.last) for node, each in origins.present.items())
        # If the clock went back, the slot's time stays unknown, because a wrong one would count as evidence of a fork.
        is_time_known = part.is_empty_log or newest_ms == origins.time_ms
        parts.append(replace(part, time_ms=newest_ms if is_time_known else 0, incarnations=present))
    return replace(manifest, slots=parts, entries=log_format, began_ms=min(began_ms, manifest.at_ms))


def _format_set_by(command: Command) -> int:
    if isinstance(command, PutCopy) and command.kind == COPY_SETTINGS:
        return decode_settings(command.value).format
    return command.format if isinstance(command, RaiseFormat) else 0


def _describe_lost_end(disk: DiskLog) -> str:
    """Look for signs that the log was longer once, because its checksums can't show that."""
    archive = ReadOnlyArchiveFiles(disk.path / "archive", len(disk.logs), disk.info.disk)
    archive.load([sys.maxsize] * len(disk.logs))
    reached = [last for _, last in archive.ranges]
    with suppress(DataError, OSError), ExitStack() as stack:
        database = open_database(disk, stack)
        for slot, index in enumerate(reached):
            reached[slot] = max(index, database.read_applied(slot)[0])
    if any(index > log.last_index for index, log in zip(reached, disk.logs, strict=True)):
        return "the end of the log is damaged or missing, so the newest changes are lost"
    if disk.torn_bytes:
        return (
            f"the last {disk.torn_bytes:,} bytes of the log are unreadable. If a power loss or a full disk interrupted "
            "that write, it was never acknowledged. Otherwise, its changes are lost"
        )
    return ""
