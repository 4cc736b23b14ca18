"""The rules of an upload. The log learns of a file before the store does, so no bytes are left without a row."""

from msgspec.structs import replace

from wukong.channel.commands import BeginUpload, FinishUpload, ReserveFile, ReviveFile
from wukong.channel.messages.files.ids import is_file_id, named_files
from wukong.channel.messages.files.rows import FileRow, FileState, read_file, uploader_digest, write_file
from wukong.channel.messages.messages import undeleted_message
from wukong.channel.rules import bounds
from wukong.channel.rules.bounds import Bound
from wukong.channel.rules.registry import NoSubjects, rule
from wukong.channel.schema import row_keys
from wukong.channel.schema.effects import Message
from wukong.channel.schema.formats import FILE_DIGEST_FORMAT
from wukong.channel.schema.replies import DONE, NOT_FOUND, UPLOAD_EXPIRED, UPLOAD_USED, Reply
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State
from wukong.limits import UPLOAD_ADDRESS_MS


@rule(ReserveFile, bound=bounds.only_own_rows, subjects=NoSubjects.HAS_OWN_ID, is_valid=lambda c: is_file_id(c.id))
def reserve_file(state: State, command: ReserveFile) -> Reply:
    """Create the row of a new file. The right to post is judged when a message names it."""
    if read_file(state, command.id) is not None:
        return Reply(UPLOAD_USED)
    part, uploader = channel_part(command.channel), uploader_digest(command.uid)
    row = FileRow(FileState.RESERVED, state.now_ms, part, uploader, 0, command.size_bytes, command.media_type)
    write_file(state, command.id, None, row)
    return DONE


@rule(ReviveFile, bound=bounds.only_own_rows, subjects=NoSubjects.HAS_OWN_ID)
def revive_file(state: State, command: ReviveFile) -> Reply:
    """Begin the upload of a backup's copy of a deleted file, if a restored message names it. It may be repeated."""
    part = channel_part(command.channel)
    if (message := message_wanting_file(state, part, command.seq, command.id)) is None:
        return Reply(NOT_FOUND)
    uploader = uploader_digest(message.from_uid)
    new = FileRow(
        FileState.RECEIVING, state.now_ms, part, uploader, command.seq, command.size_bytes, command.media_type
    )
    old = read_file(state, command.id)
    if old is not None and replace(old, since_ms=state.now_ms) != new:
        return Reply(UPLOAD_USED)
    write_file(state, command.id, old, new)
    return DONE


def message_wanting_file(state: State, part: bytes, seq: int, file_id: str) -> Message | None:
    """The message with this seq, if it names a file that was not deleted on request."""
    message = undeleted_message(state, part, seq)
    is_named = message is not None and file_id in named_files(message.payload, state.settings.format)
    return message if is_named and state.get(row_keys.FILE_BARRED + file_id.encode()) is None else None


def check_upload(row: FileRow | None, now_ms: int) -> Reply | FileRow:
    """The row of a file whose upload may begin, or else the reply that refuses it."""
    if row is None:
        return Reply(NOT_FOUND)
    if row.state is not FileState.RESERVED:
        return Reply(UPLOAD_USED)
    return row if now_ms < row.since_ms + UPLOAD_ADDRESS_MS else Reply(UPLOAD_EXPIRED)


def _row_bound(state: State, c: BeginUpload | FinishUpload) -> Bound:
    return bounds.stored_row(state, row_keys.FILE + c.id.encode())


@rule(BeginUpload, bound=_row_bound, subjects=NoSubjects.HAS_OWN_ID)
def begin_upload(state: State, command: BeginUpload) -> Reply:
    """Use up a file's upload address, so that only one request ever writes its bytes."""
    row = check_upload(read_file(state, command.id), state.now_ms)
    if isinstance(row, Reply):
        return row
    write_file(state, command.id, row, replace(row, state=FileState.RECEIVING))
    return DONE


@rule(FinishUpload, bound=_row_bound, subjects=NoSubjects.HAS_OWN_ID)
def finish_upload(state: State, command: FinishUpload) -> Reply:
    """Note that a file's bytes are durable. NOT_FOUND: it is deleted, so the proposer has to delete them again."""
    row = read_file(state, command.id)
    if row is None or row.state is FileState.DELETING:
        return Reply(NOT_FOUND)
    if row.state is not FileState.RECEIVING:
        return Reply(UPLOAD_USED)
    digest = command.digest if state.settings.format >= FILE_DIGEST_FORMAT else b""
    new = replace(row, state=FileState.UNSENT, digest=digest)
    if row.seq:
        # The message may have lost a revived file again during its upload.
        message = message_wanting_file(state, row.part, row.seq, command.id)
        is_named = message is not None and uploader_digest(message.from_uid) == row.uploader
        new = replace(new, state=FileState.LIVE if is_named else FileState.RELEASED, since_ms=state.now_ms)
    write_file(state, command.id, row, new)
    return DONE
