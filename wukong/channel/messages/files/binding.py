"""Binds files to the message that names them, and releases them when it no longer does.

Formats before 12 have no rows of files, so nothing here changes what they write. Only binding depends on the format:
a message has no live file beyond those that its format finds, so a release may always search as the newest one does.
"""

from collections.abc import Iterable

from msgspec.structs import replace

from wukong.channel.messages.files.ids import FILE_MARKER, named_files
from wukong.channel.messages.files.rows import FileRow, FileState, change_bound, read_file, uploader_digest, write_file
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import NOTHING, Bound
from wukong.channel.schema.effects import Message
from wukong.channel.schema.formats import THREADS_FORMAT
from wukong.channel.schema.ids import ChannelId, home_of
from wukong.channel.schema.row_keys import channel_of_part, channel_part
from wukong.channel.state import State


def is_upload_for(row: FileRow, part: bytes, uid: str) -> bool:
    """Whether a file was uploaded for this channel and sender. An unsent file suits all threads of its chat."""
    is_here = row.part == part or (not row.seq and row.part == _home_part(part))
    return is_here and row.uploader == uploader_digest(uid)


def is_in_chat(row: FileRow, part: bytes) -> bool:
    """Whether a file and a channel belong to the same chat, as its threads do."""
    return _home_part(row.part) == _home_part(part)


def _home_part(part: bytes) -> bytes:
    return channel_part(home_of(channel_of_part(part)))


def bind_files(state: State, part: bytes, message: Message, *, is_restored: bool = False) -> None:
    """Make the files live that a stored message names, if they were uploaded for its chat and sender.

    Other ids are mere links. A file that has been sent returns only to its own message, and an erased one only if
    that message is restored."""
    seq = message.message_seq
    returning = (FileState.RELEASED, FileState.ERASED) if is_restored else (FileState.RELEASED,)
    for file_id in named_files(message.payload, state.settings.format):
        row = read_file(state, file_id)
        if row is None or not is_upload_for(row, part, message.from_uid):
            continue
        if row.part != part and state.settings.format < THREADS_FORMAT:
            continue
        if row.state is FileState.UNSENT or (row.state in returning and row.seq == seq):
            new = replace(row, state=FileState.LIVE, since_ms=state.now_ms, part=part, seq=seq)
            write_file(state, file_id, row, new)


def release_files(state: State, part: bytes, message: Message, *, is_erasure: bool = False) -> int:
    """Stop serving the files of a message that is deleted or erased. Returns the work in rows."""
    new_state = FileState.ERASED if is_erasure else FileState.RELEASED
    return _release(state, part, message.message_seq, named_files(message.payload), new_state)


def rebind_files(state: State, part: bytes, old: Message, new: Message) -> None:
    """Release and bind files when a message gets another payload."""
    kept = named_files(new.payload, state.settings.format)
    dropped = (file_id for file_id in named_files(old.payload) if file_id not in kept)
    _release(state, part, old.message_seq, dropped, FileState.RELEASED)
    bind_files(state, part, new)


def _release(state: State, part: bytes, seq: int, file_ids: Iterable[str], new_state: FileState) -> int:
    count = 0
    for file_id in file_ids:
        row = read_file(state, file_id)
        if row is not None and row.state is FileState.LIVE and (row.part, row.seq) == (part, seq):
            write_file(state, file_id, row, replace(row, state=new_state, since_ms=state.now_ms))
            count += 1
    return change_bound(count, 0).rows


def binding_bound(channel: ChannelId, payload: bytes) -> Bound:
    """Binding or releasing the files of a payload."""
    return change_bound(len(named_files(payload)), bounds.size_of(channel.id)) if FILE_MARKER in payload else NOTHING
