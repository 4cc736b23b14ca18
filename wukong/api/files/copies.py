"""The routes through which files get into backups, and come back from them."""

import re
from typing import Annotated, Final

import msgspec
from aiohttp import web

from wukong.api.data.channel_names import parse_operator_channel
from wukong.api.files.admin import REFUSALS, explaining
from wukong.api.files.downloads import send_file
from wukong.api.files.files import Files, no_such_file, parse_file_id
from wukong.api.files.media import media_type_of
from wukong.api.files.routes import BYTES_ANSWER, FILE, FileQuery
from wukong.api.files.uploads import require_writable_store, store_bytes, store_upload, upload_permit
from wukong.api.http.body import Uint8, Uint64
from wukong.api.http.fields import CHANNEL_TYPE, STORED_ID
from wukong.api.http.request import refuse_if
from wukong.api.http.route import OK, Ok, get, operator_post
from wukong.channel.commands import ReviveFile
from wukong.channel.messages.files.ids import slot_of_file
from wukong.channel.messages.files.rows import COMPLETE_STATES, FileRow, FileState
from wukong.channel.schema.field_types import MAX_I63
from wukong.errors import RequestRefused
from wukong.limits import MAX_FILE_BYTES

_EXPORTED_STATES: Final = (*COMPLETE_STATES, FileState.ERASED)


class RestoreQuery(msgspec.Struct):
    file: Annotated[str, FILE]
    channel_id: Annotated[str, STORED_ID]
    channel_type: Annotated[Uint8, CHANNEL_TYPE]
    message_seq: Annotated[Uint64, "The message that the file belongs or belonged to; 0 if it was never sent"]
    type: Annotated[str, "The file's media type"] = ""
    digest: Annotated[
        str,
        "The SHA-256 of the original upload, as returned by /file/list. It is recorded again when a deleted file is "
        "restored",
    ] = ""


class FileCopies:
    def __init__(self, files: Files) -> None:
        self._files, self._slots = files, files.slots

    @get("/file/export", for_operators=True, **BYTES_ANSWER)
    async def export(self, query: FileQuery, request: web.Request) -> web.StreamResponse:
        """Download a file for a backup, even if it is in the state `released` or `erased`."""
        file_id = parse_file_id(query.file)
        if (row := self._files.local_row(file_id)) is not None:
            # A short file would break the response off, which a backup cannot tell from an outage.
            with explaining():
                if await self._files.store.size_of(file_id) not in (None, row.size_bytes):
                    text = "the file is damaged: its size in the file store differs from its size at upload"
                    raise RequestRefused(text, status=404, error_code="file_not_found")
        await self._files.catch_up(file_id)
        return await send_file(self._files, request, file_id, lambda row: row.state in _EXPORTED_STATES)

    @operator_post("/file/restore", other=REFUSALS, streams_body=True, audit_batch="/file/restore")
    async def restore(self, query: RestoreQuery, request: web.Request) -> Ok:
        """Replace a lost or damaged file, or restore the deleted file of a restored message.

        Send the file's content as the request body.
        """
        file_id, size_bytes = parse_file_id(query.file), request.content_length or 0
        channel = parse_operator_channel(query.channel_id, query.channel_type)
        refuse_if(
            request.content_length is None or size_bytes > MAX_FILE_BYTES,
            f"the Content-Length header is required, and must be at most {MAX_FILE_BYTES}",
        )
        refuse_if(
            slot_of_file(file_id) != self._slots.chat_of(channel)[0],
            "the file does not belong to this channel; check channel_id and channel_type",
        )
        refuse_if(not re.fullmatch("([0-9a-f]{64})?", query.digest), "digest must have 64 hexadecimal digits")
        if (row := await self._files.read_row(file_id)) is not None and row.state in COMPLETE_STATES:
            await self._replace(request, file_id, row)
        elif 0 < query.message_seq <= MAX_I63:
            command = ReviveFile(file_id, channel, query.message_seq, size_bytes, media_type_of(query.type, ""))
            digest = bytes.fromhex(query.digest)
            await store_upload(self._files, request, request.content.readany, file_id, size_bytes, command, digest)
        else:
            raise no_such_file()
        return OK

    async def _replace(self, request: web.Request, file_id: str, row: FileRow) -> None:
        """Overwrite the bytes of a file that the cluster still has. Its row stays, so the log has no part in this."""
        files = self._files
        if request.content_length != row.size_bytes:
            raise RequestRefused(
                f"Content-Length must match the file's original size of {row.size_bytes} bytes", error_code="wrong_size"
            )
        async with upload_permit(files, request):
            await require_writable_store(files)
            if not row.digest and await files.store.size_of(file_id) == row.size_bytes:
                text = (
                    "the file already exists in the file store, and was not replaced because there is no checksum to "
                    "verify the new content"
                )
                raise RequestRefused(text, status=409, error_code="file_present")
            await store_bytes(files, request, request.content.readany, file_id, row.size_bytes, row.digest)
            # A deletion during the write may have found no bytes to delete.
            present = await files.read_row(file_id)
            if present is None or present.state in (FileState.ERASED, FileState.DELETING):
                await files.holder.require_alone()
                await files.store.delete(file_id)
                raise no_such_file()
