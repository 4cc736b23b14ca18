"""The routes with which back ends, hooks and moderators send and read files."""

from typing import Annotated, Final

import msgspec
from aiohttp import web

from wukong.api.data.channel_names import channel_for_user, check_channel_type, parse_operator_channel
from wukong.api.data.slots import check_new_id
from wukong.api.files.downloads import send_file
from wukong.api.files.files import Files, parse_file_id
from wukong.api.files.media import BYTES_TYPE
from wukong.api.files.uploads import UploadTarget, check_new_file, reserve_file
from wukong.api.http.body import Uint8, Uint64
from wukong.api.http.fields import CHANNEL_TYPE, STORED_ID
from wukong.api.http.request import CHANNEL_ID_MISSING, refuse_if, require
from wukong.api.http.route import EXAMPLE_GROUP, Refusal, get, post
from wukong.channel.messages.deletion.report_copies import copy_prefix
from wukong.channel.messages.files.binding import is_in_chat
from wukong.channel.messages.files.ids import slot_of_file
from wukong.channel.messages.files.rows import FileRow, FileState
from wukong.channel.messages.messages import undeleted_message
from wukong.channel.schema.field_types import MAX_I63
from wukong.channel.schema.ids import has_reserved_characters
from wukong.channel.schema.row_keys import channel_part
from wukong.channel.state import State, scan_page
from wukong.channel.users.report_rows import context_seqs, is_reported, may_have_shown
from wukong.constants import GROUP

FILE: Final = "The file's URL, or the file id from that URL"
BYTES_ANSWER: Final = {"answers": (bytes,), "content_type": BYTES_TYPE, "other": dict.fromkeys((403, 404), Refusal)}
_SEARCHED_COPIES_COUNT: Final = 256
"""A message has a copy for each of its versions that was reported."""


class UploadBody(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    from_uid: Annotated[str, "The sender of the message that will contain the file; ____system by default"] = ""
    channel_id: Annotated[str, "As for /message/send: a group's id, or the uid of the recipient"]
    channel_type: Annotated[int, CHANNEL_TYPE]
    name: Annotated[str, "The file name, which becomes part of the URL"] = ""
    type: Annotated[str, "The media type. By default, it is derived from the file name's extension"] = ""
    size: Annotated[int, "The file's exact size in bytes"]


class FileQuery(msgspec.Struct):
    file: Annotated[str, FILE]


class ReportedFileQuery(FileQuery):
    channel_id: Annotated[
        str, f"The reported message's channel, if the file doesn't belong to that message. {STORED_ID}"
    ] = ""
    channel_type: Annotated[Uint8, "2 by default"] = GROUP
    message_seq: Annotated[Uint64, "With channel_id: the seq of the reported message"] = 0


class FileRoutes:
    def __init__(self, files: Files) -> None:
        self._files = files

    @post(
        "/file/upload",
        example={**EXAMPLE_GROUP, "from_uid": "alice", "name": "menu.png", "type": "image/png", "size": 48_213},
        other=dict.fromkeys((403, 413, 507), Refusal),
        strict=True,
        coded_errors=(400, 503),
        is_routine=True,
    )
    async def upload(self, body: UploadBody) -> UploadTarget:
        """Get the upload and download URLs for a new file that you will attach to a message.

        The file can be sent in the chat or in any of its threads. It doesn't count against any user's quota.
        """
        require(body.channel_id, CHANNEL_ID_MISSING)
        refuse_if(
            has_reserved_characters(body.channel_id),
            "channel_id must be a group's id or the recipient's uid, without @, # or &",
        )
        refuse_if(body.size < 0, "size must be the file's size in bytes, and must not be negative")
        files = self._files
        uid = check_new_id(body.from_uid) if body.from_uid.strip() else files.slots.settings.system_uid
        channel = channel_for_user(body.channel_id, check_channel_type(body.channel_type), uid)
        await check_new_file(files, channel, body.size)
        return await reserve_file(files, channel, uid, name=body.name, media_type=body.type, size_bytes=body.size)

    @get("/file/download", has_cors=False, **BYTES_ANSWER)
    async def download(self, query: FileQuery, request: web.Request) -> web.StreamResponse:
        """Download a file. This also works before its message is sent, so that a pre-send hook can scan the file."""
        file_id, states = parse_file_id(query.file), (FileState.UNSENT, FileState.LIVE)
        await self._files.catch_up(file_id)
        return await send_file(self._files, request, file_id, lambda row: row.state in states)

    @get("/file/reported", for_operators=True, for_moderators=True, in_console=True, **BYTES_ANSWER)
    async def reported(self, query: ReportedFileQuery, request: web.Request) -> web.StreamResponse:
        """Download a file of a message that has an open report.

        This also works after the message was recalled or edited. With `channel_id`, you can also download a file that
        the message only links to, or a file of the surrounding messages in /message/report/context, as long as members
        can download it.
        """
        file_id, slots = parse_file_id(query.file), self._files.slots
        part, is_linked, is_nearby = b"", False, False
        if query.channel_id:
            channel, seq = parse_operator_channel(query.channel_id, query.channel_type), query.message_seq
            state, part = await slots.read(channel.id), channel_part(channel)
            if 0 < seq <= MAX_I63 and is_reported(state, part, seq):
                is_linked = _is_in_report(state, part, seq, file_id)
                is_nearby = any(_names_file(state, part, each, file_id) for each in context_seqs(seq))

        def may_read(row: FileRow) -> bool:
            # The chat's members cannot open another chat's private file, so it is no part of the context.
            is_context = is_nearby and (is_in_chat(row, part) or not self._files.access.is_private)
            if (is_linked or is_context) and row.state is FileState.LIVE:
                return True
            state = slots.local_slot_state(slot_of_file(file_id))
            # A report has no copy after retention, or if the message was recalled first. Its copy lacks a file that an
            # edit had already removed.
            is_evidence = row.state is FileState.RELEASED and any(
                may_have_shown(copy, file_id.encode()) for copy in _read_copies(state, row.part, row.seq)
            )
            return (row.state is FileState.LIVE or is_evidence) and is_reported(state, row.part, row.seq)

        await self._files.catch_up(file_id, 0)
        return await send_file(self._files, request, file_id, may_read)


def _is_in_report(state: State, part: bytes, seq: int, file_id: str) -> bool:
    """Whether a reported message names a file now, or did so when it was reported."""
    copies = _read_copies(state, part, seq)
    return _names_file(state, part, seq, file_id) or any(file_id.encode() in copy for copy in copies)


def _read_copies(state: State, part: bytes, seq: int) -> list[bytes]:
    rows, _ = scan_page(state, copy_prefix(part, seq), b"", _SEARCHED_COPIES_COUNT)
    return [copy for _, copy in rows]


def _names_file(state: State, part: bytes, seq: int, file_id: str) -> bool:
    message = undeleted_message(state, part, seq)
    return message is not None and file_id.encode() in message.payload
