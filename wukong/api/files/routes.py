"""The routes with which back ends, hooks and moderators send and read files."""

from typing import Annotated, Final

import msgspec
from aiohttp import web

from wukong.api.data.channel_names import channel_for_user, check_channel_type
from wukong.api.data.slots import check_new_id
from wukong.api.files.downloads import send_file
from wukong.api.files.files import Files, parse_file_id
from wukong.api.files.media import BYTES_TYPE
from wukong.api.files.uploads import UploadTarget, check_new_file, reserve_file
from wukong.api.http.fields import CHANNEL_TYPE
from wukong.api.http.request import CHANNEL_ID_MISSING, refuse_if, require
from wukong.api.http.route import EXAMPLE_GROUP, Refusal, get, post
from wukong.channel.messages.files.ids import slot_of_file
from wukong.channel.messages.files.rows import FileRow, FileState
from wukong.channel.schema.ids import has_reserved_characters
from wukong.channel.users.report_rows import is_reported

FILE: Final = "The file's address, or the id in it"
BYTES_ANSWER: Final = {"answers": (bytes,), "content_type": BYTES_TYPE, "other": dict.fromkeys((403, 404), Refusal)}


class UploadBody(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    from_uid: Annotated[str, "The sender of the message that will name the file; if absent ____system"] = ""
    channel_id: Annotated[str, "As for /message/send: a group's id, or the uid of the recipient"]
    channel_type: Annotated[int, CHANNEL_TYPE]
    name: Annotated[str, "The file's name, for its address"] = ""
    type: Annotated[str, "Its media type; if absent, that of the name's suffix"] = ""
    size: Annotated[int, "Its exact size in bytes"]


class FileQuery(msgspec.Struct):
    file: Annotated[str, FILE]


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
        """Get the addresses of a new file, for a message that you will send. It counts against no user's quota."""
        require(body.channel_id, CHANNEL_ID_MISSING)
        refuse_if(has_reserved_characters(body.channel_id), "channel_id is a group's id, or the uid of the recipient")
        refuse_if(body.size < 0, "size is the file's size in bytes")
        files = self._files
        uid = check_new_id(body.from_uid) if body.from_uid.strip() else files.slots.settings.system_uid
        channel = channel_for_user(body.channel_id, check_channel_type(body.channel_type), uid)
        await check_new_file(files, channel, body.size)
        return await reserve_file(files, channel, uid, name=body.name, media_type=body.type, size_bytes=body.size)

    @get("/file/download", has_cors=False, **BYTES_ANSWER)
    async def download(self, query: FileQuery, request: web.Request) -> web.StreamResponse:
        """The bytes of a file, also before it is sent: so a pre-send hook can scan them."""
        states = (FileState.UNSENT, FileState.LIVE)
        return await send_file(self._files, request, parse_file_id(query.file), lambda row: row.state in states)

    @get("/file/reported", for_operators=True, for_moderators=True, in_console=True, **BYTES_ANSWER)
    async def reported(self, query: FileQuery, request: web.Request) -> web.StreamResponse:
        """The bytes of a file whose message has an open report, also after a recall or an edit."""
        file_id = parse_file_id(query.file)

        def may_read(row: FileRow) -> bool:
            state = self._files.slots.local_slot_state(slot_of_file(file_id))
            return row.state in (FileState.LIVE, FileState.RELEASED) and is_reported(state, row.part, row.seq)

        return await send_file(self._files, request, file_id, may_read)
