"""The routes through which files get into backups, and come back from them."""

from typing import Annotated

import msgspec
from aiohttp import web

from wukong.api.data.channel_names import parse_operator_channel
from wukong.api.files.admin import REFUSALS
from wukong.api.files.downloads import send_file
from wukong.api.files.files import Files, parse_file_id
from wukong.api.files.media import media_type_of
from wukong.api.files.routes import BYTES_ANSWER, FILE, FileQuery
from wukong.api.files.uploads import store_upload
from wukong.api.http.body import Uint8, Uint64
from wukong.api.http.fields import CHANNEL_TYPE, STORED_ID
from wukong.api.http.request import refuse_if
from wukong.api.http.route import OK, Ok, get, operator_post
from wukong.channel.commands import ReviveFile
from wukong.channel.messages.files.ids import slot_of_file
from wukong.channel.messages.files.rows import COMPLETE_STATES, FileState
from wukong.limits import MAX_FILE_BYTES


class RestoreQuery(msgspec.Struct):
    file: Annotated[str, FILE]
    channel_id: Annotated[str, STORED_ID]
    channel_type: Annotated[Uint8, CHANNEL_TYPE]
    message_seq: Annotated[Uint64, "The message that the file belonged to"]
    type: Annotated[str, "Its media type"] = ""


class FileCopies:
    def __init__(self, files: Files) -> None:
        self._files, self._slots = files, files.slots

    @get("/file/export", for_operators=True, **BYTES_ANSWER)
    async def export(self, query: FileQuery, request: web.Request) -> web.StreamResponse:
        """The bytes of a file for a backup, also after it was released or erased."""
        states = (*COMPLETE_STATES, FileState.ERASED)
        return await send_file(self._files, request, parse_file_id(query.file), lambda row: row.state in states)

    @operator_post("/file/restore", other=REFUSALS, streams_body=True, audit_batch="/file/restore")
    async def restore(self, query: RestoreQuery, request: web.Request) -> Ok:
        """Give a restored message its deleted file back. The body is the file's bytes from a backup."""
        file_id, size_bytes = parse_file_id(query.file), request.content_length or 0
        channel = parse_operator_channel(query.channel_id, query.channel_type)
        refuse_if(request.content_length is None or size_bytes > MAX_FILE_BYTES, "send the file's Content-Length")
        refuse_if(slot_of_file(file_id) != self._slots.chat_of(channel)[0], "the file is not of this channel")
        command = ReviveFile(file_id, channel, query.message_seq, size_bytes, media_type_of(query.type, ""))
        await store_upload(self._files, request, request.content.readany, file_id, size_bytes, command)
        return OK
