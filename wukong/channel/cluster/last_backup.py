"""The times of the last complete backup and of its last copy, in slot 0, so that every node can report overdue ones."""

from wukong.channel.commands import RecordBackup, RecordBackupCopy
from wukong.channel.rules import bounds
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.replies import DONE, Reply
from wukong.channel.schema.row_keys import seq_part
from wukong.channel.state import State


@rule(RecordBackup, bound=bounds.only_own_rows, subjects=NoSubjects.CANNOT_UNDO)
def record_backup(state: State, command: RecordBackup) -> Reply:
    """Store the time of a backup."""
    _advance_time(state, row_keys.LAST_BACKUP, command.at_ms)
    return DONE


@rule(RecordBackupCopy, bound=bounds.only_own_rows, subjects=NoSubjects.CANNOT_UNDO)
def record_backup_copy(state: State, command: RecordBackupCopy) -> Reply:
    """Store the time of the newest backup in a copy, or delete it."""
    if command.at_ms:
        _advance_time(state, row_keys.LAST_BACKUP_COPY, command.at_ms)
    else:
        state.delete(row_keys.LAST_BACKUP_COPY)
    return DONE


def _advance_time(state: State, key: bytes, at_ms: int) -> None:
    """Store a time, at most the log's time, unless a later one is stored.

    A stored time in the future is from a wrong clock, so any other replaces it."""
    at_ms = min(at_ms, state.now_ms)
    if not at_ms <= _read_time(state, key) <= state.now_ms:
        state.put(key, seq_part(at_ms))


def _read_time(state: State, key: bytes) -> int:
    return int.from_bytes(state.get(key) or b"", "big")


def last_backup_ms(state: State) -> int:
    """The time of the last complete backup, from slot 0, or 0 if none is recorded.

    After a wrong clock it can be in the future until the next backup."""
    return _read_time(state, row_keys.LAST_BACKUP)


def last_copy_ms(state: State) -> int:
    """Like `last_backup_ms`, for the last backup that was copied to another machine."""
    return _read_time(state, row_keys.LAST_BACKUP_COPY)


def was_restored(state: State) -> bool:
    """Whether the cluster was restored from a backup, which deletes the time of the last backup."""
    return state.get(row_keys.LINEAGE) is not None
