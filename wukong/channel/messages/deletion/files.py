"""The rules that end files. Format 12.

The proposer knows from its configuration which files are due. It first has them marked as being deleted, then deletes
their bytes, and only then has their rows dropped. So a crash leaves no bytes behind, and no restore binds a file whose
bytes are about to go.
"""

from typing import Final

from msgspec.structs import replace

from wukong.channel.commands import DeleteFile, DropFiles, EraseFiles, ExpireFiles
from wukong.channel.messages.deletion.report_copies import has_copies
from wukong.channel.messages.files.ids import ID_CHARS
from wukong.channel.messages.files.rows import (
    FileRow,
    FileState,
    change_bound,
    read_file,
    uploader_digest,
    uploader_prefix,
    write_file,
)
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import Bound
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.ids import ChannelId
from wukong.channel.schema.replies import DONE, NOT_FOUND, Reply
from wukong.channel.schema.row_keys import channel_of_part, channel_part, prefix_end, seq_part
from wukong.channel.state import State, scan_page
from wukong.limits import FILES_PER_COMMAND

_EXPIRING_STATES: Final = frozenset(FileState) - {FileState.LIVE, FileState.DELETING}


def _files_bound(state: State, file_ids: list[str]) -> Bound:
    rows = (bounds.stored_row(state, row_keys.FILE + file_id.encode()) for file_id in file_ids)
    return change_bound(len(file_ids), 0) + bounds.total(rows)


def _rows_of(state: State, file_ids: list[str]) -> list[tuple[str, FileRow]]:
    return [(file_id, row) for file_id in dict.fromkeys(file_ids) if (row := read_file(state, file_id)) is not None]


def erasable_files(state: State, command: EraseFiles, *, limit: int) -> list[str]:
    """The first files within an erasure's scope that no message names."""
    prefix = uploader_prefix(uploader_digest(command.uid), channel_part(command.channel) if command.channel else b"")
    if command.seq:
        prefix += seq_part(command.seq)
    rows = state.scan(prefix, prefix_end(prefix), limit=limit)
    return [key[-ID_CHARS:].decode() for key, _ in rows]


def channels_with_erasable_files(state: State, uid: str, *, start: bytes, limit: int) -> tuple[set[ChannelId], bytes]:
    """Page of the channels in which a user has files that no message names (see queries.py). limit: files read."""
    keys, next_start = scan_page(state, uploader_prefix(uploader_digest(uid)), start, limit)
    rows = _rows_of(state, [key[-ID_CHARS:].decode() for key, _ in keys])
    return {channel_of_part(row.part) for _, row in rows}, next_start


@rule(
    EraseFiles,
    bound=lambda state, c: _files_bound(state, erasable_files(state, c, limit=FILES_PER_COMMAND)),
    subjects=NoSubjects.CANNOT_UNDO,
    is_valid=lambda c: c.channel is not None or not c.seq,
)
def erase_files(state: State, command: EraseFiles) -> Reply:
    """Give some of a user's unsent and released files the deadline of an erasure. The reply's count: their number."""
    rows = _rows_of(state, erasable_files(state, command, limit=FILES_PER_COMMAND))
    for file_id, row in rows:
        # Without all its bytes, it must not return to a restored message.
        seq = row.seq if row.state is FileState.RELEASED else 0
        write_file(state, file_id, row, replace(row, state=FileState.ERASED, since_ms=state.now_ms, seq=seq))
    return Reply.with_count(len(rows))


@rule(
    ExpireFiles,
    bound=lambda state, c: _files_bound(state, c.ids),
    subjects=NoSubjects.NOT_FROM_REQUEST,
    is_valid=lambda c: len(c.ids) <= FILES_PER_COMMAND and c.state in _EXPIRING_STATES,
)
def expire_files(state: State, command: ExpireFiles) -> Reply:
    """Begin to delete those of the files that have not changed since they became due.

    The file of a reported message begins its time again, so that its author cannot destroy the evidence."""
    for file_id, row in _rows_of(state, command.ids):
        if row.state == command.state and row.since_ms <= command.until_ms:
            if row.state is FileState.RELEASED and has_copies(state, row.part, row.seq):
                new = replace(row, since_ms=max(state.now_ms, command.until_ms + 1))
            else:
                new = replace(row, state=FileState.DELETING, since_ms=state.now_ms)
            write_file(state, file_id, row, new)
    return DONE


@rule(DeleteFile, bound=lambda state, c: _files_bound(state, [c.id]), subjects=NoSubjects.CANNOT_UNDO)
def delete_file(state: State, command: DeleteFile) -> Reply:
    """Begin to delete a file in any state. Its message stays as it is, and no backup brings the file back to it."""
    if (row := read_file(state, command.id)) is None:
        return Reply(NOT_FOUND)
    if row.seq:
        state.put(row_keys.FILE_BARRED + command.id.encode(), b"")
    if row.state is not FileState.DELETING:
        write_file(state, command.id, row, replace(row, state=FileState.DELETING, since_ms=state.now_ms))
    return DONE


@rule(
    DropFiles,
    bound=lambda state, c: _files_bound(state, c.ids),
    subjects=NoSubjects.NOT_FROM_REQUEST,
    is_valid=lambda c: len(c.ids) <= FILES_PER_COMMAND,
)
def drop_files(state: State, command: DropFiles) -> Reply:
    """Delete the rows of files whose bytes have left the store. The reply's count: their number."""
    rows = [(file_id, row) for file_id, row in _rows_of(state, command.ids) if row.state is FileState.DELETING]
    for file_id, row in rows:
        write_file(state, file_id, row, None)
    return Reply.with_count(len(rows))
