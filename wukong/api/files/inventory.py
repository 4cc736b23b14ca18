"""The routes that list the cluster's files, and compare them with the file store."""

from typing import Annotated, Final

import msgspec

from wukong.api.files.admin import REFUSALS, explaining
from wukong.api.files.files import Files
from wukong.api.http.fields import CHANNEL_TYPE, STORED_ID
from wukong.api.http.route import get, operator_post
from wukong.channel.messages.files.ids import is_file_id
from wukong.channel.messages.files.rows import COMPLETE_STATES, FileRow, files_after
from wukong.channel.schema.row_keys import channel_of_part
from wukong.errors import RequestRefused

PAGE_COUNT: Final = 500
_CURSOR: Final = "`cursor` of the previous response; empty for the first page"
_NEXT_CURSOR: Final = "Send this value in the next request to continue; empty when the work is complete"


class ListQuery(msgspec.Struct):
    cursor: Annotated[str, _CURSOR] = ""


class FileShape(msgspec.Struct):
    id: Annotated[str, "The file's id, which is part of its URL"]
    state: Annotated[str, "reserved, receiving, unsent, live, released, erased or deleting"]
    channel_id: Annotated[str, STORED_ID]
    channel_type: Annotated[int, CHANNEL_TYPE]
    message_seq: Annotated[int, "The message that it belongs or belonged to; 0 if it was never sent"]
    size: Annotated[int, "In bytes"]
    type: Annotated[str, "The file's media type"]
    digest: Annotated[str, "The SHA-256 of the upload, in hex; empty if none was recorded, as before log format 13"]


class FileListShape(msgspec.Struct):
    files: Annotated[list[FileShape], "The files, ordered by id"]
    cursor: Annotated[str, _NEXT_CURSOR]


class CheckBody(msgspec.Struct, kw_only=True, forbid_unknown_fields=True):
    cursor: Annotated[str, _CURSOR] = ""
    delete_extra: Annotated[bool, "true: delete files in the file store that the cluster has no record of"] = False


class CheckShape(msgspec.Struct):
    checked: Annotated[int, "Number of the cluster's files that this request has compared"]
    missing: Annotated[list[FileShape], "Files that are missing from the file store, or have the wrong size there"]
    extra: Annotated[
        list[str],
        "Ids of the files in the file store that the cluster has no record of. With `delete_extra`, they have been "
        "deleted",
    ]
    cursor: Annotated[str, _NEXT_CURSOR]


class FileInventory:
    def __init__(self, files: Files) -> None:
        self._files, self._slots = files, files.slots

    @get("/file/list", for_operators=True)
    async def list_files(self, query: ListQuery) -> FileListShape:
        """List the cluster's files in pages, whatever their state."""
        rows = await self._read_page(query.cursor)
        return FileListShape([_shape(*each) for each in rows], rows[-1][0] if len(rows) == PAGE_COUNT else "")

    async def _read_page(self, cursor: str) -> list[tuple[str, FileRow]]:
        _check_cursor(cursor)
        rows: list[tuple[str, FileRow]] = []
        for state in await self._slots.read_all():
            rows += files_after(state, cursor, limit=PAGE_COUNT - len(rows)) if len(rows) < PAGE_COUNT else []
        return rows

    @operator_post("/file/check", example={"delete_extra": False}, other=REFUSALS, audit_batch="/file/check")
    async def check(self, body: CheckBody) -> CheckShape:
        """Compare one page of the file store's contents with the cluster's file records."""
        with explaining():
            return await self._check_page(body.cursor, deletes_extra=body.delete_extra)

    async def _check_page(self, cursor: str, *, deletes_extra: bool) -> CheckShape:
        store = self._files.store
        # The store is read first. A row exists before its bytes do, so no upload looks like an extra file.
        sizes = dict(await store.list_files(_check_cursor(cursor), PAGE_COUNT))
        rows = dict(await self._read_page(cursor))
        end = min((max(page) for page in (sizes, rows) if len(page) == PAGE_COUNT), default="")
        if end:
            sizes = {file_id: size for file_id, size in sizes.items() if file_id <= end}
            rows = {file_id: row for file_id, row in rows.items() if file_id <= end}
        # Files come and go meanwhile, so each difference is looked at again.
        suspects = [file_id for file_id, row in rows.items() if sizes.get(file_id) != row.size_bytes]
        missing = [_shape(each, rows[each]) for each in suspects if await self._is_missing(each, rows[each])]
        unknown = sorted(each for each in sizes if each not in rows and each > cursor)
        extra = [each for each in unknown if await self._is_extra(each, deletes_it=deletes_extra)]
        return CheckShape(len(rows), missing, extra, end)

    async def _is_extra(self, file_id: str, *, deletes_it: bool) -> bool:
        if await self._files.store.size_of(file_id) is None:
            return False
        if deletes_it:
            await self._files.holder.require_alone()
        if await self._files.read_row(file_id) is not None:
            return False
        if deletes_it:
            await self._files.store.delete(file_id)
        return True

    async def _is_missing(self, file_id: str, row: FileRow) -> bool:
        if row.state not in COMPLETE_STATES or await self._files.store.size_of(file_id) == row.size_bytes:
            return False
        return (present := await self._files.read_row(file_id)) is not None and present.state in COMPLETE_STATES


def _check_cursor(cursor: str) -> str:
    if cursor and not is_file_id(cursor):
        raise RequestRefused("invalid cursor: use the cursor of the previous response")
    return cursor


def _shape(file_id: str, row: FileRow) -> FileShape:
    channel = channel_of_part(row.part)
    state, digest = row.state.name.lower(), row.digest.hex()
    return FileShape(file_id, state, channel.id, channel.type, row.seq, row.size_bytes, row.media_type, digest)
