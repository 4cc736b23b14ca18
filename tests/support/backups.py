"""Backup sources over an in-memory node, including its logs."""

from pathlib import Path

from tests.support.stack import Stack
from wukong.api.admin.backup import BackupOptions, Backups
from wukong.backup.checkpoint import Checkpoints
from wukong.node.archive.files import ArchiveFiles
from wukong.node.archive.reader import LogReader
from wukong.node.view_space import ViewSpace
from wukong.raft.log import REGULAR, GroupLog


def backups_of(
    stack: Stack,
    *,
    cluster: int,
    space: ViewSpace | None = None,
    checkpoints: Checkpoints | None = None,
    **options: int,
) -> tuple[Backups, list[GroupLog]]:
    logs = [GroupLog(slot) for slot in range(stack.node.slot_count)]
    for log in logs:
        # The stack's log has no first entry of its own.
        log._rebase(0, 0)
    backups = Backups(
        node=stack.node,
        store=stack.store,
        log_reader=LogReader(ArchiveFiles(Path("never-written"), len(logs), disk=0), logs),
        cluster=cluster,
        version="0",
        clock=stack.clock,
        space=space,
        checkpoints=checkpoints,
        options=BackupOptions(**options),
    )
    return backups, logs


def write_logs(stack: Stack, logs: list[GroupLog]) -> None:
    """Copy the stack's committed entries into the logs."""
    for log in logs:
        for entry in stack.log.entries:
            if entry.group == log.group and entry.index == log.last_index + 1:
                log.add(bytes((REGULAR,)) + entry.data, entry.index, entry.term)
